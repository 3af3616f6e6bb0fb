// The page of a job queue, through a router.

import assert from "node:assert/strict";
import { before, test } from "node:test";
import type { Locator } from "playwright-core";
import { fixture, type Tab } from "./support/browser";
import { until } from "./support/cluster";

const ERROR = "TypeError: <img src=x> is not `an image`\n    at resize (worker.js:17)";
const { cluster, open } = fixture();
let ui = "";

before(async () => {
  await cluster.start({ zones: ["default"] });
  ui = `${await cluster.router()}/ui/#/streams`;
});

/** Creates a stream with the group `workers`, and returns the group's path. */
async function queue(name: string, settings: object, values: (string | Blob)[]): Promise<string> {
  const path = `/v1/streams/${encodeURIComponent(name)}`;
  const group = `${path}/groups/workers`;
  await cluster.call("PUT", group, { jitter: true, ...settings });
  for (const body of values) assert((await fetch(cluster.url + path, { method: "POST", body })).ok);
  return group;
}

async function claim(group: string, limit: number): Promise<string[]> {
  const { items } = await cluster.call("POST", `${group}/claim?limit=${limit}&lease=1h`);
  return items.map((item: { receipt: string }) => item.receipt);
}

async function deadQueue(name: string, length: number): Promise<string> {
  const values = Array.from({ length }, (_, at) => `{"image":"<b>${at + 1}.png"}`);
  const group = await queue(name, { max_deliveries: 1 }, values);
  await cluster.call("POST", `${group}/release`, {
    receipts: await claim(group, length),
    error: ERROR,
  });
  return group;
}

function link(tab: Tab, name: string): Locator {
  return tab.page.getByRole("link", { name, exact: true });
}

function message(tab: Tab, id: number): Locator {
  return tab.page.getByRole("article", { name: `Message ${id}`, exact: true });
}

test("dead messages show their errors as text, and can be retried and discarded", async () => {
  const group = await deadQueue("images/<b>", 13);
  const tab = await open(ui);
  await link(tab, "13").click();
  assert.equal(await message(tab, 1).locator("pre").first().innerText(), ERROR);
  assert.match(await message(tab, 1).innerText(), /Failed\s+[-\d]+ [:\d]+ UTC.*"<b>1.png"/s);
  await tab.click("Next");
  await tab.sees("13.png");
  await tab.inspect("dead messages");
  await tab.click("Retry message 11");
  await tab.finish("Retry message");
  await tab.misses("11.png");
  await tab.click("Discard message 12");
  await tab.finish("Discard message");
  await link(tab, "Dead 11").waitFor();
  await tab.click("Discard all");
  await tab.finish("Cancel");
  await tab.click("Retry all");
  await tab.finish("Retry all");
  await tab.sees("Retried 11 dead messages");
  await tab.sees("No message is in this state");
  await cluster.call("POST", `${group}/release`, { receipts: await claim(group, 13) });
  await message(tab, 1).waitFor();
  await tab.click("Discard all");
  await tab.finish("Discard all");
  await tab.sees("Discarded 12 dead messages");
  await link(tab, "Dead 0").waitFor();
});

test("each state has its list, and a delayed message is cancelled for one group", async () => {
  const group = await queue("mail", { backoff: "1h" }, ["bounces", "runs", "is new"]);
  await cluster.call("PUT", "/v1/streams/mail/groups/archive", {});
  await cluster.call("POST", "/v1/streams/mail?delay=36h", "reminds");
  await cluster.call("POST", `${group}/release`, { receipts: await claim(group, 1), error: "550" });
  const receipts = await claim(group, 1);
  const tab = await open(`${ui}?name=mail&group=workers`);
  assert.match(await message(tab, 1).innerText(), /Failed.*Due.*UTC, in .*550.*bounces/s);
  await tab.sees("1h, with jitter");
  await link(tab, "Pending 1").click();
  assert.match(await message(tab, 2).innerText(), /Lease ends.*UTC, in .*runs/s);
  await cluster.call("POST", `${group}/ack`, { receipts });
  await tab.click("Discard message 2");
  await tab.click("Discard message");
  await tab.sees("was not discarded, because the message has finished or been discarded");
  await tab.finish("Cancel");
  await link(tab, "Backlog 1").click();
  assert.match(await message(tab, 3).innerText(), /is new/);
  await link(tab, "Delayed 1").click();
  assert.match(await message(tab, 4).innerText(), /UTC, in 1d 1[12]h.*reminds/s);
  await tab.click("Cancel message 4");
  await tab.finish("Keep message");
  await tab.click("Cancel message 4");
  await tab.finish("Cancel message");
  await link(tab, "Delayed 0").waitFor();
  await link(tab, "archive").click();
  await link(tab, "Delayed 1").waitFor();
  await until("a rate", async () => {
    await cluster.call("POST", "/v1/streams/mail", "more");
    return tab.page.getByText(/^added [0.]*[1-9]/).count();
  });
  tab.expect(404);
  await cluster.call("DELETE", "/v1/streams/mail");
  await tab.sees("This stream does not exist");
});

