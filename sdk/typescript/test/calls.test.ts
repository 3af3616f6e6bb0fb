import assert from "node:assert/strict";
import { getEventListeners } from "node:events";
import { test } from "node:test";
import { runInNewContext } from "node:vm";
import { Budget } from "../src/budget.js";
import { Client, type RingfortError } from "../src/index.js";
import { mock, OK, refusal, refuse, results, type Seen, succeed, until } from "./mock.js";

test("a cancelled call is not applied in the queue, and unknown once it is sent", async () => {
  const { client, seen } = mock((request) => request.hang());
  const [early, late] = [new AbortController(), new AbortController()];
  const queued = client.put("a", "", { signal: early.signal });
  const sent = client.put("b", "", { signal: late.signal });
  early.abort();
  await assert.rejects(queued, { code: "cancelled", outcome: "not_applied" });
  await until(() => seen.length === 1);
  late.abort();
  await assert.rejects(sent, { code: "cancelled", outcome: "unknown" });
  assert.deepEqual(
    seen.flatMap(({ ops }) => ops.map((op) => op.key_b64)),
    [btoa("b")],
  );
});

test("calls share one listener on a signal, and remove it", async () => {
  const { client, seen } = mock(succeed);
  const { signal } = new AbortController();
  const calls = Array.from({ length: 300 }, () => client.put("k", "", { signal }));
  assert.equal(getEventListeners(signal, "abort").length, 1);
  await Promise.all(calls);
  assert.equal(getEventListeners(signal, "abort").length, 0);
  assert.deepEqual(
    seen.map(({ ops }) => ops.length),
    [256, 44],
  );
});

test("a call that times out leaves the others of its batch running", async () => {
  let hasTimedOut = false;
  const { client } = mock((request) => (hasTimedOut ? succeed(request) : request.hang()));
  const [short, long] = [client.put("a", "", { timeoutMs: 500 }), client.put("b", "")];
  await assert.rejects(short, { code: "timeout", outcome: "unknown" });
  hasTimedOut = true;
  assert.equal(await long, 1);
});

test("a refusal is held back while its batch is repeated unchanged", async () => {
  const first = results(refusal("storage_full", 507), refusal("unavailable", 503));
  const { client, seen } = mock((request, count) => (count === 1 ? first : succeed(request)));
  assert.deepEqual(await Promise.all([client.put("a", ""), client.put("b", "")]), [1, 1]);
  const [one, two] = seen.map(({ body, headers }) => [body, headers["ringfort-session"]]);
  assert.deepEqual(one, two);
});

test("only a write that is not in doubt moves to a new session", async () => {
  const expired = refusal("session_expired", 409);
  const answers = [
    results(refusal("timeout", 504, "unknown"), refusal("unavailable", 503)),
    results(expired, expired),
    results(OK),
  ];
  const { client, seen } = mock(() => answers.shift() as Response);
  const [doubtful, moved] = [client.put("a", ""), client.put("b", "")];
  await assert.rejects(doubtful, { code: "unavailable", outcome: "unknown" });
  assert.equal(await moved, 1);
  assert.equal(seen[2]?.headers["ringfort-session"], "s2, 1, 1");
});

test("a get fails if it may have seen a later write of its batch", async () => {
  const { client } = mock(() => results(OK, { ...OK, replayed: true }));
  const error = await client
    .batch([
      { op: "get", key: "k" },
      { op: "put", key: "k", value: "" },
    ])
    .catch((it) => it);
  const [got, version] = error.results;
  assert.deepEqual([got.code, version, error.outcome], ["unavailable", 1, "unknown"]);
});

test("a delete of a stream is not repeated in doubt", async () => {
  const { client, seen } = mock(() => refuse("timeout", 504, "unknown"));
  await assert.rejects(client.stream("s").delete(), { code: "timeout", outcome: "unknown" });
  assert.equal(seen.length, 1);
});

