// What a consumer does about hangs, shutdowns and outages. Time is simulated.

import assert from "node:assert/strict";
import { once } from "node:events";
import { afterEach, beforeEach, mock, test } from "node:test";
import type { Job } from "../src/index.js";
import { claimed, consumer, fail, failWhenCancelled, STALE } from "./consumer.js";
import { refuse, results, type Seen, until } from "./mock.js";

const CURRENT = { backoff_ms: 1, generation: 7 };
const HASTY = { leaseMs: 3000, jobTimeoutMs: 500 };
const STEP_MS = 100;
const hang = () => new Promise<never>(() => {});
const silence = (request: Seen) => request.hang();
const unavailable = () => refuse("unavailable", 503);

beforeEach(() => {
  mock.timers.enable({ apis: ["setTimeout", "setInterval", "Date"] });
  mock.method(performance, "now", () => Date.now());
});
afterEach(() => mock.reset());

async function pass(ms: number): Promise<void> {
  for (let leftMs = ms; leftMs >= 0; leftMs -= STEP_MS) {
    await new Promise(setImmediate);
    if (leftMs > 0) mock.timers.tick(STEP_MS);
  }
}

test("a timeout is sent to the cluster, and is the error of its job", async () => {
  const it = consumer([claimed([1], CURRENT)], failWhenCancelled, HASTY);
  await pass(1000);
  await it.stop();
  assert.deepEqual(it.bodies("extend"), [{ receipts: ["1"], lease: "1ms", timed_out: true }]);
  assert.match(it.bodies("release")[0].error, /timeout/);
});

test("after its timeout a job is not extended, and is settled when its handler ends", async () => {
  const work = async ({ id, signal }: Job) => {
    await once(signal, "abort");
    await new Promise((resolve) => setTimeout(resolve, 2000));
    if (id === 1) throw signal.reason;
  };
  const it = consumer([claimed([1, 2])], work, { ...HASTY, concurrency: 2 });
  const counts = () => ["extend", "release", "ack"].map((action) => it.sent(action).length);
  await pass(2000);
  // The only extensions mark the timeouts.
  assert.deepEqual(counts(), [2, 0, 0]);
  await pass(1000);
  await it.stop();
  assert.deepEqual(counts(), [2, 1, 1]);
  assert.deepEqual(it.kinds(), ["timeout", "timeout"]);
});

test("a hung job takes no second place, but its id in another stream does", async () => {
  const handler = mock.fn(hang);
  const first = claimed([1], { ...CURRENT, missed: 5 });
  const it = consumer([first], handler, { ...HASTY, concurrency: 2 });
  const ended = assert.rejects(it.loop, { code: "stuck" });
  await pass(1000);
  it.answerClaim(first);
  await until(() => it.sent("claim").length === 3);
  assert.match(it.bodies("release")[0].error, /timeout/);
  assert.equal(handler.mock.callCount(), 1);
  it.answerClaim(claimed([1], { ...CURRENT, generation: 8, missed: 1 }));
  await pass(4000);
  await ended;
  assert.equal(it.kinds().join(" "), "missed timeout stream_replaced missed timeout stuck stuck");
});

test("a stuck handler and a full group are reported each minute, until the stop", async () => {
  const claim = async () => {
    await new Promise((resolve) => setTimeout(resolve, 1000));
    return Response.json(claimed([], { full: true }));
  };
  const it = consumer([claimed([1], CURRENT)], hang, { ...HASTY, concurrency: 2 }, { claim });
  await pass(70_000);
  await Promise.all([it.stop(), pass(70_000)]);
  assert.deepEqual(it.kinds(), ["timeout", "group_full", "stuck", "group_full", "stuck"]);
});

test("a handler that ignores the loss of its lease becomes stuck too", async () => {
  const options = { leaseMs: 300, jobTimeoutMs: 1000 };
  const it = consumer([claimed([1], CURRENT)], hang, options, { extend: () => results(STALE) });
  await Promise.all([assert.rejects(it.loop, { code: "stuck" }), pass(3000)]);
  assert.deepEqual([it.kinds(), it.sent("extend").length], [["lease_lost", "stuck"], 1]);
});

