// Changes behind an open page: what the page shows is current, or says when it was read.

import assert from "node:assert/strict";
import { before, test } from "node:test";
import type { Locator } from "playwright-core";
import { fixture, type Tab } from "./support/browser";
import { until } from "./support/cluster";

const READ_AT = /^Read at \d\d:\d\d:\d\d UTC, [\w ]+ ago\.$/;
const WATCHED = "The watch keeps this current.";
const { cluster, open } = fixture();
let ui = "";

before(async () => {
  const settings = () => ["cluster.shards=4", "history.max_age=2s"];
  await cluster.start({ zones: ["rack-1"], settings });
  ui = `${await cluster.router()}/ui/#`;
  await until("Redis commands", () => cluster.redis(0, "SET stays x").then(() => true));
});

function card(tab: Tab): Locator {
  return tab.page.locator(".open-key");
}

async function watch(tab: Tab): Promise<void> {
  await tab.click("Watch");
  await tab.sees(/^live$/);
}

async function hasRows(tab: Tab, ...names: string[]): Promise<void> {
  await until("the rows of the tree", async () => {
    assert.deepEqual(await tab.page.getByRole("treeitem").allInnerTexts(), names);
    return true;
  });
}

/** Changes the key `a` of a folder, deletes `b`, and creates `c`. */
async function change(folder: string): Promise<void> {
  await cluster.put(["a", "c"].map((name) => [`${folder}/${name}`, "new value"]));
  await cluster.call("DELETE", `/v1/kv/${folder}/b`);
}

async function openFolder(folder: string): Promise<Tab> {
  await cluster.put(["a", "b"].map((name) => [`${folder}/${name}`, "old value"]));
  const tab = await open(`${ui}/keys?prefix=${folder}/&key=${folder}/a`);
  await tab.sees("old value");
  await hasRows(tab, `${folder}/a`, `${folder}/b`);
  return tab;
}

test("a watch that starts again reads the key and the tree again", async () => {
  const tab = await openFolder("again");
  await watch(tab);
  await card(tab).getByText(WATCHED).waitFor();
  await tab.click("Stop watching");
  await tab.misses(WATCHED);
  assert.equal(await tab.page.getByText(READ_AT).count(), 2);
  await tab.inspect("read at");
  await change("again");
  await watch(tab);
  await tab.sees("new value");
  await hasRows(tab, "again/a", "again/c");
  await tab.misses(READ_AT);
});

test("a watch that has lost its history reads the key and the tree again", async () => {
  const tab = await openFolder("lost");
  tab.expect("net::ERR_", 410, 503);
  await watch(tab);
  await card(tab).getByText(WATCHED).waitFor();
  await cluster.kill("router");
  await tab.misses(WATCHED);
  const own = (await cluster.send("GET", "/v1/watch?prefix=lost/")).body?.getReader();
  const [line = ""] = Buffer.from((await own?.read())?.value ?? [])
    .toString()
    .split("\n");
  await own?.cancel();
  await change("lost");
  const resumed = `/v1/watch?prefix=lost/&from=${JSON.parse(line).token}`;
  await until("the loss of the history", async () => {
    const answer = await cluster.send("GET", resumed);
    await answer.body?.cancel();
    return answer.status === 410;
  });
  cluster.run("router");
  await tab.sees("others were missed");
  await tab.sees("new value");
  await hasRows(tab, "lost/a", "lost/c");
});

test("a watch is not live while its server hangs, and says why", async () => {
  const tab = await openFolder("hangs");
  await watch(tab);
  await card(tab).getByText(WATCHED).waitFor();
  const router = cluster.processes.get("router");
  router?.kill("SIGSTOP");
  try {
    // The watch gives up its connection later than this.
    await tab.page.getByText(/^live$/).waitFor({ state: "detached", timeout: 9000 });
    await tab.misses(WATCHED);
    await tab.sees("does not answer");
  } finally {
    router?.kill("SIGCONT");
  }
  await tab.sees(/^live$/);
  await tab.misses("does not answer");
});