test("a new session begins before a number leaves the window", async () => {
  const { client, seen } = mock((request, count) =>
    count === 1 ? request.hang() : succeed(request),
  );
  // A large body is not repeated before its deadline.
  const open = client.put("open", new Uint8Array(64 << 10), { timeoutMs: 60_000 });
  await until(() => seen.length === 1);
  for (let count = 0; count < 1024; count++) await client.put("k", "");
  const headers = seen.slice(-2).map(({ headers }) => headers["ringfort-session"]);
  assert.deepEqual(headers, ["s1, 1024, 1", "s2, 1, 1"]);
  client.close();
  await assert.rejects(open, { code: "cancelled", outcome: "unknown" });
});

test("retries wait for the budget", (t) => {
  const frozen = performance.now();
  t.mock.method(performance, "now", () => frozen);
  t.mock.timers.enable({ apis: ["Date"] });
  const budget = new Budget();
  for (let count = 0; count < 256; count++) assert.equal(budget.take(0), 0);
  assert.deepEqual([budget.take(99), budget.take(100), budget.take(200)], [undefined, 100, 200]);
  for (let count = 0; count < 16; count++) budget.addCall();
  assert.equal(budget.take(0), 0);
});

test("concurrent refusals ask for one new token, and a malformed one is not shown", async () => {
  const tokens = ["old", "new", "top\nsecret"];
  let valid = "Bearer new";
  const { client } = mock(
    (it) => (it.headers.authorization === valid ? succeed(it) : refuse("unauthenticated", 401)),
    { token: () => tokens.shift() as string },
  );
  await Promise.all([client.get("a"), client.put("b", "")]);
  assert.equal(tokens.length, 1);
  valid = "";
  await assert.rejects(
    client.get("a"),
    (error: RingfortError) => error.code === "unauthenticated" && !/secret/.test(`${error.cause}`),
  );
});

test("a batch that is given up is unknown, also if it begins with a get", async () => {
  const { client, seen } = mock((request) => request.hang());
  const batch = client.batch([
    { op: "get", key: "a" },
    { op: "put", key: "b", value: "" },
  ]);
  await until(() => seen.length === 1);
  client.close();
  await assert.rejects(batch, { code: "cancelled", outcome: "unknown" });
});

test("a write keeps its timeout if another one has failed to open the session", async () => {
  const limits: number[] = [];
  let openings = 0;
  const client = new Client("http://a", {
    async fetch(url, { headers }) {
      limits.push(Number(headers["ringfort-timeout-ms"]));
      if (!url.endsWith("/v1/sessions")) return results(OK);
      return ++openings === 1 ? refuse("timeout", 504) : Response.json({ session: "s" });
    },
  });
  const large = new Uint8Array(64 << 10);
  await Promise.all([client.put("a", large), client.put("b", "")]);
  assert.ok(Math.min(...limits) > 1000, `the limits are ${limits}`);
});

test("a call that runs out of time moves the client away from a silent endpoint", async (t) => {
  t.mock.timers.enable({ apis: ["setTimeout"] });
  for (const endsBySignal of [false, true]) {
    const answer = (it: Seen) => (it.url.host === seen[0]?.url.host ? it.hang() : succeed(it));
    const { client, seen }: ReturnType<typeof mock> = mock(answer, {}, "http://a,b");
    // The only attempt of a large value takes all the time.
    const controller = new AbortController();
    const put = client.put("k", new Uint8Array(64 << 10), { signal: controller.signal });
    await until(() => seen.length === 1);
    if (endsBySignal) controller.abort(new DOMException("", "TimeoutError"));
    else t.mock.timers.tick(5000);
    await assert.rejects(put, { outcome: "unknown" });
    assert.ok(await client.get("k"));
  }
});

test("a batch that no server can take is refused before its body is built", async () => {
  const { client } = mock(succeed);
  const put = { op: "put", key: "k", value: new Uint8Array(8 << 20) } as const;
  const ops = Array.from({ length: 7 }, () => put);
  const refused = { code: "too_large", outcome: "not_applied" };
  await assert.rejects(client.batch(ops), refused);
  await assert.rejects(client.txn({ ops }), refused);
});

