import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { test } from "node:test";
import { Bytes, type CallReport, RingfortError } from "../src/index.js";
import { startServer } from "../src/testing.js";
import { mock, OK, refusal, refuse, results, succeed, until } from "./mock.js";

const bytes = (text: string) => new Bytes(Buffer.from(text));

test("a value converts to its text, and binary data to its codes", () => {
  assert.deepEqual([Number(bytes("5")), `${bytes("hi")}!`], [5, "hi!"]);
  assert.equal(String(new Bytes([255, 1])), "255,1");
  assert.throws(() => bytes("hi").toString("hex"), TypeError);
});

test("ifUnchanged takes an absent item", async () => {
  const { client, seen } = mock(succeed);
  await client.put("k", "", { ifUnchanged: undefined });
  await client.put("k", "", { ifUnchanged: { version: 7 } });
  await client.txn({ checks: [{ key: "k", ifUnchanged: undefined }], ops: [] });
  assert.deepEqual(
    seen.map(({ body }) => /"if_version":(\d+)/.exec(body)?.[1]),
    ["0", "7", "0"],
  );
  const unawaited = Promise.resolve() as never;
  for (const wrong of [{ ifUnchanged: unawaited }, { ifUnchanged: undefined, ifExists: true }]) {
    await assert.rejects(client.put("k", "", wrong), { code: "invalid_argument" });
  }
});

test("putMany splits its work, and throws with the key that has failed", async () => {
  const entries = Array.from({ length: 1500 }, (_, at) => [`${at}`, ""] as const);
  const { client, seen } = mock(succeed);
  assert.equal((await client.putMany(entries)).length, 1500);
  assert.deepEqual(
    seen.map(({ ops }) => ops.length),
    [1000, 500],
  );
  const full = mock(() => results(OK, refusal("storage_full", 507))).client;
  const partial = { code: "storage_full", outcome: "unknown", key: bytes("1") };
  await assert.rejects(full.putMany(entries.slice(0, 2)), partial);
  const unsent = { code: "invalid_argument", outcome: "not_applied" };
  await assert.rejects(client.putMany([...entries, ["", ""]]), unsent);
  await assert.rejects(client.putMany(["ab"] as never), unsent);
  await assert.rejects(client.putJson("k", undefined), unsent);
  assert.equal(seen.length, 2);
});

test("getMany asks again for values that did not fit into an answer", async () => {
  const { client } = mock(({ ops }) =>
    results(...ops.map((_, at) => (at === 0 ? OK : refusal("too_large", 413)))),
  );
  const keys = ["a", "b", "c", "a"];
  assert.deepEqual(
    (await client.getMany(keys)).map((item) => item?.key.text()),
    keys,
  );
  await assert.rejects(client.getMany("abc"), { code: "invalid_argument" });
});

test("scanPage fills its limit from short pages, and its cursor stays within the range", async () => {
  const keyAt = (count: number) => [{ key_b64: btoa(`app/${count % 3 || 3}`), version: 1 }];
  const { client, seen } = mock(
    (_, count) => Response.json({ items: keyAt(count), next_cursor: "c" }),
    { prefix: "app/" },
  );
  const { items, nextCursor: cursor } = await client.scanPage({ limit: 2 });
  assert.deepEqual(
    items.map(({ key }) => key.text()),
    ["1", "2"],
  );
  // A server refuses its cursor with other parameters.
  assert.equal(seen[1]?.url.search, `${seen[0]?.url.search}&cursor=c`);
  for (const [range, query] of [
    [{}, "start=app%2F2"],
    [{ start: "3" }, "start=app%2F3"],
    [{ reverse: true, end: "3" }, "end=app%2F2"],
    [{ reverse: true, end: "1" }, "end=app%2F1"],
  ] as const) {
    await client.scanPage({ ...range, cursor, limit: 1 });
    assert.match(
      seen.at(-1)?.url.search ?? "",
      new RegExp(`prefix=app%2F&(start=app%2F%00&)?${query}&`),
    );
  }
  for (const cursor of ["junk", "k"]) {
    await assert.rejects(client.scanPage({ cursor }), { code: "invalid_argument" });
  }
});

test("a client with a prefix ignores empty bounds, and the key that equals its prefix", async () => {
  const put = (key: string) => ({ type: "put", key_b64: btoa(key), value_b64: "", version: 1 });
  const lines = [put("app/"), put("app/a")].map((it) => JSON.stringify({ token: "t", ...it }));
  const { client, seen } = mock(
    (_, count) =>
      count === 1
        ? Response.json({ items: [], next_cursor: null })
        : new Response(`${lines.join("\n")}\n`),
    { prefix: "app/" },
  );
  await client.scanPage({ start: "", end: "" });
  assert.match(seen[0]?.url.search ?? "", /^\?prefix=app%2F&start=app%2F%00&encoding/);
  using watch = await client.watch({ prefix: "" });
  const { value } = await watch.next();
  assert.equal(value?.type === "put" && value.key.text(), "a");
});

test("putMany encodes each entry at once, and putJson refuses what JSON loses", async () => {
  const { client, seen } = mock(succeed);
  function* entries() {
    const buffer = Buffer.alloc(1);
    for (const key of ["1", "2"]) yield [key, buffer.fill(key)] as const;
  }
  await client.putMany(entries());
  assert.deepEqual(
    seen[0]?.ops.map(({ value_b64 }) => value_b64),
    [btoa("1"), btoa("2")],
  );
  for (const value of [Promise.resolve(), new Map(), bytes("1"), { tags: new Set() }]) {
    await assert.rejects(client.putJson("k", value), { code: "invalid_argument" });
  }
});

