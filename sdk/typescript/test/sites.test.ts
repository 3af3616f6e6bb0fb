import assert from "node:assert/strict";
import { test } from "node:test";
import { isTransient } from "../src/errors.js";
import { mock, refuse } from "./mock.js";
import { testSites } from "./sites.js";

const put = (key: string) => ({ op: "put", key, value: "" }) as const;
const get = (key: string) => ({ op: "get", key }) as const;

for (const [hint, visited] of Object.entries({ a1: "b1,a1", a2: "b1,b2,a1" })) {
  testSites(`a client finds the primary and stays, with the hint ${hint}`, async (sites) => {
    sites.hints.b = sites.url(hint);
    const client = sites.client("b1 b2 a1");
    assert.equal(await client.put("x", ""), 1);
    assert.equal(String([...new Set(sites.seen.splice(0))]), visited);
    assert.deepEqual([await client.put("y", ""), await client.get("x")], [2, undefined]);
    assert.deepEqual(sites.seen, ["a1", "a1"]);
  });
}

testSites("a hint to a node that is down is followed once", async (sites) => {
  sites.down = "a1";
  await sites.client("b1 a2 a1").get("x");
  assert.deepEqual(sites.seen, ["b1", "a1", "b1", "a2"]);
});

testSites("a client of only a mirror fails at once", async (sites) => {
  const client = sites.client("b1 b2");
  const error = { code: "not_primary", primary: sites.url("a1") };
  await assert.rejects(client.put("x", ""), { ...error, outcome: "not_applied" });
  assert.deepEqual(sites.seen, ["b1", "b1", "b2"]);
  await assert.rejects(client.batch([get("x"), put("y")]), error);
  await assert.rejects(client.watch({ key: "k" }), error);
  await assert.rejects(client.stream("s").consume("g", String), error);
  assert.deepEqual([...new Set(sites.seen)], ["b1", "b2"]);
});

for (const hints of ["with", "without"]) {
  testSites(`calls wait while both refuse, ${hints} hints`, async (sites) => {
    if (hints === "without") sites.hints = {};
    const client = sites.client();
    await client.put("first", "");
    sites.switchOver(100);
    await Promise.all([client.get("x"), ...[..."0123456789"].map((key) => client.put(key, ""))]);
    assert.deepEqual(sites.applied.sort(), [..."0123456789", "first"]);
    assert.deepEqual([...new Set(sites.sessions)], sites.sessions);
  });
}

testSites("a switchover beyond the deadline is an outage", async (sites) => {
  sites.switchOver(0);
  await assert.rejects(sites.client().get("x", { timeoutMs: 500 }), isTransient);
});

for (const [loses, options] of [
  ["answer", {}],
  ["answer", { atomic: true }],
  ["answer", { idempotencyKey: "key" }],
  ["request", { idempotencyKey: "key" }],
] as const) {
  const name = `a write that loses its ${loses} is applied once, with ${JSON.stringify(options)}`;
  testSites(name, async (sites) => {
    sites.loses = loses;
    assert.deepEqual(await sites.client().batch([put("x")], options), [1]);
    assert.deepEqual(sites.applied, ["x"]);
  });
}

testSites("a write that may still arrive stays in its session", async (sites) => {
  sites.loses = "request";
  await assert.rejects(sites.client().put("x", "", { timeoutMs: 1500 }), { outcome: "unknown" });
  assert.deepEqual(sites.applied, []);
});

testSites("a write whose cluster is silent is unknown", async (sites) => {
  [sites.loses, sites.downAfterLoss] = ["answer", "a1"];
  // The last refusal is that of b1, so b2 is the primary before a1 is tried again.
  const client = sites.client("a1 b1 b2");
  await assert.rejects(client.put("x", "", { timeoutMs: 3000 }), { outcome: "unknown" });
  sites.primary = "b";
  await client.get("x");
  await client.put("y", "");
  assert.deepEqual(sites.applied, ["x", "y"]);
});

testSites("a batch is split by the switchover", async (sites) => {
  sites.fenceKey = "y";
  assert.deepEqual(await sites.client().batch([put("x"), put("y"), get("z")]), [1, 2, undefined]);
  assert.deepEqual(sites.applied, ["x", "y"]);
});

testSites("a batch with an order moves as a whole", async (sites) => {
  sites.fenceKey = "x";
  assert.deepEqual(await sites.client().batch([put("x"), get("x"), put("x")]), [1, undefined, 2]);
});

testSites("a token is tried at each endpoint", async (sites) => {
  sites.needsTokens = true;
  const options = { token: () => "a" };
  const client = sites.client("b1 b2 a1", options);
  assert.deepEqual([await client.put("x", ""), await client.put("y", "")], [1, 2]);
  assert.deepEqual(sites.seen, ["b1", "b2", "a1", "a1", "a1"]);
  sites.nodes.get("a2")?.close();
  for (const nodes of ["b1 b2", "b1 a2"]) {
    await assert.rejects(sites.client(nodes, options).get("x"), { code: "unauthenticated" });
  }
});

testSites("a call gets the token of the new primary", async (sites) => {
  sites.needsTokens = true;
  const client = sites.client(undefined, { token: () => sites.primary ?? "a" });
  await client.put("x", "");
  sites.switchOver(4);
  assert.equal(await client.put("y", ""), 2);
});

testSites("a watch begins again on the new primary", async (sites) => {
  const watch = await sites.client().watch({ key: "k" }, { from: "state" });
  sites.switchOver();
  const events = [];
  for await (const event of watch) {
    if (events.push(event.type === "put" ? event.value.text() : event.type) === 5) break;
  }
  assert.deepEqual(events, ["a", "current", "reset", "b", "current"]);
});

testSites("a local copy, a consumer and a lock go on", async (sites) => {
  const client = sites.client();
  const [copy, lock] = [await client.localCopy("k"), await client.lock("l", { ttlMs: 600_000 })];
  const done = new AbortController();
  await client
    .stream("s")
    .consume("g", ({ value }) => (value.text() === "a" ? sites.switchOver() : done.abort()), {
      signal: done.signal,
    });
  await lock.release();
  while (copy.get("k")?.text() !== "b") await copy.changed();
  assert.deepEqual(sites.applied, ["l", "l"]);
});

test("maxStalenessMs goes with stale reads", async () => {
  const answers = [refuse("unavailable", 503), refuse("key_not_found", 404)];
  const page = { items: [], count: 0, next_cursor: null };
  const { client, seen } = mock(() => answers.shift() ?? Response.json(page));
  const options = { stale: true, maxStalenessMs: 2000 };
  assert.equal(await client.get("a", options), undefined);
  assert.equal((await client.scan(options).next()).done, true);
  assert.equal(await client.count(options), 0);
  const invalid = { code: "invalid_argument" };
  await assert.rejects(client.get("a", { maxStalenessMs: 2000 }), invalid);
  await assert.rejects(client.count({ stale: true, maxStalenessMs: 0 }), invalid);
  const isBounded = ({ search }: URL) => search.includes("consistency=stale&max_staleness=2000ms");
  assert.deepEqual(
    seen.map(({ url }) => isBounded(url)),
    [true, true, true, true],
  );
});