test("a 401 leaves no doubt, and an unknown outcome is never remembered", async () => {
  const anonymous = mock(() => Response.json({ code: "unauthenticated" }, { status: 401 }));
  await assert.rejects(anonymous.client.put("k", ""), { outcome: "not_applied" });
  const open = { ...refusal("precondition_failed", 412, "unknown"), current_version: 3 };
  await assert.rejects(mock(() => results(open)).client.put("k", ""), { outcome: "unknown" });
});

test("a token is renewed each minute, and stays if that fails", async (t) => {
  const steady = performance.now.bind(performance);
  let aheadMs = 0;
  t.mock.method(performance, "now", () => steady() + aheadMs);
  const tokens = ["one", "", "two"];
  const { client, seen } = mock(succeed, { token: () => tokens.shift() as string });
  for (; aheadMs <= 160_000; aheadMs += 40_000) {
    await client.get("k");
    await new Promise(setImmediate);
  }
  await client.get("k");
  const sent = seen.map(({ headers }) => headers.authorization);
  assert.deepEqual(sent, [...Array(5).fill("Bearer one"), "Bearer two"]);
});

test("a function runs again for an outdated read, and not for a failed requirement", async () => {
  const failedChecks = [1, 0];
  const { client, seen } = mock((request) => {
    if (request.url.pathname !== "/v1/txn") return succeed(request);
    const failed = { ...refusal("precondition_failed", 412), failed_check: failedChecks.shift() };
    return Response.json(failed, { status: 412 });
  });
  const done = client.transact(async (txn) => {
    await txn.get("a");
    txn.require({ key: "l", ifExists: true });
    txn.publish("c", "");
    txn.append("s", "", { ttlMs: 5 });
  });
  await assert.rejects(done, { failedCheck: 0, outcome: "not_applied" });
  assert.deepEqual(JSON.parse(seen[3]?.body ?? ""), {
    checks: [
      { key_b64: btoa("l"), if_exists: true },
      { key_b64: btoa("a"), if_version: 1 },
    ],
    ops: [
      { op: "publish", key_b64: btoa("c"), value_b64: "" },
      { op: "append", key_b64: btoa("s"), value_b64: "", ttl: "5ms" },
    ],
  });
});

test("transact says that it gave up, and on which key", async (t) => {
  let time = 0;
  t.mock.method(performance, "now", () => time);
  t.mock.method(Date, "now", () => time);
  for (const [code, status, position, key] of [
    ["precondition_failed", 412, { failed_check: 0 }, "read"],
    ["conflict", 409, { failed_op: 0 }, "written"],
  ] as const) {
    const { client } = mock((request) => {
      if (request.url.pathname !== "/v1/txn") return succeed(request);
      return Response.json({ ...refusal(code, status), ...position }, { status });
    });
    const done = client.transact(async (txn) => {
      time += 20_000;
      await txn.get("read");
      txn.put("written", "");
    });
    const message = new RegExp(`key "${key}".* gave up after 30 s .* in run 2$`);
    await assert.rejects(done, { code, outcome: "not_applied", message });
  }
});

test("the longest wait stays within the limit if the clock is coarse, as in browsers", async (t) => {
  let time = 0;
  t.mock.method(performance, "now", () => time);
  t.mock.method(Date, "now", () => time);
  const page = { items: [], first_id: 0, last_id: 0, generation: 1 };
  const { client, seen } = mock(() => Response.json(page));
  // The error of rounding depends on the sum's power of two.
  for (let step = 0; step < 60; step++) {
    time = 2 ** (20 + (step % 6)) - 30_000 + step / 10;
    await client.stream("s").read({ waitMs: 60_000 });
  }
  assert.deepEqual([...new Set(seen.map(({ url }) => url.searchParams.get("wait")))], ["60000ms"]);
});

