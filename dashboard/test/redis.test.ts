// Redis databases and quotas, through a router.

import assert from "node:assert/strict";
import { before, test } from "node:test";
import { fixture } from "./support/browser";
import { until } from "./support/cluster";

const MARKUP = "<img/src=x/onerror=alert(1)>";
const { cluster, open } = fixture();
let ui = "";

const redis = cluster.redis.bind(cluster);

function numbered(count: number, command: (at: number) => string): string[] {
  return Array.from({ length: count }, (_, at) => command(1000 + at));
}

before(async () => {
  await cluster.start({ zones: ["rack-1"] });
  ui = `${await cluster.router()}/ui/#`;
  await until("the Redis listener", () => redis(0, "SET greeting hello EX 3600").then(() => true));
  await redis(
    0,
    `HSET user:17 name ${MARKUP} "\\xff" ${"long".repeat(50)}end`,
    ...numbered(300, (at) => `RPUSH jobs job-${at}${".".repeat(900)}`),
    ...numbered(60, (at) => `ZADD scores ${at}.5 player-${at}`),
    ...numbered(200, (at) => `SADD tags tag-${at}`),
    ...numbered(60, (at) => `XADD events ${at}-1 kind event-${at}`),
  );
  await redis(12, ...numbered(60, (at) => `SET session:${at} x`));
});

test("a database shows its keys, their types and their contents", async () => {
  const tab = await open(`${ui}/redis`);
  await tab.click("greeting");
  await tab.sees("hello");
  const types = tab.page.getByRole("region", { name: "Redis keys" }).locator(".badge");
  assert.deepEqual(await types.allTextContents(), [
    "stream",
    "string",
    "list",
    "zset",
    "set",
    "hash",
  ]);
  const elements = { jobs: "job", scores: "player", tags: "tag", events: "event" };
  for (const [key, element] of Object.entries(elements)) {
    await tab.click(key);
    await tab.sees(`${element}-1049`);
    await tab.click("Next");
    await tab.sees(`${element}-1050`);
    await tab.misses(`${element}-1049`);
  }
  await tab.click("user:17");
  await tab.sees(MARKUP);
  await tab.sees("\\xff");
  await tab.inspect("Redis");
  await tab.click("Show all");
  await tab.sees(/longend$/);
  await tab.finish("Close");
  await tab.click("12");
  await tab.click("Next");
  await tab.sees("session:1059");
});

test("a search takes a pattern of Redis, and shows sizes", async () => {
  for (const kind of ["a", "b", "c"])
    await redis(5, ...numbered(900, (at) => `SET ${kind}:${at} x`));
  await redis(5, 'SETRANGE "z*\\xff" 1048575 x');
  const tab = await open(`${ui}/redis?database=5`);
  const names = tab.page.getByRole("region", { name: "Redis keys" }).getByRole("button");
  const search = async (pattern: string, last: string): Promise<string[]> => {
    await tab.fill({ Pattern: pattern });
    await tab.click("Search");
    await tab.sees(last);
    return names.allInnerTexts();
  };
  await tab.sees("a:1049");
  // A search pauses by this clock: first after each request, and then never.
  await tab.page.evaluate(() => {
    let now = 0;
    performance.now = () => ++now * 10_000;
  });
  assert.deepEqual(await search("[c]:1898", "No key was found yet"), []);
  await tab.page.evaluate(() => {
    performance.now = () => 0;
  });
  await tab.click("Next");
  await tab.sees("c:1898");

  assert.deepEqual(await search("[ac]?1899", "c:1899"), ["a:1899", "c:1899"]);
  assert.deepEqual(await search("a:", "No key matches"), []);
  assert.deepEqual(await search("*\\*\\xff", "1.0 MiB"), ["z*\\xff"]);
  assert.equal((await search("*:1[012]?0", "b:1190")).length, 50);
  await tab.click("Next");
  await tab.sees("c:1290");
  assert.deepEqual([await names.first().innerText(), await names.count()], ["b:1200", 40]);
});

test("the tree of keys hides pages, and does not edit a collection as bytes", async () => {
  const tab = await open(`${ui}/keys?key=%7Bredis0%7D%2Fjobs`);
  await tab.row("{redis12}/").waitFor();
  await tab.misses("{redis0}~");
  await tab.sees("This key holds a Redis collection");
  assert.equal(await tab.page.getByRole("button", { name: "Edit" }).count(), 0);
  await tab.page.getByRole("link", { name: "Show its elements" }).click();
  await tab.sees("job-1000");
});

test("quotas show their usage, and warn of limits that no node can hold", async () => {
  await cluster.put([["shop/a", "x".repeat(1820)]]);
  const quotas = {
    shop: { prefix: "shop/", limit_bytes: 2048 },
    sessions: { prefix: "{redis12}/" },
    pages: { prefix: "pages/", limit_bytes: 2 ** 50, when_full: "evict" },
  };
  for (const [name, quota] of Object.entries(quotas)) {
    await cluster.call("PUT", `/v1/quotas/${name}`, quota);
  }
  const tab = await open(`${ui}/quotas`);
  await tab.sees("95% full");
  await tab.misses("counting");
  const row = tab.page.getByRole("row", { name: "sessions" });
  assert.match(await row.innerText(), /KiB\s+active\s+-\s+-\s+60\s+Redis database 12/);
  assert.equal(await tab.page.getByRole("progressbar").count(), 2);
  await tab.sees("exceed the capacity");
  await tab.inspect("Quotas");
});

test("a user sees only the keys that a role grants", async () => {
  const grants = [{ prefix: "{redis0}/user:", allow: ["read"] }];
  await cluster.call("PUT", "/v1/auth/roles/support", { grants });
  await cluster.call("PUT", "/v1/auth/users/ada", { password: "a password", roles: ["support"] });
  await cluster.call("POST", "/v1/auth/enable", { password: "another password" });
  const tab = await open(`${cluster.url}/ui/#/redis?key=jobs`);
  tab.expect(401, 403);
  await tab.fill({ User: "ada", Password: "a password" });
  await tab.click("Sign in");
  await tab.sees("lacks the permission read");
  await tab.click("user:17");
  await tab.sees(MARKUP);
  await tab.misses("scores");
  await tab.misses("Expire or delete");
});