test("a claim on its way is given back after the stop, and is not repeated", async () => {
  const it = consumer([], fail);
  await until(() => it.sent("claim").length === 1);
  await it.stop(claimed([1, 2], CURRENT));
  assert.deepEqual(it.bodies("release"), [{ receipts: ["1", "2"], delay: "0ms", unstarted: true }]);

  const silent = consumer([], fail, { timeoutMs: 60_000 }, { claim: silence });
  await Promise.all([silent.stop(), pass(11_000)]);
  assert.equal(silent.sent("claim").length, 1);
});

test("closing the client interrupts the handlers, and still settles their jobs", async () => {
  const work = (job: Job) => (job.id === 1 ? once(job.signal, "abort") : failWhenCancelled(job));
  const it = consumer([claimed([1, 2], CURRENT)], work, { concurrency: 2 });
  await pass(500);
  it.client.close();
  await it.loop;
  assert.deepEqual(it.bodies("ack"), [{ receipts: ["1"] }]);
  assert.deepEqual(it.bodies("release"), [{ receipts: ["2"], delay: "0ms", unstarted: true }]);
});

test("work that fails by the consumer's own signal uses up no delivery", async () => {
  const [stopper, onError] = [new AbortController(), mock.fn(() => {})];
  const { signal } = stopper;
  const work = async ({ id }: Job) => {
    await once(signal, "abort");
    throw [signal.reason, new Error("aborted", { cause: signal.reason }), "a bug"][id - 1];
  };
  const it = consumer([claimed([1, 2, 3], CURRENT)], work, { concurrency: 3, signal, onError });
  await pass(500);
  stopper.abort();
  await it.loop;
  assert.deepEqual(
    it.bodies("release").map((body) => body.unstarted ?? body.error),
    [true, true, "a bug"],
  );
  assert.equal(onError.mock.callCount(), 3);
});

test("a refused release is reported, and its job is not acknowledged", async () => {
  const release = () => refuse("invalid_argument", 400);
  const it = consumer([claimed([1], CURRENT)], fail, {}, { release });
  await assert.rejects(it.loop, /the job fails/);
  assert.deepEqual([it.kinds(), it.sent("ack")], [["request_failed"], []]);
});

test("an outage is reported soon with its cause, and again each minute", async () => {
  for (const [claim, cause] of [
    [silence, /not answered/],
    [unavailable, /unavailable/],
  ] as const) {
    const it = consumer([], fail, { timeoutMs: 60_000 }, { claim });
    await pass(11_000);
    assert.match(it.warnings[0]?.message ?? "", cause);
    await pass(90_000);
    await Promise.all([it.stop(), pass(11_000)]);
    assert.deepEqual(it.kinds(), ["outage", "outage"]);
  }
});

test("requests are repeated until 10 s after the last handler of a stopped consumer", async () => {
  const work = ({ id }: Job) =>
    id === 1 ? fail() : new Promise((resolve) => setTimeout(resolve, 20_000));
  const options = { concurrency: 2, onError: () => {} };
  const it = consumer([claimed([1, 2], CURRENT)], work, options, {
    ack: silence,
    release: unavailable,
  });
  const unsettled = () => it.warnings.flatMap((it) => (it.kind === "unsettled" ? [it.id] : []));
  await pass(500);
  void it.stop();
  await pass(29_000);
  assert.deepEqual(unsettled(), []);
  await Promise.all([it.loop, pass(1000)]);
  assert.deepEqual(unsettled().sort(), [1, 2]);
});

test("slow callbacks stop no extension, are awaited, and lose no failure", async () => {
  const log = mock.method(console, "warn", () => {});
  const failAfter = (ms: number, text: string) => () =>
    new Promise<void>((_, reject) => setTimeout(() => reject(new Error(text)), ms));
  const it = consumer([claimed([1, 2], { ...CURRENT, missed: 1 })], fail, {
    leaseMs: 3000,
    concurrency: 2,
    onError: failAfter(2500, "no tracker"),
    onWarning: failAfter(5000, "no pager"),
  });
  const logged = () => log.mock.calls.flatMap((call) => call.arguments).join();
  const [text] = await Promise.all([
    assert.rejects(it.loop, /no tracker/).then(logged),
    pass(6000),
  ]);
  assert.match(text, /further error: Error: no tracker.*no pager/s);
  assert.deepEqual([it.sent("extend").length, it.sent("release").length], [2, 2]);
});

test("an onWarning that hangs cannot keep a consumer from ending", async () => {
  const it = consumer([claimed([1], { ...CURRENT, missed: 1 })], fail, { onWarning: hang });
  await Promise.all([assert.rejects(it.loop, /the job fails/), pass(11_000)]);
});
