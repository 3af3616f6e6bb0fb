// On three nodes with 4,096 shards and 1,000,000 keys: how soon each page appears, and what it costs the node that serves it.

import { readdirSync, readFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { Cluster } from "./support/cluster";
import { launch } from "./support/launch";

const SECONDS = Number(process.env.SECONDS_EACH ?? 60);
/** Each page, and the last thing that appears on it. */
const PAGES = {
  overview: "main:has(.verdict) .chart canvas",
  nodes: "article",
  shards: "table",
  keys: "[role=treeitem] .key",
  "keys?prefix=users%2F": "[role=treeitem] .key",
  streams: ".facts",
  requests: "summary",
  backups: ".card",
  access: "table",
};

const cluster = new Cluster();

/** The share of a core that the first node uses, in percent. */
async function usage(): Promise<number> {
  const tasks = `/proc/${cluster.processes.get("a")?.pid}/task`;
  const ran = (task: string): number =>
    parseInt(readFileSync(`${tasks}/${task}/schedstat`, "utf8"), 10);
  const nanos = (): number => readdirSync(tasks).reduce((sum, task) => sum + ran(task), 0);
  const before = nanos();
  await setTimeout(SECONDS * 1000);
  return (nanos() - before) / SECONDS / 1e7;
}

const browser = await launch();
try {
  await cluster.start({ zones: ["a", "b", "c"], settings: () => ["cluster.shards=4096"] });
  for (let first = 0; first < 1_000_000; first += 1000) {
    const folder = first % 2000 === 0 ? "users" : `orders/${first / 1000}`;
    await cluster.put(
      Array.from({ length: 1000 }, (_, at) => [`${folder}/${first + at}`, "x".repeat(100)]),
    );
  }
  for (let at = 0; at < 30; at++) await cluster.call("POST", `/v1/streams/jobs-${at}`, "hello");
  await usage();
  console.log(`no dashboard: ${(await usage()).toFixed(2)}% of a core`);
  for (const [name, last] of Object.entries(PAGES)) {
    const times: number[] = [];
    const page = await browser.newPage();
    for (let round = 0; round < 5; round++) {
      await page.goto("about:blank");
      await page.goto(`${cluster.url}/ui/#/${name}`, { waitUntil: "commit" });
      const appeared = (it: string) => document.querySelector(it) && performance.now();
      times.push(Number(await (await page.waitForFunction(appeared, last)).jsonValue()));
    }
    const [, , median, , most] = times.toSorted((a, b) => a - b).map(Math.round);
    console.log(
      `${name}: ${median} ms, at most ${most} ms; ${(await usage()).toFixed(2)}% of a core`,
    );
    await page.close();
  }
  console.log(`no dashboard: ${(await usage()).toFixed(2)}% of a core`);
} finally {
  await browser.close();
  await cluster.stop();
}
