import assert from "node:assert/strict";
import { test } from "node:test";
import { claimed, consumer, fail } from "./consumer.js";
import { mock, OK, refusal, results, succeed, until } from "./mock.js";

test("a generator, whose body has not run, is no success", { timeout: 10_000 }, async (t) => {
  const log = t.mock.method(console, "warn", () => {});
  const refused = { code: "invalid_argument", message: /generator/ };
  const plain = function* () {};
  for (const lazy of [plain, async function* () {}, async () => plain()] as never[]) {
    const { client } = mock(succeed);
    await assert.rejects(client.transact(lazy), { ...refused, outcome: "not_applied" });
    await assert.rejects(client.update("a", lazy), { ...refused, outcome: "not_applied" });
    await assert.rejects(mock(succeed, { trace: lazy }).client.get("a"), { code: refused.code });
    for (const [handler, onError] of [[lazy], [fail, lazy]] as const) {
      const it = consumer([claimed([1])], handler, { onError });
      await assert.rejects(it.loop, refused);
      assert.deepEqual(it.sent("ack"), []);
    }
    log.mock.resetCalls();
    await mock(succeed, { onCall: lazy }).client.get("a");
    await until(() => log.mock.callCount() > 0);
    assert.match(String(log.mock.calls[0]?.arguments), /onCall.*generator/);
  }
});

test("a flag is a boolean", async () => {
  const { client, seen } = mock(succeed);
  const group = client.stream("s");
  for (const flag of ["false", "", 1] as unknown as boolean[]) {
    for (const call of [
      () => client.put("a", "", { ifExists: flag }),
      () => client.put("a", "", { keepTtl: flag }),
      () => client.transact((txn) => txn.put("a", "", { keepTtl: flag })),
      () => client.get("a", { stale: flag }),
      () => client.batch([{ op: "get", key: "a" }], { atomic: flag }),
      () => client.scan({ keysOnly: flag }).next(),
      () => client.scan({ reverse: flag }).next(),
      () => group.configureGroup("g", { jitter: flag }),
      () => group.release("g", ["1"], { unstarted: flag }),
    ]) {
      await assert.rejects(call, { code: "invalid_argument", message: /true or false/ });
    }
  }
  assert.deepEqual(seen, []);
});

test("the message of a batch says that other writes were applied", async () => {
  const { client } = mock(() => results(OK, refusal("storage_full", 507)));
  const puts = ["a", "b"].map((key) => ({ op: "put", key, value: "" }) as const);
  await assert.rejects(client.batch(puts), /other writes of the batch were or may/);
});
