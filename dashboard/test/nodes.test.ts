// Changes of a cluster, and the loss of its nodes. Each test continues from the one before.

import assert from "node:assert/strict";
import { before, test } from "node:test";
import { fixture, PAGES } from "./support/browser";

const { cluster, open } = fixture();

before(async () => {
  const settings = () => ["cluster.shards=16"];
  await cluster.start({ zones: ["rack-1", "rack-2", "rack-3", "rack-3"], settings });
  await cluster.put(Array.from({ length: 200 }, (_, at) => [`key/${at}`, "x".repeat(1000)]));
});

test("totals that lack the report of a shard are not shown as complete", async () => {
  const tab = await open(`${cluster.url}/ui/`);
  const fact = (name: string) =>
    tab.page.getByRole("term").getByText(name, { exact: true }).locator("+ dd");
  await fact("Keys").getByText(/^200$/).waitFor();
  // A node lacks reports only for moments, so its answer is edited.
  for (const [state, lacking, keys, data] of [
    ["healthy", 1, /^at least 200$/, /^at least [\d.]+ KiB$/],
    ["unavailable", 1, /^at least 200 when last known$/, /^at least [\d.]+ KiB when last known$/],
    ["healthy", 16, /^unknown$/, /^unknown$/],
  ] as const) {
    const json = { ...(await cluster.call("GET", "/v1/cluster/overview")), state };
    json.totals.shards_of_unknown_size = lacking;
    await tab.page.route(/v1\/cluster\/overview/, (route) => route.fulfill({ json }));
    await fact("Keys").getByText(keys).waitFor();
    await fact("Data").getByText(data).waitFor();
  }
  await tab.page.unrouteAll({ behavior: "wait" });
  await fact("Keys").getByText(/^200$/).waitFor();
});

test("settings and nodes change only after their dry run", async () => {
  const tab = await open(`${cluster.url}/ui/#/nodes`);
  tab.expect(400, 409);
  await tab.click("Change settings");
  await tab.click("Review");
  await tab.sees("Nothing is changed");
  await tab.fill({ "Copies of each key": "9" });
  await tab.click("Review");
  await tab.dialog.getByRole("alert").filter({ visible: true }).waitFor();
  assert.equal(await tab.dialog.getByRole("button", { name: "Confirm" }).count(), 0);
  await tab.click("Cancel");
  await tab.fill({ "Copies of each key": "3", "The balancer is on": false, "Repair after": "2h" });
  await tab.click("Review");
  await tab.sees("This is a dry run");
  assert.equal((await cluster.call("GET", "/v1/cluster/settings")).balancer, "on");
  await tab.finish("Confirm");
  const { balancer, repair_after_ms } = await cluster.call("GET", "/v1/cluster/settings");
  assert.deepEqual([balancer, repair_after_ms], ["paused", 7_200_000]);
  await tab.click("Edit d");
  await tab.fill({ Zone: "rack-4" });
  await tab.click("Review");
  await tab.finish("Confirm");
  await tab.sees("Zone rack-4");
  await tab.sees("Losing this zone stops nothing.");
});

test("a drain that gives up the tolerance of a zone's loss has to be accepted", async () => {
  await cluster.call("PATCH", "/v1/cluster/nodes/d", { zone: "rack-3" });
  const tab = await open(`${cluster.url}/ui/#/nodes`);
  tab.expect(409);
  await tab.click("Drain b");
  await tab.sees("no longer survives the loss");
  await tab.click("Confirm");
  await tab.sees("Accept the risk first");
  await tab.fill({ "Accept that the loss of a zone stops the cluster": true });
  await tab.finish("Confirm");
  await tab.click("Cancel drain b");
  await tab.finish("Confirm");
  await cluster.call("PATCH", "/v1/cluster/nodes/d", { zone: "rack-4" });
});

test("a change is not made if its dry run no longer holds", async () => {
  const tab = await open(`${cluster.url}/ui/#/nodes`);
  await tab.click("Cordon d");
  await tab.sees("This is a dry run");
  await cluster.call("POST", "/v1/cluster/nodes/d/cordon");
  await tab.click("Confirm");
  await tab.sees("The cluster has changed since the dry run");
  await tab.dialog.getByText(/already/).waitFor();
  await tab.finish("Confirm");
  await cluster.call("DELETE", "/v1/cluster/nodes/d/cordon");
});

