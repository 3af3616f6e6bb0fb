import assert from "node:assert/strict";
import { test } from "node:test";
import { NO_LIMIT } from "../src/index.js";
import { errorText } from "../src/stream/error-text.js";
import { mock } from "./mock.js";

test("any thrown value becomes at most 1,024 bytes of valid text", () => {
  const error = new TypeError("no image", { cause: { status: 404 } });
  assert.match(errorText(error), /^TypeError: no image\ncaused by {"status":404}\n +at /);
  assert.match(errorText(new AggregateError([error])), /caused by TypeError: no image/);
  error.cause = error;
  assert.equal(errorText(error).match(/caused by/g)?.length, 3);
  assert.equal(errorText(`a${"😀".repeat(300)}`), `a${"😀".repeat(255)}`);
  assert.deepEqual(["\ud800", null, undefined].map(errorText), ["\ufffd", "null", "undefined"]);
  assert.match(errorText({ toString: assert.fail }), /cannot be converted/);
});

test("a listing goes on after an empty page, and leaves out an unknown error", async () => {
  const [plain, time] = [{ id: 1, deliveries: 2 }, "2027-01-02T16:00:00.123Z"];
  const items = [
    plain,
    { ...plain, error: null, failed_at: null },
    { ...plain, error: "e", failed_at: time },
  ];
  const { client } = mock((_, count) =>
    Response.json(count === 1 ? { items: [], next_cursor: "c" } : { items, next_cursor: null }),
  );
  const dead = [];
  for await (const message of client.stream("s").dead("g")) dead.push(message);
  assert.deepEqual(dead, [plain, plain, { ...plain, error: "e", failedAt: new Date(time) }]);
});

test("configureGroup changes only the settings that it is given, and returns all", async () => {
  const answer = { created: false, backoff_ms: 1000, jitter: true };
  const { client, seen } = mock((_, count) =>
    Response.json({ ...answer, max_deliveries: count === 1 ? 5 : null }),
  );
  const stream = client.stream("s");
  const rest = { created: false, backoffMs: 1000, jitter: true };
  const changed = await stream.configureGroup("g", { backoffMs: 1000, maxDeliveries: undefined });
  assert.deepEqual(changed, { ...rest, maxDeliveries: 5 });
  const removals = { maxDeliveries: NO_LIMIT, backoffMs: 0, jitter: false } as const;
  assert.deepEqual(await stream.configureGroup("g", removals), rest);
  assert.deepEqual(
    seen.map(({ method, headers, body }) => `${method} ${headers["content-type"]} ${body}`),
    [
      'PATCH application/json {"backoff":"1000ms"}',
      'PATCH application/json {"max_deliveries":"none","backoff":"0ms","jitter":false}',
    ],
  );
});

test("a claim tells that its group is full", async () => {
  const { client } = mock(() => Response.json({ items: [], full: true }));
  assert.deepEqual(await client.stream("s").claimWithStatus("g"), { deliveries: [], full: true });
});
