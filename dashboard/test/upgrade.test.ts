// A rolling upgrade behind a load balancer: a new node has served the page, and a node of version 0.4.0 answers its requests.

import { before, test } from "node:test";
import { fixture, PAGES, type Tab } from "./support/browser";

/** The members that version 0.4.0 does not send, by the path of the request. */
const LACKING: [RegExp, string[]][] = [
  [/\/v1\/cluster\/overview/, ["backups", "subject", "shards_of_unknown_size"]],
  [/\/v1\/quotas/, ["shown", "evicting", "outside", "outside_bytes"]],
  [/\/groups\/workers\/backlog/, ["generation"]],
];

const { cluster, open } = fixture();

before(async () => {
  await cluster.start({ zones: ["default"] });
  await cluster.shell("ringfort quota set shop --prefix shop/ --limit 1MiB");
  await cluster.call("PUT", "/v1/streams/jobs/groups/workers", {});
  await cluster.shell("ringfort stream add jobs resize");
});

async function openOlder(hash: string): Promise<Tab> {
  const tab = await open(`${cluster.url}/ui/#/keys`);
  for (const [path, names] of LACKING) {
    await tab.page.route(path, async (route) => {
      const text = await (await fetch(route.request().url())).text();
      const json = JSON.parse(text, (name, value) => (names.includes(name) ? undefined : value));
      await route.fulfill({ json });
    });
  }
  await tab.page.goto(`${cluster.url}/ui/#/${hash}`);
  return tab;
}

test("every page shows an older node's answer, or says that it cannot", async () => {
  const tab = await openOlder("overview");
  await tab.sees("The cluster is healthy");
  await tab.sees(/^unknown$/);
  await tab.sees(/^at least \d+$/);
  for (const title of PAGES) {
    await tab.go(title);
    if (["Backups", "Quotas"].includes(title)) await tab.sees("A node of an older version");
  }
});

test("a page recovers when a new node answers", async () => {
  const tab = await openOlder("backups");
  await tab.sees("A node of an older version");
  await tab.page.unrouteAll({ behavior: "wait" });
  await tab.sees("There is no good backup yet");
  await tab.misses("A node of an older version");
});

test("an older node's list of jobs shows their values", async () => {
  const tab = await openOlder("streams?name=jobs");
  await tab.sees("resize");
});
