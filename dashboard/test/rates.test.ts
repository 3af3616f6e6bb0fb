// The rates of a queue, which the page computes from counts.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { GroupInfo } from "../src/api/documents";
import { RATES, rates, type Sample, withSample } from "../src/pages/streams/figures";

function sample(
  seconds: number,
  lastId: number,
  counts: Partial<GroupInfo> = {},
  generation = 1,
): Sample {
  const none = { backlog: 0, delayed: 0, pending: 0, waiting: 0, dead: 0, missed: 0 };
  const settings = { max_deliveries: null, backoff_ms: 0, jitter: false };
  const groups = [{ name: "workers", oldest_waiting_ms: 0, ...none, ...settings, ...counts }];
  const stored = { messages: 0, bytes: 0, delayed: 0, retain: "all" as const };
  const info = { first_id: 1, last_id: lastId, generation, ...stored, groups };
  return { unixMs: seconds * 1000, info };
}

test("messages that die, are retried or are missed do not count as finished", () => {
  const samples = [
    sample(0, 100, { backlog: 10 }),
    sample(2, 120, { pending: 2, dead: 8 }),
    sample(6, 120, { waiting: 8, missed: 2 }),
    sample(8, 120, { name: "another" }),
  ];
  assert.deepEqual(
    RATES.map((rate) => rates(samples, "workers", rate)),
    [
      [null, 10, 0, null],
      [null, 10, 0, null],
      [null, 4, 0, null],
    ],
  );
});

test("samples end after ten minutes, with their stream, and when the clock steps back", () => {
  const seconds = (fresh: Sample): number[] =>
    withSample([sample(0, 1), sample(10, 1)], fresh).map(({ unixMs }) => unixMs / 1000);
  assert.deepEqual(seconds(sample(605, 1)), [10, 605]);
  assert.deepEqual(seconds(sample(12, 1, {}, 2)), [12]);
  assert.deepEqual(seconds(sample(5, 1)), [0, 5]);
});