test("options that are no plain object or have an unknown member are refused", async () => {
  const { client, seen } = mock(succeed);
  const stream = client.stream("s");
  const calls: ((wrong: never) => Promise<unknown>)[] = [
    async (it) => new Client("a", it),
    (it) => client.get("k", it),
    (it) => client.put("k", "v", it),
    (it) => client.delete("k", it),
    (it) => client.increment("k", it),
    (it) => client.expire("k", 1, it),
    (it) => client.publish("k", "v", it),
    (it) => client.scan(it).next(),
    (it) => client.scanPage(it),
    (it) => client.getMany([], it),
    (it) => client.putMany([], it),
    (it) => client.putJson("k", 1, it),
    (it) => client.keepAlive("k", "v", 1, it),
    (it) => client.ping(it),
    (it) => client.listStreams(it).next(),
    (it) => client.count(it),
    (it) => client.deletePrefix("k", it),
    (it) => client.batch([], it),
    (it) => client.txn(it),
    (it) => client.txn({ ops: [] }, it),
    (it) => client.txn({ checks: [it], ops: [] }),
    (it) => client.transact(() => {}, it),
    (it) => client.transact((txn) => txn.put("k", "v", it)),
    (it) => client.transact((txn) => txn.append("k", "v", it)),
    (it) => client.update("k", () => "", it),
    (it) => client.watch(it),
    (it) => client.watch({ key: "k" }, it),
    (it) => client.subscribe(it),
    (it) => client.subscribe({ channel: "k" }, it),
    (it) => client.localCopy("k", it),
    (it) => client.lock("k", it),
    (it) => client.leader("k", it),
    (it) => stream.append("v", it),
    (it) => stream.read(it),
    (it) => stream.claim("g", it),
    (it) => stream.ack("g", ["r"], it),
    (it) => stream.extend("g", ["r"], it),
    (it) => stream.release("g", ["r"], it),
    (it) => stream.retry("g", [1], it),
    (it) => stream.discard("g", [1], it),
    (it) => stream.pending("g", it).next(),
    (it) => stream.dead("g", it).next(),
    (it) => stream.configureGroup("g", it),
    (it) => stream.setRetention("all", it),
    (it) => stream.trim(it),
    (it) => stream.info(it),
    (it) => stream.delete(it),
    (it) => stream.deleteGroup("g", it),
    (it) => stream.consume("g", () => {}, it),
  ];
  const code = "invalid_argument";
  for (const call of calls) {
    for (const wrong of ["tmp/", -5, null, [], new Uint8Array(0), AbortSignal.abort()]) {
      await assert.rejects(call(wrong as never), { code, message: /plain object/ }, `${call}`);
    }
    await assert.rejects(call({ ttl: 1 } as never), { code, message: /"ttl"/ }, `${call}`);
  }
  await assert.rejects(client.get("k", { stale: true, ttl: 1 } as never), { code });
  const ops = [{ op: "put", key: "k", value: "v", if_exists: false }] as never[];
  const refused = { code, message: /"if_exists"/, outcome: "not_applied" };
  await assert.rejects(client.batch(ops), refused);
  await assert.rejects(client.txn({ ops }), refused);
  await assert.rejects(client.put("k", "v", { if_exists: false } as never), refused);
  await assert.rejects(client.batch([null as never]), { code });
  assert.equal(seen.length, 0);
  for (const plain of [Object.create(null), runInNewContext("({})")]) await client.get("k", plain);
});

test("the calls of a refused batch go alone, six at a time", async () => {
  let [open, most] = [0, 0];
  const { client } = mock(async (request) => {
    if (request.ops.length > 1) return refuse("permission_denied", 403);
    most = Math.max(most, ++open);
    await new Promise(setImmediate);
    open--;
    return succeed(request);
  });
  await Promise.all(Array.from({ length: 50 }, (_, key) => client.put(`${key}`, "")));
  assert.equal(most, 6);
});