test("a listing that arrives after a change does not undo the change", async () => {
  const tab = await openFolder("race");
  await tab.page.route(
    /v1\/kv\?/,
    async (route) => {
      const response = await route.fetch();
      await change("race");
      await tab.sees("3 changes");
      await route.fulfill({ response });
    },
    { times: 1 },
  );
  await watch(tab);
  await tab.sees("3 changes");
  await hasRows(tab, "race/a", "race/c");
  await tab.sees("new value");
});

test("a key outside the watched prefix is closed, or says when it was read", async () => {
  const tab = await openFolder("inside");
  await watch(tab);
  await tab.fill({ Prefix: "other/" });
  await tab.click("List");
  await tab.sees("No key is open");
  await tab.page.goto(`${ui}/keys?prefix=other/&key=inside/a`);
  await tab.sees(/^live$/);
  await card(tab).getByText(READ_AT).waitFor();
  await cluster.call("DELETE", "/v1/kv/inside/a");
  await card(tab).getByRole("button", { name: "Read again" }).click();
  await tab.sees("This key does not exist");
});

test("a key is read again when its countdown ends", async () => {
  const tab = await openFolder("ttl");
  const shorten = async (): Promise<void> => {
    await tab.click("Time to live");
    await tab.fill({ "Time to live": "6s" });
    await tab.finish("Save");
    await tab.sees(/^in [1-6]s$/);
  };
  await shorten();
  await cluster.call("POST", "/v1/expire/ttl/a?ttl=1h");
  await tab.sees(/^in (1h|59m)/);
  await shorten();
  await tab.sees("This key does not exist");
  await hasRows(tab, "ttl/b");
});

test("a closed folder goes with its last key", async () => {
  const keys = ["a/1", "a/2/x", "b/1", "b/2", "c/d/1", "e"];
  await cluster.put(keys.map((key) => [`tree/${key}`, "x"]));
  const tab = await open(`${ui}/keys?prefix=tree/`);
  await watch(tab);
  await tab.row("tree/c/").click();
  await hasRows(tab, "tree/a/", "tree/b/", "tree/c/", "d/", "tree/e");
  for (const key of ["b/1", "a/1", "a/2/x", "c/d/1"])
    await cluster.call("DELETE", `/v1/kv/tree/${key}`);
  await hasRows(tab, "tree/b/", "tree/e");
});

test("a listing continues for several pages after the hidden keys of a database", async () => {
  const numbers = Array.from({ length: 450 }, (_, at) => 1000 + at);
  await cluster.redis(7, ...numbers.map((at) => `RPUSH list ${at}${".".repeat(9000)}`));
  await cluster.put(numbers.map((at) => [`{redis7~${at}`, "x"]));
  const tab = await open(`${ui}/keys?prefix=%7Bredis7&delimiter=`);
  await until("the last key", async () => {
    await tab.page.getByRole("tree").press("End");
    return tab.row("{redis7~1449").isVisible();
  });
});

test("a Redis key counts down, and then leaves the card and the list", async () => {
  await cluster.redis(
    1,
    "SET deleted-string hello",
    "HSET deleted-hash field hello",
    "SET stays x",
  );
  const tab = await open(`${ui}/redis?database=1`);
  const list = tab.page.getByRole("region", { name: "Redis keys" });
  for (const name of ["deleted-string", "deleted-hash"]) {
    await tab.click(name);
    await card(tab).getByText("hello").waitFor();
    await cluster.redis(
      1,
      name === "deleted-hash" ? `HSET ${name} field again` : `SET ${name} again`,
    );
    await card(tab).getByText("again", { exact: true }).waitFor();
    await cluster.redis(1, `DEL ${name}`);
    await tab.sees("This key does not exist");
    await list.getByText(name).waitFor({ state: "detached" });
  }
  await cluster.redis(
    1,
    "HSET open field hello",
    "EXPIRE open 8",
    "SET closed x EX 8",
    "SET renewed x EX 8",
  );
  await tab.click("Read again");
  await tab.click("open");
  await cluster.redis(1, "EXPIRE renewed 3600");
  for (const part of [card(tab), list])
    await part
      .getByText(/^in [1-3]s$/)
      .first()
      .waitFor();
  await tab.sees("This key does not exist");
  await list.getByText(/^in (1h|59m)/).waitFor();
  await list
    .getByText(/^(open|closed)$/)
    .first()
    .waitFor({ state: "detached" });
  assert.deepEqual(await list.getByRole("button").allInnerTexts(), ["renewed", "stays"]);
});

