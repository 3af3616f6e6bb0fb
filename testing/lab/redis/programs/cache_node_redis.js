// Reads through the local cache of node-redis. `__init__.py` describes the variables.

import { appendFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { createClient } from "redis";

const { LEDGER, READS, REDIS_PORT } = process.env;
const client = createClient({
  url: `redis://127.0.0.1:${REDIS_PORT}`,
  RESP: 3,
  clientSideCache: {},
});
await client.on("error", console.error).connect();

let previous = null;
for (let count = 1; ; count++) {
  const price = await client.get("price");
  if (price !== previous) {
    [previous, count] = [price, 1];
  }
  if (count === Number(READS)) {
    appendFileSync(`${LEDGER}/seen`, `${price}\n`);
  }
  await setTimeout(2);
}