test("a kept key that is cancelled during its put is deleted", async () => {
  const stopper = new AbortController();
  const { client, seen } = mock((request, count) =>
    count === 1 ? request.hang() : results({ ...OK, deleted: true }),
  );
  const kept = client.keepAlive("k", "v", 30_000, { signal: stopper.signal });
  await until(() => seen.length === 1);
  stopper.abort();
  await assert.rejects(kept, { code: "cancelled" });
  await until(() => seen.length === 2);
  assert.deepEqual(seen[1]?.ops, [{ op: "delete", key_b64: btoa("k"), if_value_b64: btoa("v") }]);
});

test("a fetch without web streams works", async () => {
  for (const body of [undefined, {}]) {
    const { client } = mock(() => {
      const real = results({ ...OK, value_b64: btoa("v") });
      return { status: 200, headers: real.headers, body, text: () => real.text() } as Response;
    });
    assert.equal((await client.get("k"))?.value.text(), "v");
  }
});

test("a kept key is put again only if it is absent", async (t) => {
  t.mock.method(console, "warn", () => {});
  const { client, seen } = mock((_, count) =>
    results(count === 1 ? OK : refusal("precondition_failed", 412)),
  );
  const kept = await client.keepAlive("k", "v", 600);
  await until(() => kept.error?.code === "precondition_failed");
  await kept.close();
  assert.deepEqual(
    seen.slice(1, 3).map(({ ops: [op] }) => [op?.op, op?.if_value_b64 ?? op?.if_exists]),
    [
      ["expire", btoa("v")],
      ["put", false],
    ],
  );
});

test("a write in doubt does not get the refusal of its neighbour", async () => {
  const { client } = mock((_, count) =>
    count === 1 ? Promise.reject(new Error("reset")) : refuse("permission_denied", 403),
  );
  const puts = [client.put("allowed", ""), client.put("forbidden", "")];
  await Promise.all(
    puts.map((put) => assert.rejects(put, { code: "unavailable", outcome: "unknown" })),
  );
});

test("keepTtl in a transaction keeps the time to live of its earlier write", async () => {
  const { client, seen } = mock(succeed);
  await client.transact((txn) => {
    txn.put("set", "", { ttlMs: 5 });
    txn.delete("deleted");
    for (const key of ["set", "deleted", "stored", "stored"]) txn.put(key, "", { keepTtl: true });
  });
  assert.deepEqual(
    seen[0]?.ops.map(({ ttl }) => ttl),
    ["5ms", undefined, "keep"],
  );
});

test("onCall gets attempts and errors, and its own failure is only logged", async (t) => {
  const log = t.mock.method(console, "warn", () => {});
  const reports: CallReport[] = [];
  const onCall = (report: CallReport) => Promise.reject(reports.push(report));
  const answers = [refuse("unavailable", 503), results(OK), results(refusal("storage_full", 507))];
  const { client } = mock(() => answers.shift() as Response, { onCall, prefix: "app/" });
  await client.get("a");
  await assert.rejects(client.put("b", ""), { key: bytes("b"), message: /\(key "b"\)$/ });
  const rows = reports.map((it) => [it.operation, `${it.key}`, it.attempts, it.error?.code]);
  assert.deepEqual(rows, [
    ["get", "a", 2, undefined],
    ["put", "b", 1, "storage_full"],
  ]);
  await until(() => log.mock.callCount() === 2);
});

test("a local copy reports changes, and the differences after a reset", async () => {
  const put = (key: string, value: string, version = 1) => ({
    type: "put",
    key_b64: btoa(key),
    value_b64: btoa(value),
    version,
  });
  const connections = [
    [
      put("a", "1"),
      put("b", "1"),
      put("c", "1"),
      { type: "current" },
      put("a", "2", 2),
      { type: "end", token: "state" },
    ],
    [put("a", "2", 2), put("b", "restored"), { type: "current" }],
  ];
  const { client } = mock((request) => {
    const lines = connections
      .shift()
      ?.map((line) => `${JSON.stringify({ token: "t", ...line })}\n`);
    return lines ? new Response(lines.join("")) : request.hang();
  });
  const changes: string[] = [];
  using _ = await client.localCopy("", {
    onChange: (key, value) => changes.push(`${key}=${value}`),
  });
  await until(() => changes.length === 3);
  assert.deepEqual(changes, ["a=2", "c=undefined", "b=restored"]);
});

test("a kept key is renewed again after a failure, and deleted after its last renewal", async (t) => {
  const log = t.mock.method(console, "warn", () => {});
  const { client, seen } = mock((_, count) =>
    count === 2 ? results(refusal("storage_full", 507)) : results({ ...OK, deleted: true }),
  );
  const kept = await client.keepAlive("k", "v", 600);
  await until(() => kept.error !== undefined);
  await until(() => kept.error === undefined);
  await kept.close();
  await kept.close();
  assert.deepEqual(
    seen.map(({ ops }) => ops[0]?.op),
    ["put", "expire", "expire", "delete"],
  );
  assert.deepEqual([seen[3]?.ops[0]?.if_value_b64, log.mock.callCount()], [btoa("v"), 1]);
});

test("the errors of the CommonJS build and of the ES module are instances of each other", () => {
  const other = createRequire(import.meta.url)("ringfort").RingfortError;
  assert.notEqual(other, RingfortError);
  assert.ok(new other("timeout", "") instanceof RingfortError);
  assert.ok(!(new Error() instanceof RingfortError));
  assert.ok(!(new RingfortError("timeout", "") instanceof class extends RingfortError {}));
});

test("a server for tests that cannot start says why", async () => {
  await assert.rejects(startServer({ binary: "./no-such-ringfort" }), /set RINGFORT_BINARY/);
  await assert.rejects(startServer({ binary: "false" }), /has not started/);
});