test("an outdated row does not discard a job that runs again", async () => {
  const group = await queue("outdated", { max_deliveries: 1 }, ["job"]);
  await cluster.call("POST", `${group}/release`, { receipts: await claim(group, 1) });
  const tab = await open(`${ui}?name=outdated`);
  await tab.click("Discard message 1");
  await cluster.call("POST", `${group}/retry`, { ids: [1] });
  await claim(group, 1);
  await tab.click("Discard message");
  await tab.sees("was not discarded, because the message is running");
});

test("a delayed job that has run and died is not cancelled, and keeps its error", async () => {
  const group = await queue("died", { max_deliveries: 1 }, []);
  const tab = await open(`${ui}?name=died&state=delayed`);
  await tab.sees("No message is in this state");
  // The browser is idle now, and lists the job within 2 s.
  await cluster.call("POST", "/v1/streams/died?delay=8s", "job");
  await tab.click("Cancel message 1");
  const { items } = await cluster.call("POST", `${group}/claim?lease=1h&wait=30s`);
  await cluster.call("POST", `${group}/release`, { receipts: [items[0].receipt], error: "550" });
  await tab.click("Cancel message");
  await tab.sees("Message 1 was not cancelled, because the message is dead");
  assert.equal((await cluster.call("GET", `${group}/dead`)).items[0].error, "550");
});

test("no action reaches a later stream of the same name", async () => {
  const create = async (): Promise<void> => {
    await cluster.call("DELETE", "/v1/streams/again");
    await deadQueue("again", 1);
    await cluster.call("POST", "/v1/streams/again?delay=1h", "later");
  };
  await create();
  const tab = await open(`${ui}?name=again`);
  tab.expect(404, 410, 412);
  for (const [list, button, confirm] of [
    ["Delayed 1", "Cancel message 2", "Cancel message"],
    ["Dead 1", "Retry message 1", "Retry message"],
    ["Dead 1", "Discard all", "Discard all"],
  ] as const) {
    await link(tab, list).click();
    await tab.click(button);
    await create();
    await tab.click(confirm);
    await tab.sees("The stream was deleted, created again or restored since it was read");
    await tab.page.reload();
  }
  const { groups } = await cluster.call("GET", "/v1/streams/again/info");
  assert.deepEqual([groups[0].delayed, groups[0].dead], [1, 1]);
});

test("a list of several pages says that it has changed, and keeps its position", async () => {
  const group = await queue("long", {}, []);
  for (let id = 1; id <= 13; id++) await cluster.call("POST", "/v1/streams/long?delay=1h", `${id}`);
  const tab = await open(`${ui}?name=long`);
  await message(tab, 1).waitFor();
  await cluster.call("POST", `${group}/discard`, { ids: [1] });
  await tab.sees("The list has changed");
  await tab.click("Refresh");
  await message(tab, 1).waitFor({ state: "detached" });
  await tab.misses("The list has changed");
  await tab.click("Next");
  await message(tab, 12).waitFor();
  // A page that is opened without a state would now show the pending message.
  await cluster.call("POST", "/v1/streams/long", "runs");
  await claim(group, 1);
  await tab.page.reload();
  await message(tab, 12).waitFor();
  assert.equal(await tab.page.getByRole("article").count(), 2);
  await tab.click("Previous");
  await message(tab, 2).waitFor();
});

