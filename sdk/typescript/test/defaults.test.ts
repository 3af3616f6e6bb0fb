// A value that is missing by accident, or a result that is incomplete, is an error.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { test } from "node:test";
import {
  BatchError,
  type CallReport,
  Client,
  type Condition,
  DELETE,
  type Item,
  RingfortError,
} from "../src/index.js";
import { mock, OK, refusal, refuse, results, succeed } from "./mock.js";

const UNSENT = { code: "invalid_argument", outcome: "not_applied" };
const PUT = { op: "put", key: "k", value: "" } as const;
const commonJs = createRequire(import.meta.url)("ringfort");

test("update deletes only with DELETE, and fails if its function returns nothing", async () => {
  const { client, seen } = mock(() => results({ ...OK, deleted: true }));
  const refused = { ...UNSENT, message: /DELETE.*\(key "k"\)/ };
  for (const nothing of [() => {}, async () => {}, () => null]) {
    // @ts-expect-error: the function must have a result.
    await assert.rejects(client.update("k", nothing), refused);
  }
  assert.ok(seen.every(({ ops }) => ops[0]?.op === "get"));
  assert.equal(await client.update("k", async () => DELETE), undefined);
  assert.deepEqual(seen.at(-1)?.ops, [{ op: "delete", key_b64: btoa("k"), if_version: 1 }]);
  assert.equal(commonJs.DELETE, DELETE);
  assert.equal((await client.update("k", () => ""))?.length, 0);
  assert.equal(seen.at(-1)?.ops[0]?.op, "put");
});

test("a condition that is named without a value is refused everywhere", async () => {
  const { client, seen } = mock(succeed);
  const calls: ((condition: Condition) => Promise<unknown>)[] = [
    (it) => client.put("k", "", it),
    (it) => client.put("k", "", { ...it, ifUnchanged: undefined }),
    (it) => client.putJson("k", 1, it),
    (it) => client.delete("k", it),
    (it) => client.increment("k", it),
    (it) => client.expire("k", 1, it),
    (it) => client.batch([{ ...PUT, ...it }]),
    (it) => client.batch([{ ...PUT, ...it }], { atomic: true }),
    (it) => client.txn({ ops: [{ ...PUT, ...it }] }),
    (it) => client.txn({ checks: [{ key: "k", ...it }], ops: [PUT] }),
  ];
  for (const name of ["ifVersion", "ifExists", "ifValue"]) {
    const message = new RegExp(`^${name} is .*ifUnchanged`);
    for (const missing of [{ [name]: undefined }, { [name]: null }]) {
      for (const call of calls) await assert.rejects(call(missing), { ...UNSENT, message });
      const required = client.transact((txn) => txn.require({ key: "k", ...missing }));
      await assert.rejects(required, { code: "invalid_argument", message });
    }
  }
  assert.equal(seen.length, 0);
});

test("the types refuse a condition that may be undefined, and an unknown option", async () => {
  const { client } = mock(() => results({ ...OK, deleted: true }));
  const item = undefined as Item | undefined;
  const [ifVersion, ifValue] = [item?.version, item?.value];
  for (const call of [
    // @ts-expect-error
    () => client.put("k", "", { ifVersion }),
    // @ts-expect-error
    () => client.put("k", "", { ttlMs: 1, ttl: 1 }),
    // @ts-expect-error
    () => client.putJson("k", 1, { ifValue }),
    // @ts-expect-error
    () => client.delete("k", { ifExists: undefined }),
    // @ts-expect-error
    () => client.increment("k", { max: ifVersion }),
    // @ts-expect-error
    () => client.expire("k", 1, { ifVersion }),
    // @ts-expect-error
    () => client.batch([{ ...PUT, ifVersion }]),
    // @ts-expect-error
    () => client.txn({ ops: [{ ...PUT, ifVersion }] }),
    // @ts-expect-error
    () => client.txn({ checks: [{ key: "k", ifVersion }], ops: [] }),
    // @ts-expect-error
    () => client.transact((txn) => txn.require({ key: "k", ifVersion })),
  ]) {
    await assert.rejects(call, { code: "invalid_argument" });
  }
  await client.put("k", "", item ? { ifVersion: item.version } : {});
  await client.put("k", "", { ifUnchanged: item, ttlMs: item?.ttlMs });
  await client.delete("k", { ifVersion: item?.version ?? 0 });
  const key = "k";
  await client.put(key, "", item ? { ifVersion: item.version } : { ifExists: false });
  await client.txn({ checks: item ? [{ key, ifVersion: 1 }] : [], ops: [PUT] });
  await client.txn({
    checks: [item].map((it) => (it ? { key, ifVersion: it.version } : { key, ifExists: false })),
    ops: [item].map((it) => (it ? { ...PUT, ifVersion: 1 } : { op: "delete" as const, key })),
  });
});