test("a Redis key that is deleted while it opens is not shown as empty", async () => {
  const tab = await open(`${ui}/redis?database=0`);
  for (const [name, create] of Object.entries({ text: "SET text x", hash: "HSET hash f x" })) {
    await cluster.redis(0, create);
    await tab.click("Search");
    await tab.page.getByRole("button", { name, exact: true }).waitFor();
    await tab.page.route(/v1\/redis/, async (route) => {
      const response = await route.fetch();
      const isOpening = (await response.text()).startsWith(
        `*3\r\n+${name === "text" ? "string" : name}`,
      );
      if (isOpening) await cluster.redis(0, `DEL ${name}`);
      await route.fulfill({ response });
    });
    const wrong = card(tab).getByText(/The value is empty|^Elements$/);
    await tab.click(name);
    await card(tab).getByRole("heading", { name }).waitFor();
    await card(tab).getByText("This key does not exist").or(wrong).waitFor();
    assert.equal(await wrong.count(), 0);
    await tab.page.unrouteAll({ behavior: "wait" });
  }
});

test("searches, large values and long collections are read only on request", async () => {
  const fields = Array.from({ length: 200 }, (_, at) => `HSET long field-${at} x`);
  await cluster.redis(2, "SETRANGE large 1000000 x", ...fields);
  const tab = await open(`${ui}/redis?database=2`);
  for (const name of ["large", "long"]) {
    await tab.click(name);
    await card(tab)
      .getByText(name === "long" ? "field-0" : "are shown")
      .waitFor();
    await card(tab).getByText(READ_AT).waitFor();
    for (const _ of [1, 2, 3]) {
      const answer = await (await tab.page.waitForResponse(/v1\/redis/)).text();
      assert.match(answer, /^\*3\r\n\+(string|hash)\r\n:-1\r\n:\d+\r\n$/);
    }
  }
  await tab.page.goto(`${ui}/keys?prefix=%7Bredis2%7D/&key=%7Bredis2%7D/large`);
  await watch(tab);
  await card(tab).getByText(WATCHED).waitFor();
  await cluster.redis(2, "APPEND large x");
  await card(tab).getByText(READ_AT).waitFor();
  await tab.sees(/^Read at .* ([5-9]|\d\d)s ago/);
  await cluster.redis(2, "DEL large");
  await tab.sees("This key does not exist");
});

test("a page says when it was read while its server hangs, and after its tab was hidden", async () => {
  const tab = await open(`${ui}/nodes`);
  const hide = (hidden: boolean) =>
    tab.page.evaluate((value) => {
      Object.defineProperty(document, "hidden", { value, configurable: true });
      document.dispatchEvent(new Event("visibilitychange"));
    }, hidden);
  const router = cluster.processes.get("router");
  await tab.sees("Zone rack-1");
  router?.kill("SIGSTOP");
  await tab.sees(READ_AT);
  router?.kill("SIGCONT");
  await tab.misses(READ_AT);

  await hide(true);
  await tab.page.clock.setSystemTime(Date.now() + 3_600_000);
  router?.kill("SIGSTOP");
  await hide(false);
  await tab.sees(/^Read at .* 1h/);
  router?.kill("SIGCONT");
  await tab.misses(/^Read at/);
});
