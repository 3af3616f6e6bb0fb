import assert from "node:assert/strict";
import { test } from "node:test";
import type { Job } from "../src/index.js";
import { claimed, consumer, fail, failWhenCancelled, STALE } from "./consumer.js";
import { mock, refusal, refuse, results, type Seen, until } from "./mock.js";

test("handlers share claims, extensions and acknowledgements", async () => {
  const work = () => until(() => it.sent("extend").length >= 2);
  const it = consumer([claimed([1, 2])], work, {
    leaseMs: 30,
    concurrency: 3,
    jobTimeoutMs: 60_000,
  });
  await until(() => it.sent("ack").length > 0);
  await it.stop();
  const limits = it.sent("claim").map(({ url }) => url.searchParams.get("limit"));
  assert.deepEqual(limits, ["3", "1"]);
  assert.deepEqual(it.bodies("extend")[1], { receipts: ["1", "2"], lease: "30ms" });
  assert.deepEqual(
    it.bodies("ack").flatMap(({ receipts }) => receipts),
    ["1", "2"],
  );
  assert.deepEqual(it.warnings, []);

  const quick = consumer([claimed([1, 2, 3])], () => {}, { concurrency: 3 });
  await until(() => quick.sent("claim").length === 2);
  await quick.stop();
  assert.deepEqual(quick.bodies("ack"), [{ receipts: ["1", "2", "3"] }]);
  assert.equal(quick.sent("claim")[1]?.url.searchParams.get("limit"), "3");
});

test("a failed job returns after a doubling delay, or after the group's backoff", async () => {
  for (const [leaseMs, deliveries, backoff_ms, delay] of [
    [1000, 1, 0, "1000ms"],
    [1000, 3, 0, "4000ms"],
    [1000, 2000, 0, "3600000ms"],
    [7_200_000, 2, 0, "7200000ms"],
    [1000, 3, 50, undefined],
  ] as const) {
    const it = consumer([claimed([1], { backoff_ms }, deliveries)], fail, { leaseMs });
    await assert.rejects(it.loop, /the job fails/);
    assert.deepEqual(
      it.bodies("release").map((body) => body.delay),
      [delay],
    );
  }
});

test("an error ends the loop after the running handlers, and frees jobs that have not begun", async () => {
  const work = ({ id }: Job) => (id === 1 ? until(() => it.sent("release").length === 2) : fail());
  const it = consumer([claimed([1, 2, 3])], work, { concurrency: 3 });
  await assert.rejects(it.loop, /the job fails/);
  assert.deepEqual(it.bodies("ack"), [{ receipts: ["1"] }]);
  const releases = it.bodies("release").map(({ receipts, delay }) => `${receipts} ${delay}`);
  assert.deepEqual(releases.sort(), ["2 30000ms", "3 0ms"]);
});

test("onError runs before the release, so it can still use the receipt", async () => {
  const releases: number[] = [];
  const onError = () => void releases.push(it.sent("release").length);
  const it = consumer([claimed([1])], fail, { onError });
  await until(() => it.sent("claim").length === 2);
  await it.stop();
  assert.deepEqual([releases, it.sent("release").length], [[0], 1]);
});

test("a refused extension cancels the handler, and the loop goes on", async () => {
  const answers = { extend: () => results(STALE) };
  const it = consumer(
    [claimed([1])],
    failWhenCancelled,
    { leaseMs: 30, jobTimeoutMs: 60_000 },
    answers,
  );
  await until(() => it.sent("claim").length === 2);
  await it.stop();
  assert.deepEqual([it.kinds(), it.sent("release"), it.sent("ack")], [["lease_lost"], [], []]);
});

test("a refused acknowledgement is reported unless an attempt was in doubt", async () => {
  const ack = (_: Seen, count: number) =>
    count === 1 ? refuse("timeout", 504, "unknown") : results(STALE);
  const it = consumer([claimed([1]), claimed([2])], () => {}, {}, { ack });
  await until(() => it.sent("claim").length === 3);
  await it.stop();
  assert.deepEqual(
    it.warnings.map((it) => [it.kind, "id" in it && it.id]),
    [["ack_refused", 2]],
  );
  assert.equal(it.sent("ack")[0]?.headers["idempotency-key"], undefined);
});

test("missed messages are logged at the start, and when their number rises", async (t) => {
  const log = t.mock.method(console, "warn", () => {});
  const claims = [2, 2, 5].map((missed) => claimed([], { missed }));
  const it = consumer(claims, fail, { onWarning: undefined });
  await until(() => it.sent("claim").length === 4);
  await it.stop();
  const counts = log.mock.calls.map((call) => /"g": (\d+) messages/.exec(call.arguments[1])?.[1]);
  assert.deepEqual(counts, ["2", "5"]);
});

test("a consumer that has seen its group never creates it again", async () => {
  const deleted = { ...refusal("conflict", 409), cause: "group_deleted" };
  const claims = [claimed([]), claimed([1], { backoff_ms: 0, group_exists: true }), claimed([])];
  const work = () => until(() => it.sent("claim").length === 4);
  const claim = () => Response.json(deleted, { status: 409 });
  const it = consumer(claims, work, { concurrency: 2, onError: () => {} }, { claim });
  await assert.rejects(it.loop, { code: "conflict", causeName: "group_deleted" });
  assert.deepEqual(
    it.sent("claim").map(({ url }) => url.searchParams.get("create")),
    [null, null, "false", "false"],
  );
  assert.deepEqual(it.bodies("ack"), [{ receipts: ["1"] }]);
});

test("a read notices that the last message of the page before has changed", async () => {
  const values = ["YQ==", "YQ==", "YQ=="];
  const { client } = mock(({ url }) => {
    const after = Number(url.searchParams.get("after"));
    const items = [{ id: after + 1, value_b64: values[after] }];
    return Response.json({ items, first_id: 1, last_id: 3, generation: 7 });
  });
  const stream = client.stream("s");
  for (const after of [0, 1]) await stream.read({ after, generation: 7 });
  values[1] = "Yg==";
  await assert.rejects(stream.read({ after: 2, generation: 7 }), { code: "history_gone" });
});
