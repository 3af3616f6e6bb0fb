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
  await tab.finish("Back");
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
  await tab.sees("is no longer pending, so it was not discarded");
  await tab.finish("Back");
  await link(tab, "Backlog 1").click();
  assert.match(await message(tab, 3).innerText(), /is new/);
  await link(tab, "Delayed 1").click();
  assert.match(await message(tab, 4).innerText(), /UTC, in 1d 1[12]h.*reminds/s);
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
  await tab.sees("is no longer dead, so it was not discarded");
});

test("binary values are shown as hex, and large values are read on request", async () => {
  const binary = new Blob([new Uint8Array([0xff, 0, 0xfe])]);
  await queue("large", {}, [binary, "x".repeat(1 << 20), "third", "fourth"]);
  const tab = await open(`${ui}?name=large`);
  await tab.sees("ff 00 fe");
  await tab.sees("The first 64.0 KiB of 1.0 MiB are shown");
  await cluster.call("POST", "/v1/streams/large/trim", { before: 4 });
  await tab.sees("The count has changed");
  await tab.click("Show contents of message 3");
  await tab.sees("The message has expired or was removed");
  await tab.click("Show contents of message 4");
  await tab.sees("fourth");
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
  assert.equal(await tab.page.getByRole("button", { name: /Retry|Discard/ }).count(), 0);
  await tab.page.goto(`${cluster.url}/ui/#/streams?name=held`);
  await tab.sees("lacks the permission read");
});