test("other missing values that would widen a call or lose data are refused", async () => {
  const { client, seen } = mock(succeed);
  for (const missing of [undefined, null] as never[]) {
    for (const [name, call] of [
      ["checks", () => client.txn({ checks: missing, ops: [PUT] })],
      ["retain", () => client.stream("s").setRetention(missing)],
      ["from", () => client.watch({ key: "k" }, { from: "" })],
      ["from", () => client.subscribe({ channel: "c" }, { from: "" })],
      ["by", () => client.increment("k", { by: missing })],
      ["min", () => client.increment("k", { min: missing })],
      ["max", () => client.batch([{ op: "increment", key: "k", max: missing }])],
      ["prefix", async () => new Client("a", { prefix: missing })],
      ["prefix", () => client.scan({ prefix: missing }).next()],
      ["prefix", () => client.scanPage({ prefix: missing })],
      ["prefix", () => client.count({ prefix: missing })],
      ["prefix", () => client.listStreams({ prefix: missing }).next()],
    ] as const) {
      await assert.rejects(call, { code: "invalid_argument", message: new RegExp(`^${name} is`) });
    }
  }
  for (const value of [Number.NaN, { sum: 1 / 0 }]) {
    await assert.rejects(client.putJson("k", value), UNSENT);
  }
  // @ts-expect-error: plain JavaScript can pass a condition here.
  const deleted = client.transact((txn) => txn.delete("k", { ifVersion: 1 }));
  await assert.rejects(deleted, { code: "invalid_argument", message: /require/ });
  assert.equal(seen.length, 0);
});

test("transact fails at once if keepTtl finds no key", async () => {
  const absent = { ...refusal("key_not_found", 404), failed_op: 0, current_version: 0 };
  const { client, seen } = mock(() => Response.json(absent, { status: 404 }));
  const done = client.transact((txn) => txn.put("k", "", { keepTtl: true }));
  await assert.rejects(done, { code: "key_not_found", currentVersion: 0 });
  assert.equal(seen.length, 1);
});

test("a batch throws with all results unless only conditions have failed", async () => {
  const unmet = refusal("precondition_failed", 412);
  const full = { ...refusal("storage_full", 507), cause: "quota_exceeded" };
  const operations = [{ op: "get", key: "a" }, PUT, { ...PUT, key: "c" }] as const;
  const codesOf = (list: unknown[]) => list.map((it) => (it as RingfortError).code);
  for (const [second, key, outcome] of [
    [OK, "c", "unknown"],
    [unmet, "c", "not_applied"],
    [{ ...unmet, outcome: "unknown" }, "c", "unknown"],
    [full, "k", "not_applied"],
  ] as const) {
    const reports: CallReport[] = [];
    const { client } = mock(() => results(OK, second, full), { onCall: (it) => reports.push(it) });
    const error = await client.batch(operations).catch((it) => it);
    assert.ok(error instanceof BatchError && error instanceof RingfortError);
    assert.deepEqual(
      [error.code, error.causeName, `${error.key}`, error.outcome, reports[0]?.error],
      ["storage_full", "quota_exceeded", key, outcome, error],
    );
    assert.deepEqual(codesOf(error.results), codesOf([OK, second, full]));
    assert.ok(error instanceof commonJs.BatchError);
  }
  const returned = await mock(() => results(OK, OK, unmet)).client.batch(operations);
  assert.deepEqual(codesOf(returned), [undefined, undefined, "precondition_failed"]);
});

test("a batch that fails as a whole throws a plain error", async () => {
  const { client } = mock(() => refuse("permission_denied", 403));
  const error = await client.batch([PUT]).catch((it) => it);
  assert.deepEqual([error.code, error instanceof BatchError], ["permission_denied", false]);
});

test("an open local copy refuses reads once its client is closed", async () => {
  const lines = [
    { type: "put", key_b64: btoa("k"), value_b64: btoa("v"), version: 1 },
    { type: "current" },
  ].map((line) => `${JSON.stringify({ token: "t", ...line })}\n`);
  const { client } = mock(({ url, hang }) =>
    url.searchParams.get("from") === "state" ? new Response(lines.join("")) : hang(),
  );
  const copy = await client.localCopy("");
  client.close();
  for (const read of [() => copy.get("k"), () => copy.items()]) {
    assert.throws(read, { code: "cancelled", message: /close the copy/ });
  }
  copy.close();
  assert.equal(copy.get("k")?.text(), "v");
});

test("configureGroup names the version that an older server lacks", async () => {
  const { client } = mock(() => refuse("method_not_allowed", 405));
  await assert.rejects(client.stream("s").configureGroup("g"), {
    code: "method_not_allowed",
    message: /0\.5\.0/,
  });
});
