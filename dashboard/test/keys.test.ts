// Keys and streams of a busy cluster with two engines, through a router.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { before, test } from "node:test";
import { fixture } from "./support/browser";

const { cluster, open } = fixture();
let ui = "";

before(async () => {
  const settings = (node: number) => [`storage.engine=${node === 0 ? "memory" : "lsm"}`];
  await cluster.start({ zones: ["rack-1", "rack-2", "rack-3"], settings });
  ui = `${await cluster.router()}/ui/#`;
  await cluster.put([
    ["config/checkout", '{"currency":"EUR","limit":9007199254740993,"methods":["card","sepa"]}'],
    ["config/flags/search", "on"],
    ["config/motd", "one\r\ntwo\r\n"],
    ["version", "17"],
  ]);
  await cluster.put(Array.from({ length: 700 }, (_, at) => [`users/${1000 + at}`, "x"]));
});

test("charts, hot keys and slow requests show the load", async () => {
  let isBusy = true;
  const ops = Array.from({ length: 40 }, (_, at) => ({
    op: "get",
    key: at < 20 ? "version" : `users/${1000 + at}`,
  }));
  const load = (async () => {
    while (isBusy) await cluster.call("POST", "/v1/batch", { ops });
  })();
  try {
    const tab = await open(ui);
    await tab.sees(/the key "version" in shard \d+ is hot/);
    await tab.page.locator(".chart", { hasText: /^Requests[1-9]/ }).waitFor();
    assert.equal(await tab.page.locator(".chart canvas").count(), 5);
    await tab.inspect("busy Overview");
    await tab.go("Shards");
    await tab.page.getByRole("region", { name: "Hot keys" }).getByText("version").waitFor();
    await tab.fill({ "Find the shard of a key": "version" });
    await tab.click("Find");
    const { shard, first_token } = await cluster.call("GET", "/v1/cluster/route?key=version");
    await tab.sees(first_token);
    await tab.click("Load");
    await tab.page
      .getByRole("region", { name: "Shards" })
      .getByRole("row")
      .nth(1)
      .getByText(`Shard ${shard}`)
      .waitFor();
    await tab.inspect("busy Shards");
    await tab.click("Next");
    await tab.sees("17 to 32 of 64");
    await tab.go("Slow requests");
    await tab.page.locator("summary").first().click();
    await tab.sees("Received by");
    await tab.inspect("busy Slow requests");
  } finally {
    isBusy = false;
    await load;
  }
});

test("the tree is complete, and works with the keyboard", async () => {
  const tab = await open(`${ui}/keys`);
  const press = (key: string) => tab.page.getByRole("tree").press(key);
  await tab.row("version").waitFor();
  await press("ArrowRight");
  await tab.row("checkout").waitFor();
  await press("ArrowDown");
  await press("Enter");
  await tab.sees('"limit": 9007199254740993');
  await tab.inspect("busy Keys");
  await tab.click("Hex");
  await tab.sees("000000  7b 22 63");
  await press("ArrowLeft");
  await press("ArrowLeft");
  await tab.row("users/").click();
  for (const last of ["1199", "1399", "1599", "1699"]) {
    await tab.page.waitForFunction(
      (rows) => (document.querySelector(".tree")?.scrollHeight ?? 0) > rows * 32,
      Number(last) - 1000,
    );
    await press("End");
  }
  await tab.row("1699").waitFor();
  await tab.fill({ Prefix: "users/169", Delimiter: "" });
  await tab.click("List");
  await tab.row("users/1690").waitFor();
  assert.equal(await tab.page.getByRole("treeitem").count(), 10);
});

test("a key is created, edited on a condition, given a time to live, and deleted", async () => {
  const tab = await open(`${ui}/keys`);
  await tab.click("New key");
  await tab.fill({ Key: "version", "Value as text": "première", "Time to live": "1h" });
  await tab.click("Create");
  await tab.sees("This key exists already");
  await tab.inspect("new key");
  await tab.fill({ Key: "new/one" });
  await tab.finish("Create");
  await tab.row("one").waitFor();
  await tab.sees(/in (1h|59m)/);
  await tab.click("Edit");
  await tab.fill({ "Value as text": "second" });
  await tab.finish("Save");
  await tab.sees("second");
  assert((await cluster.send("GET", "/v1/kv/new/one")).headers.has("ringfort-ttl-ms"));
  await tab.click("Time to live");
  await tab.finish("Save");
  await tab.sees("never");
  for (const [action, submit] of [
    ["Edit", "Save"],
    ["Time to live", "Save"],
    ["Delete", "Delete"],
  ] as const) {
    await tab.click(action);
    await tab.dialog.getByText("new/one").waitFor();
    await cluster.put([["new/one", `before ${action}`]]);
    for (const _ of [1, 2]) {
      await tab.click(submit);
      await tab.sees("has been changed since you opened it");
      await tab.sees(`before ${action}`);
    }
    await tab.finish("Cancel");
    assert.equal(String(await cluster.get("new/one")), `before ${action}`);
  }
  await tab.click("Edit");
  await tab.fill({ "Value as text": "a draft" });
  await tab.finish("Cancel");
  await tab.click("Edit");
  await tab.click("Restore it");
  await tab.finish("Save");
  await tab.sees("a draft");
  await tab.click("Delete");
  await tab.finish("Delete");
  await tab.sees("This key does not exist");
  await tab.row("new/").waitFor({ state: "detached" });
  assert.equal(await cluster.get("new/one"), undefined);
});