test("the list of streams keeps its position", async () => {
  for (let at = 10; at <= 30; at++) await cluster.call("POST", `/v1/streams/many-${at}`, "job");
  const tab = await open(`${ui}?prefix=many-`);
  await tab.click("Next");
  await tab.sees("many-30");
  await tab.page.reload();
  await tab.sees("many-30");
  await tab.fill({ Prefix: "many-1" });
  await tab.click("List");
  await tab.sees("many-10");
});

test("a job is found by its id, and its card follows its state in each group", async () => {
  const group = await queue("found", { max_deliveries: 1 }, ["first"]);
  await cluster.call("PUT", "/v1/streams/found/groups/archive", { start: "end" });
  const ops = Array.from({ length: 1000 }, (_, at) => {
    return { op: "append", key: "found", value: `job ${at}`, delay: "1h" };
  });
  for (let batch = 0; batch < 3; batch++) await cluster.call("POST", "/v1/batch", { ops });
  const tab = await open(`${ui}?name=found`);
  const find = async (id: string): Promise<void> => {
    await tab.fill({ "Message id": id });
    await tab.click("Find");
  };
  const inGroup = (name: string, text: string): Locator =>
    tab.page.getByRole("article", { name: `Group ${name}` }).filter({ hasText: text });
  await find("2501");
  await tab.sees("job 499");
  await inGroup("workers", "delayed").getByRole("button").click();
  await tab.finish("Cancel message");
  await inGroup("workers", "finished").waitFor();
  await tab.page.reload();
  await inGroup("archive", "delayed").waitFor();
  await find("1");
  await inGroup("archive", "skipped").waitFor();
  const receipts = await claim(group, 1);
  await inGroup("workers", "pending").waitFor();
  await cluster.call("POST", `${group}/release`, { receipts, error: ERROR });
  await inGroup("workers", "TypeError").waitFor();
  await tab.inspect("a job in each group");
  await cluster.call("POST", "/v1/streams/found/trim", { before: 2 });
  await inGroup("workers", "removed").waitFor();
  await tab.sees("The message has expired or was removed");
  tab.expect(404);
  await find("3002");
  await tab.sees("The stream has no message with this id");
  await find("one");
  await tab.sees("is a whole number");
});

test("binary values are shown as hex, and large values are read on request", async () => {
  const binary = new Blob([new Uint8Array([0xff, 0, 0xfe])]);
  await queue("large", {}, [binary, "x".repeat(1 << 20), "third", "fourth"]);
  const tab = await open(`${ui}?name=large`);
  await tab.sees("ff 00 fe");
  await tab.sees("The first 64.0 KiB of 1.0 MiB are shown");
  await cluster.call("POST", "/v1/streams/large/trim", { before: 4 });
  await tab.sees("The list has changed");
  await tab.click("Show contents of message 3");
  await tab.sees("The message has expired or was removed");
  await tab.click("Show contents of message 4");
  await tab.sees("fourth");
});

test("a delete spares a stream that is created again while the request is on its way", async () => {
  await queue("reborn", {}, ["first"]);
  const tab = await open(`${ui}?prefix=reborn`);
  tab.expect(412);
  await tab.page.route(/v1\/streams\/reborn/, async (route) => {
    if (route.request().method() === "DELETE") {
      await cluster.call("DELETE", "/v1/streams/reborn");
      await queue("reborn", {}, ["second"]);
    }
    await route.continue();
  });
  for (const name of ["reborn", "workers"]) {
    await tab.click(`Delete ${name}`);
    await tab.click("Delete");
    await tab.sees("created again or restored since it was read, so nothing was changed");
    await tab.page.reload();
  }
  assert.equal((await cluster.send("DELETE", "/v1/streams/reborn?if_generation=")).status, 400);
  const { messages, groups } = await cluster.call("GET", "/v1/streams/reborn/info");
  assert.deepEqual([messages, groups.length], [1, 1]);
});

