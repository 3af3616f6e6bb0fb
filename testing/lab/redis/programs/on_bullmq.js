// The application for BullMQ. `__init__.py` describes its arguments and variables.

import assert from "node:assert/strict";
import { appendFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout } from "node:timers/promises";
import { Queue, Worker } from "bullmq";

const CONCURRENCY = 10;
const host = "127.0.0.1";
const { LEDGER, REDIS_PORT, SENTINEL_PORTS } = process.env;
const connection = SENTINEL_PORTS
  ? { name: "primary", sentinels: SENTINEL_PORTS.split(" ").map((port) => ({ host, port: +port })) }
  : { host, port: Number(REDIS_PORT) };

/** @type {(name: string, number: string) => void} */
const record = (name, number) => appendFileSync(`${LEDGER}/${name}`, `${number}\n`);

/** @type {(queue: Queue, numbers: AsyncIterable<string>) => Promise<void>} */
async function produce(queue, numbers) {
  for await (const number of numbers) {
    try {
      await queue.add("job", { number });
      record("accepted", number);
    } catch (error) {
      console.error(error);
      record("failed", number);
      await setTimeout(500);
    }
  }
}

/** @type {(queue: Queue, count: number) => Promise<void>} */
async function empty(queue, count) {
  for (let left = count; left > 0; left -= 1000) {
    await queue.addBulk(Array(Math.min(left, 1000)).fill({ name: "job", data: {} }));
  }
  assert.equal(await queue.count(), count);
  await queue.drain();
  assert.equal(await queue.count(), 0);
}

const [role, count] = process.argv.slice(2);
if (role === "work") {
  const options = { connection, concurrency: CONCURRENCY };
  const worker = new Worker("jobs", async (job) => record("done", job.data.number), options);
  worker.on("error", console.error);
} else {
  const queue = new Queue("jobs", { connection }).on("error", console.error);
  if (role === "produce") {
    const numbers = createInterface(process.stdin)[Symbol.asyncIterator]();
    await Promise.all(Array.from({ length: CONCURRENCY }, () => produce(queue, numbers)));
  } else {
    await empty(queue, Number(count));
  }
  await queue.close();
}