test("an edit keeps line ends and bytes", async () => {
  const tab = await open(`${ui}/keys?key=config%2Fmotd`);
  await tab.click("Edit");
  await tab.fill({ "Value as text": "one\nthree\n" });
  await tab.finish("Save");
  await tab.sees("three");
  assert.equal(String(await cluster.get("config/motd")), "one\r\nthree\r\n");
  await tab.click("Edit");
  await tab.click("Hex");
  assert.match(await tab.page.getByLabel("Value as hex").inputValue(), /^6f 6e 65 0d 0a/);
  await tab.fill({ "Value as hex": "00 ff 0d" });
  await tab.click("Text");
  await tab.sees("not plain text");
  await tab.finish("Save");
  await tab.sees("000000  00 ff 0d");
  await tab.click("Edit");
  await tab.finish("Save");
  assert.deepEqual(await cluster.get("config/motd"), Buffer.from([0, 255, 13]));
  await tab.sees("Version");
  await tab.click("Edit");
  await cluster.call("DELETE", "/v1/kv/config/motd");
  await tab.click("Save");
  await tab.sees("This key does not exist");
  assert.match(await tab.dialog.innerText(), /has been deleted since you opened it/);
});

test("markup, control characters and 8 MiB are harmless", async () => {
  const markup = '<img src=x onerror="alert(1)"><script>alert(2)</script>';
  const large = Buffer.alloc(8 << 20, "<b>\0\u001b[31m");
  const keys: [string | Buffer, string][] = [
    [`!${markup}`, `!${markup}`],
    ["..", ".."],
    ["!%41+ #?&=\\x41", "!%41+ #?&=\\x5cx41"],
    ["!\0\n\u202eabc", "!\\x00\\x0a\\xe2\\x80\\xaeabc"],
    [Buffer.from([0x21, 0xff]), "!\\xff"],
    ["!".repeat(4096), "!".repeat(4096)],
  ];
  await cluster.put(keys.map(([key]) => [key, markup]));
  const tab = await open(`${ui}/keys?delimiter=`);
  for (const [key, shown] of keys) {
    await tab.row(shown).click();
    await tab.page.reload();
    await tab.page.getByRole("heading", { name: shown, exact: true }).waitFor();
    assert.equal(await tab.page.locator("pre").innerText(), markup);
    if (shown.length > 1000) await tab.inspect("long key");
    await tab.click("Delete");
    await tab.finish("Delete");
    assert.equal(await cluster.get(key), undefined);
  }
  await tab.click("New key");
  await tab.fill({ Key: "large" });
  await tab.click("File");
  const upload = (buffer: Buffer) =>
    tab.page
      .getByLabel("Value from a file")
      .setInputFiles({ name: "f", mimeType: "text/html", buffer });
  await upload(Buffer.concat([large, large]));
  await tab.click("Create");
  await tab.sees("a value at most 8.0 MiB");
  await upload(large);
  await tab.finish("Create");
  await tab.sees("The first 64.0 KiB of 8.0 MiB are shown");
  const [download] = await Promise.all([tab.page.waitForEvent("download"), tab.click("Download")]);
  assert(readFileSync(await download.path()).equals(large));
  assert.equal(await tab.page.locator("main img, main script, main b").count(), 0);
});

test("the live view follows changes, also over a restart of the router", async () => {
  const tab = await open(`${ui}/keys?prefix=live%2F&key=live%2Fa`);
  tab.expect("net::ERR_", 503);
  await tab.click("Watch");
  await tab.sees("Nothing has changed yet");
  await tab.sees(/^live$/);
  await cluster.put([["live/a", "first"]]);
  await tab.row("live/a").waitFor();
  await tab.sees("first");
  await cluster.kill("router");
  await tab.sees("connecting");
  await cluster.call("DELETE", "/v1/kv/live/a");
  cluster.run("router");
  await tab.sees(/^delete$/);
  await tab.sees("This key does not exist");
  await tab.inspect("live changes");
  await tab.click("Stop watching");
  await tab.sees("Follow the writes");
});

test("streams show their groups and backlog, and can be deleted", async () => {
  const path = "/v1/streams/jobs%2F%3Cb%3E";
  for (const size of [1, 2, 3]) await cluster.call("POST", path, `{"resize":${size}}`);
  await cluster.call("POST", `${path}/groups/workers/claim?lease=1h`);
  for (let at = 10; at < 30; at++) await cluster.call("POST", `/v1/streams/mail-${at}`, "hello");
  const tab = await open(`${ui}/streams`);
  await tab.click("Next");
  await tab.sees("mail-29");
  await tab.click("Previous");
  await tab.page.getByRole("row", { name: /^workers 2 0 1/ }).waitFor();
  await tab.fill({ Prefix: "jobs" });
  await tab.click("List");
  await tab.misses("mail-10");
  await tab.sees("workers");
  await tab.inspect("busy Streams");
  await tab.click("Latest messages jobs/<b>");
  await tab.sees('"resize": 3');
  await tab.finish("Close");
  await tab.click("Delete workers");
  await tab.finish("Delete");
  await tab.misses("workers");
  await tab.click("Delete jobs/<b>");
  await tab.finish("Delete");
  await tab.sees("No stream has this prefix");
});