test("a node is drained with its progress shown, and removed", async () => {
  const tab = await open(`${cluster.url}/ui/#/nodes`);
  tab.expect(409);
  await tab.click("Remove d");
  await tab.dialog.getByRole("alert").waitFor();
  await tab.page.keyboard.press("Escape");
  await tab.dialog.waitFor({ state: "detached" });
  assert.equal(await tab.page.evaluate(() => document.activeElement?.ariaLabel), "Remove d");
  for (const action of ["Cordon d", "Uncordon d", "Drain d", "Cancel drain d", "Drain d"]) {
    await tab.click(action);
    await tab.sees("This is a dry run");
    if (action === "Cancel drain d") await tab.inspect("dry run");
    await tab.finish("Confirm");
  }
  await tab.sees("Draining: node d");
  await tab.sees(/balancer is paused/);
  await tab.inspect("draining Nodes");
  await cluster.call("PATCH", "/v1/cluster/settings", { balancer: "on" });
  await tab.sees(/^done$/);
  await cluster.kill("d");
  await tab.click("Remove d");
  await tab.finish("Confirm");
  await tab.misses("Zone rack-4");
});

test("a lost node degrades the cluster, and the doctor has the remedy", async () => {
  const tab = await open(`${cluster.url}/ui/`);
  await tab.sees("The cluster is healthy");
  const copies = tab.page.getByRole("term").filter({ hasText: "Copies" }).locator("+ dd");
  await copies.getByText("3", { exact: true }).waitFor();
  const memory = tab.page.locator(".chart").filter({ hasText: "Memory in use" });
  await memory.getByText(/^c [\d.]+ [MG]iB$/).waitFor();
  await cluster.kill("c");
  await tab.sees("The cluster is degraded");
  await copies.getByText("2 of 3").waitFor();
  await memory.getByText("c no answer").waitFor();
  await tab.sees("c: the node is down");
  await tab.sees("ringfort cluster remove c");
  const finding = tab.page.getByRole("listitem").filter({ hasText: "c: the node is down" });
  assert.doesNotMatch(await finding.getByText("Evidence:").innerText(), /start node/);
  await tab.inspect("degraded Overview");
  await tab.go("Nodes");
  await tab.page.getByRole("article", { name: "c" }).getByText("down", { exact: true }).waitFor();
  await tab.sees(/^Down for \d[\w ]*: .*add a node\. .*--replace c/);
  await tab.sees(/Round trips: rack-2 [^,]*$/);
  await tab.misses(/^Losing this zone.*rack-3/);
  await tab.inspect("degraded Nodes");
  await tab.page.getByRole("link", { name: "c", exact: true }).click();
  await tab.page.getByRole("heading", { name: "Node c", level: 1 }).waitFor();
  await tab.sees("c: the node is down");
  await tab.sees("Memory in use");
  await tab.inspect("dead node");
  await tab.click("Shard 3");
  await tab.page.getByRole("status").getByText("c down").waitFor();
  await tab.page.getByRole("cell").getByText("c down").first().waitFor();
  await tab.sees("lacks copies");
  await tab.inspect("degraded Shards");
});

test("without a majority each page loads, also through a router", async () => {
  const router = await cluster.router();
  await cluster.kill("b");
  const tab = await open(`${router}/ui/`);
  tab.expect(503, 504, "net::ERR_");
  await tab.sees("The cluster is unavailable");
  await tab.sees(/Nodes b and c are down/);
  await tab.sees(/^200 when last known$/);
  await tab.inspect("unavailable Overview");
  for (const title of PAGES) {
    await tab.go(title);
    if (["Keys", "Streams", "Redis"].includes(title)) await tab.page.getByRole("alert").waitFor();
    if (title === "Keys") await tab.inspect("unavailable Keys");
  }
  await tab.go("Slow requests");
  await tab.sees("the nodes that do not answer: b, c");
  await tab.click("Failed");
  await tab.sees(/^50[34]$/);
  await tab.go("Nodes");
  await cluster.kill("router");
  await tab.sees("What follows is from before that");
  await tab.inspect("no answer");
});
