import assert from "node:assert/strict";
import { getEventListeners, once } from "node:events";
import { test } from "node:test";
import { mock, OK, results, type Seen, until } from "./mock.js";

/** A cluster in which the lock is free. `renew` answers the requests behind the acquiring put. */
function lockMock(renew: (request: Seen) => Response | Promise<Response>, options = {}) {
  return mock((request, count) => {
    if (count === 1) return Response.json({ nodes: [{ id: "a", state: "active", evicts: false }] });
    if (count === 2) return results({ status: 404, code: "key_not_found" });
    return count === 3 ? results(OK) : renew(request);
  }, options);
}

test("a lock is lost before its key expires if no renewal is confirmed", async () => {
  const lock = await lockMock((request) => request.hang()).client.lock("k", { ttlMs: 1000 });
  assert.ok(lock.remainingMs > 0 && lock.remainingMs <= 900);
  await once(lock.signal, "abort");
  assert.equal(lock.remainingMs, 0);
  await assert.rejects(lock.release(), { code: "lock_lost" });
});

test("a suspension counts for a lock, and a clock that is set back does not", async (t) => {
  const lock = await lockMock(() => results(OK)).client.lock("k", { ttlMs: 30_000 });
  const wall = Date.now;
  let leapMs = -3_600_000;
  t.mock.method(Date, "now", () => wall() + leapMs);
  assert.ok(lock.remainingMs > 20_000 && lock.remainingMs <= 27_000);
  leapMs += 27_000;
  assert.equal(lock.signal.reason.code, "lock_lost");
});

test("a watch drops repeats and a cut line, resumes, and leaves no listener", async () => {
  const put = (version: number) =>
    JSON.stringify({ type: "put", key_b64: btoa("k"), version, token: `t${version}` });
  const bodies = [`${put(1)}\n${put(2)}`, `${put(1)}\n${put(3)}\n`];
  const { client, seen } = mock(() => new Response(bodies.shift()));
  const { signal } = new AbortController();
  const tokens = [];
  for await (const { token } of await client.watch({ key: "k" }, { from: "t0", signal })) {
    if (tokens.push(token) === 2) break;
  }
  assert.deepEqual(tokens, ["t1", "t3"]);
  assert.deepEqual(
    seen.map(({ url }) => url.searchParams.get("from")),
    ["t0", "t1"],
  );
  assert.equal(getEventListeners(signal, "abort").length, 0);
});

test("a watch reports a line that it cannot read", async () => {
  const progress = JSON.stringify({ type: "progress", behind_ms: 0, token: "t" });
  const { client } = mock(() => new Response(`${progress}\n<html>\n`));
  const watch = await client.watch({ key: "k" });
  await watch.next();
  await assert.rejects(watch.next(), { code: "invalid_response" });
});

test("a watch takes the largest value that a server can be set to", async () => {
  const value_b64 = Buffer.alloc(28 << 20).toString("base64");
  const line = JSON.stringify({
    type: "put",
    key_b64: btoa("k"),
    value_b64,
    version: 1,
    token: "t",
  });
  const body = () => new Blob([Buffer.from(line), "\n"]).stream();
  const { client } = mock(() => new Response(body()));
  using watch = await client.watch({ key: "k" });
  const { value: event } = await watch.next();
  assert.equal(event?.type === "put" && event.value.length, 28 << 20);
});

test("a watch connects again after 15 s of silence", async (t) => {
  t.mock.timers.enable({ apis: ["setTimeout"] });
  const line = Buffer.from(`${JSON.stringify({ type: "current", token: "t1" })}\n`);
  const silent = () => new Response(new ReadableStream({ start: (it) => it.enqueue(line) }));
  const { client, seen } = mock(silent);
  using watch = await client.watch({ key: "k" });
  await watch.next();
  const next = watch.next();
  let seconds = 0;
  for (; seen.length === 1; seconds++) {
    await new Promise(setImmediate);
    t.mock.timers.tick(1000);
  }
  await next;
  assert.ok(seconds >= 15 && seconds <= 17, `after ${seconds} s`);
  assert.equal(seen[1]?.url.searchParams.get("from"), "t1");
});

test("a lock is lost when a node begins to evict", async (t) => {
  t.mock.timers.enable({ apis: ["setTimeout"] });
  const { client } = lockMock(() => Response.json({ nodes: [{ id: "a", evicts: true }] }));
  const { signal } = await client.lock("k");
  t.mock.timers.tick(10_000);
  await until(() => signal.aborted);
  assert.deepEqual([signal.reason.code, signal.reason.cause.code], ["lock_lost", "lock_refused"]);
});

test("a cancelled acquisition deletes its own value, and does not wait for that", async () => {
  const { client, seen } = mock((request, count) => {
    if (count === 1) return Response.json({ nodes: [{ id: "a", evicts: false }] });
    return count === 2 ? results({ status: 404, code: "key_not_found" }) : request.hang();
  });
  const stopper = new AbortController();
  const lock = client.elect("k", "v", { signal: stopper.signal });
  await until(() => seen.length === 3);
  stopper.abort();
  await assert.rejects(lock, { code: "cancelled" });
  assert.ok(seen.length <= 4);
  await until(() => seen.length === 4);
  const if_value_b64 = seen[2]?.ops[0]?.value_b64;
  assert.deepEqual(seen[3]?.ops, [{ op: "delete", key_b64: btoa("k"), if_value_b64 }]);
  client.close();
});

test("the cleanup of an acquisition outlasts close, and waits for a late put", async () => {
  const { client, seen } = mock((request, count) => {
    if (count === 1) return Response.json({ nodes: [{ id: "a", evicts: false }] });
    if (count === 2) return results({ status: 404, code: "key_not_found" });
    if (count === 3) return request.hang();
    const early = { status: 412, code: "precondition_failed", outcome: "not_applied" };
    return results(count === 4 ? early : { status: 200, deleted: true });
  });
  const lock = client.lock("k");
  await until(() => seen.length === 3);
  client.close();
  await assert.rejects(lock, { code: "cancelled" });
  await until(() => seen.length === 5);
  assert.deepEqual(
    seen.slice(2).map(({ ops }) => ops[0]?.op),
    ["put", "delete", "delete"],
  );
});

test("a release that was cancelled can be repeated", async () => {
  const { client, seen } = lockMock(() => results({ status: 200, deleted: true }));
  const lock = await client.lock("k");
  await assert.rejects(lock.release({ signal: AbortSignal.abort() }), { code: "cancelled" });
  await lock.release();
  await lock.release();
  assert.deepEqual(
    seen.slice(3).map(({ ops }) => ops[0]?.op),
    ["delete"],
  );
});

test("the check of a lock names the same key in a client with another prefix", async () => {
  const { client } = lockMock(() => results(OK), { prefix: "app/" });
  const { check } = await client.lock("k");
  client.close();
  const other = mock(() => results());
  await other.client.txn({ checks: [check], ops: [] });
  assert.equal(JSON.parse(other.seen[0]?.body ?? "").checks[0].key_b64, btoa("app/k"));
});

test("a release in an outage ends after the timeout", async () => {
  const { client, seen } = lockMock((request) => request.hang(), { timeoutMs: 1000 });
  const lock = await client.lock("k");
  await assert.rejects(lock.release(), { code: "timeout" });
  assert.match(seen.map(({ ops }) => ops?.[0]?.op).join(" "), /put( delete)+( get)+$/);
});
