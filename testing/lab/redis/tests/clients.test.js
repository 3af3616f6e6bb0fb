// Node programs with their default settings, on the server of REDIS_URL.

import assert from "node:assert/strict";
import { once } from "node:events";
import { after, test } from "node:test";
import { RedisStore } from "connect-redis";
import express from "express";
import session from "express-session";
import { Redis } from "ioredis";
import { RateLimiterRedis } from "rate-limiter-flexible";
import { createClient } from "redis";

const url = process.env.REDIS_URL;
assert.ok(url);
const ioredis = new Redis(url);
const nodeRedis = await createClient({ url }).connect();
after(() => Promise.all([ioredis.quit(), nodeRedis.close()]));

test("ioredis", async (t) => {
  const replies = await ioredis.multi().hset("first", { a: 1 }).hgetall("first").exec();
  assert.deepEqual(replies.flat(), [null, 1, null, { a: "1" }]);
  const subscriber = ioredis.duplicate();
  t.after(() => subscriber.quit());
  await subscriber.subscribe("news");
  const [message] = await Promise.all([once(subscriber, "message"), ioredis.publish("news", "a")]);
  assert.deepEqual(message, ["news", "a"]);
});

test("node-redis", async () => {
  const block = nodeRedis.multi().zAdd("second", { value: "a", score: 1.5 }).zPopMin("second");
  assert.deepEqual(await block.exec(), [1, { value: "a", score: 1.5 }]);
  const [popped] = await Promise.all([nodeRedis.blPop("list", 60), ioredis.rpush("list", "a")]);
  assert.deepEqual(popped, { key: "list", element: "a" });
});

test("connect-redis", async (t) => {
  const store = new RedisStore({ client: nodeRedis });
  const server = express()
    .use(session({ store, secret: "test", resave: false, saveUninitialized: false }))
    .get("/", (request, response) => {
      request.session.visits = (request.session.visits ?? 0) + 1;
      response.json(request.session.visits);
    })
    .listen(0, "127.0.0.1");
  t.after(() => server.close());
  await once(server, "listening");
  const visit = (headers) => fetch(`http://127.0.0.1:${server.address().port}`, { headers });
  const first = await visit({});
  const cookie = first.headers.get("set-cookie");
  assert.equal(await first.json(), 1);
  assert.equal(await (await visit({ cookie })).json(), 2);
  await store.clear();
  assert.equal(await (await visit({ cookie })).json(), 1);
});

for (const [name, storeClient] of Object.entries({ ioredis, nodeRedis })) {
  test(`rate-limiter-flexible with ${name}`, async () => {
    const useRedisPackage = storeClient === nodeRedis;
    const limiter = new RateLimiterRedis({
      storeClient,
      useRedisPackage,
      points: 3,
      duration: 600,
    });
    const results = await Promise.allSettled([1, 2, 3, 4, 5].map(() => limiter.consume(name)));
    assert.equal(results.filter(({ status }) => status === "fulfilled").length, 3);
    assert.equal((await limiter.get(name)).consumedPoints, 5);
  });
}