test("a group that was created again with other settings is not deleted", async () => {
  const group = await queue("recreated", { max_deliveries: 1 }, ["job"]);
  const tab = await open(`${ui}?prefix=recreated`);
  await tab.click("Delete workers");
  await cluster.call("DELETE", group);
  await cluster.call("PUT", group, { jitter: true, max_deliveries: 2 });
  await tab.click("Delete");
  await tab.sees("It has been changed since you opened it");
  const { groups } = await cluster.call("GET", "/v1/streams/recreated/info");
  assert.equal(groups[0].max_deliveries, 2);
});

test("a dialog names its stream, shows no count, and ends with a navigation", async () => {
  await deadQueue("left", 7);
  const tab = await open(`${ui}?prefix=left`);
  const inGroup = "group workers of the stream left";
  const [list, one] = [`${ui}?prefix=left`, `${ui}?name=left`];
  for (const [url, button, subject] of [
    [list, "Delete left", "the stream left"],
    [list, "Delete workers", inGroup],
    [one, "Latest messages left", "Latest messages of left"],
    [one, "Retry message 1", inGroup],
    [one, "Discard all", inGroup],
  ] as const) {
    await tab.page.goto(`${ui}?prefix=other`);
    await tab.page.goto(url);
    await tab.click(button);
    await tab.dialog.getByText(subject).waitFor();
    assert.doesNotMatch(await tab.dialog.innerText(), /7 (dead )?messages/);
    await tab.page.goBack();
    await tab.dialog.waitFor({ state: "detached" });
  }
});

test("a failure of “Retry all” on a later page stays visible", async () => {
  await deadQueue("paged", 11);
  const tab = await open(`${ui}?name=paged`);
  tab.expect(503);
  await tab.page.route(/\/retry$/, (route) =>
    route.fulfill({ status: 503, json: { detail: "the shard has no leader" } }),
  );
  await tab.click("Next");
  await message(tab, 11).waitFor();
  const url = tab.page.url();
  await tab.click("Retry all");
  await tab.click("Retry all");
  await tab.sees("The shard has no leader");
  assert.equal(tab.page.url(), url);
});

test("the actions in a queue's header share one line", async () => {
  await queue("level", {}, ["job"]);
  const tab = await open(`${ui}?name=level`);
  const areLevel = async (): Promise<void> => {
    const middles = [];
    for (const text of ["Find", "Latest messages", "All streams"]) {
      const box = await tab.page.getByText(text, { exact: true }).boundingBox();
      assert(box);
      middles.push(box.y + box.height / 2);
    }
    assert(Math.max(...middles) - Math.min(...middles) <= 1, `${middles}`);
  };
  await areLevel();
  await tab.click("Find");
  await tab.sees("is a whole number");
  await areLevel();
});

test("all pages of dead messages are retried", async () => {
  await deadQueue("held", 2);
  const tab = await open(`${ui}?name=held`);
  // With pages of one message, "Retry all" has to follow the cursor.
  let pages = 0;
  await tab.page.route(/\/dead\?limit=1000/, (route) => {
    pages += 1;
    return route.continue({ url: route.request().url().replace("limit=1000", "limit=1") });
  });
  await tab.click("Retry all");
  await tab.finish("Retry all");
  await tab.sees("Retried 2 dead messages");
  assert(pages >= 2);
  await link(tab, "Waiting 2").waitFor();
});

test("a user who may only read sees the counts, and is offered no action", async () => {
  await deadQueue("shared", 1);
  const grants = [{ prefix: "shared", allow: ["read"] }];
  await cluster.call("PUT", "/v1/auth/roles/support", { grants });
  await cluster.call("PUT", "/v1/auth/users/ada", { password: "a password", roles: ["support"] });
  await cluster.call("POST", "/v1/auth/enable", { password: "another password" });
  const tab = await open(`${cluster.url}/ui/#/streams?name=shared`);
  tab.expect(401, 403);
  await tab.fill({ User: "ada", Password: "a password" });
  await tab.click("Sign in");
  await link(tab, "Dead 1").waitFor();
  await tab.sees("Your roles do not allow these lists");
  assert.equal(await tab.page.getByRole("button", { name: /Retry|Discard|Find/ }).count(), 0);
  await tab.page.goto(`${cluster.url}/ui/#/streams?name=held`);
  await tab.sees("lacks the permission read");
});
