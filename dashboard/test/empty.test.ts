// One new node, and what other sites can do to it.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { before, test } from "node:test";
import type { NodeState } from "../src/api/documents";
import { expectedCopies, isLost } from "../src/copies";
import { fixture, PAGES } from "./support/browser";

const { cluster, open } = fixture();

before(() => cluster.start({ zones: ["default"], copies: 3 }));

test("each page of an empty cluster says what to do", async () => {
  const tab = await open(`${cluster.url}/ui`);
  const texts = [
    "The cluster is healthy",
    "Zone default",
    "No key stands out",
    "There are no keys yet",
    "There are no streams",
    "There are no Redis keys",
    "There are no quotas",
    "Open a request to see",
    "There is no good backup yet",
    "Users and roles take effect",
  ];
  for (const [at, title] of PAGES.entries()) {
    await tab.go(title);
    await tab.sees(texts[at] ?? "");
    await tab.inspect(`empty ${title}`);
  }
  await tab.page.goto(`${cluster.url}/ui/#/nothing?%=%ff`);
  await tab.sees("No such page");
});

test("a single node lacks no copies", async () => {
  const tab = await open(`${cluster.url}/ui/`);
  const copies = tab.page.getByRole("term").filter({ hasText: "Copies" }).locator("+ dd");
  assert.equal(await copies.innerText(), "1");
  await tab.go("Nodes");
  assert.equal(await copies.innerText(), "1 (3 once there are 3 nodes)");
  for (const page of ["nodes?node=a", "shards"]) {
    await tab.page.goto(`${cluster.url}/ui/#/${page}`);
    await tab.sees(page === "shards" ? /^Ring$/ : "Shards with a replica");
    assert.equal(await tab.page.getByText("lacks copies").count(), 0);
  }
  assert.equal(await tab.page.locator(".ring .troubled[d^=M]").count(), 0);
});

test("a cluster is expected to have the copies for which it has nodes", () => {
  const node = (state: NodeState, replicas = 8) => ({ state, replicas });
  const up = node("active");
  const clusters = [
    [up, node("active", 0)],
    [up, node("down")],
    [up, up, node("left", 0)],
    [up, up, node("down")],
    [up, up, up, up],
  ];
  assert.deepEqual(
    clusters.map((nodes) => expectedCopies({ replication_factor: 3, nodes })),
    [1, 2, 2, 3, 3],
  );
});

test("an unreachable node is lost, like a node that is down", () => {
  const states: NodeState[] = ["joining", "active", "suspect", "down", "unreachable", "draining"];
  assert.deepEqual(states.filter(isLost), ["down", "unreachable"]);
});

test("a chosen theme stays after a reload", async () => {
  const tab = await open(`${cluster.url}/ui/?from=proxy`);
  await tab.click("Use the dark theme");
  await tab.page.reload();
  await tab.page.locator("html[data-theme=dark]").waitFor();
});

test("the page runs no other script", async () => {
  const tab = await open(`${cluster.url}/ui/`);
  await cluster.put([["script", "window.hasRun = true"]]);
  const other = await tab.page.context().newPage();
  await other.goto(`${cluster.url}/ui/`);
  await assert.rejects(other.addScriptTag({ url: "/v1/kv/script" }));
  await assert.rejects(other.evaluate('document.body.innerHTML = "<b>"'), /TrustedHTML/);
});

test("another site can neither frame it, nor write through the browser", async () => {
  const site = createServer((_, response) => response.end("another site")).listen(0, "127.0.0.1");
  await once(site, "listening");
  const tab = await open(`${cluster.url}/ui/`);
  const other = await tab.page.context().newPage();
  await other.goto(`http://127.0.0.1:${(site.address() as AddressInfo).port}/`);
  site.close();
  const posts = {
    batch: '{"ops":[{"op":"put","key":"foreign","value":""}]}',
    "increment/foreign": undefined,
    "streams/foreign": "message",
    "cluster/nodes/a/drain": undefined,
  };
  for (const [path, body] of Object.entries(posts)) {
    const url = `${cluster.url}/v1/${path}`;
    const send = (it: { url: string; body?: string }) =>
      fetch(it.url, { method: "POST", mode: "no-cors", body: it.body }).then(() => {});
    const [answer] = await Promise.all([
      other.waitForResponse(url),
      other.evaluate(send, { url, body }),
    ]);
    assert.equal(answer.status(), 415, path);
  }
  const refused = other.waitForEvent("console", (line) => line.text().includes("frame-ancestors"));
  await other.setContent(`<iframe src="${cluster.url}/ui/"></iframe>`);
  await refused;
});

test("a proxy's login page and a node that hangs are named as such", async () => {
  const tab = await open(`${cluster.url}/ui/`);
  await tab.sees("The cluster is healthy");
  await tab.page.route("**/overview", (route) => route.fulfill({ body: "<html>" }), { times: 1 });
  await tab.sees("comes from a proxy");
  await tab.misses("comes from a proxy");
  cluster.processes.get("a")?.kill("SIGSTOP");
  await tab.sees(/does not answer. What follows is from before that/);
});
