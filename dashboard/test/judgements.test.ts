// One cluster goes through states of its backups and quotas, behind pages that stay open. Each remedy is followed as it is printed.

import assert from "node:assert/strict";
import { readdirSync, rmSync } from "node:fs";
import { test } from "node:test";
import { agreeOnBackups, agreeOnOverview, agreeOnQuotas, follow } from "./support/agreement";
import { fixture } from "./support/browser";
import { Cluster, until } from "./support/cluster";

const { cluster, open } = fixture();
const ringfort = (line: string): Promise<string> => cluster.shell(`ringfort ${line}`);

test("the dashboard and the command line judge backups and quotas alike", async (context) => {
  await cluster.start({ zones: ["default"], settings: () => ["cluster.shards=4"] });
  await cluster.put([["orders/1", "x".repeat(4964)]]);
  const overview = await open(`${cluster.url}/ui/`);
  const backups = await open(`${cluster.url}/ui/#/backups`);
  const quotas = await open(`${cluster.url}/ui/#/quotas`);
  for (const tab of [overview, backups, quotas]) tab.expect("net::ERR", 503);
  const target = `${cluster.directory}/Ada's backups`;
  const scheduled = (): string[] => readdirSync(target).filter((name) => name.endsWith(".rfb"));
  const state = async (name: string, reach: () => Promise<unknown>): Promise<void> => {
    context.diagnostic(name);
    await reach();
    await agreeOnBackups(backups, cluster);
    await agreeOnQuotas(quotas, cluster);
    await agreeOnOverview(overview, cluster);
  };

  await state("no backup and no quota", () => backups.sees("There is no good backup yet"));

  await state("finished backups by hand", async () => {
    const advice = await backups.page.locator(".command").innerText();
    await cluster.shell(`${advice} && ${advice}`);
    await backups.sees("the nodes cannot check that it still exists");
    assert.match(await follow(backups, cluster, "backup verify"), /is intact: 1 key/);
  });

  await state("a continuous backup by hand", async () => {
    const place = `${cluster.directory}/by-hand`;
    cluster.run("backup", ["backup", "create", place, "--continuous", "--endpoint", cluster.url]);
    await backups.sees(`a continuous backup to ${place}`);
    await overview.sees(/^at most \w+ ago$/);
  });

  await state("a schedule without a target", async () => {
    cluster.processes.get("backup")?.kill("SIGTERM");
    await backups.misses("started by hand");
    await backups.click("Change schedule");
    await backups.finish("Save");
    await backups.sees("No node has the setting backup.target");
  });

  await state("a scheduled backup", async () => {
    await cluster.restart("a", `backup.target=${target}`);
    await backups.sees("-auto.rfb on node a");
    await backups.misses("Problems");
    assert.match(await follow(backups, cluster, "backup verify"), /-auto is intact/);
    const empty = new Cluster();
    context.after(() => empty.stop());
    await empty.start({ zones: ["default"], settings: () => ["cluster.shards=4"] });
    assert.match(await follow(backups, empty, "backup restore"), /restored 1 key/);
    await empty.kill("a");
    await backups.inspect("backups");
  });

  await state("a quota at 510%, whose name is backup", async () => {
    await ringfort("quota set backup --prefix orders/ --limit 1000");
    await quotas.sees("510% full");
    await overview.sees('The quota "backup" uses 4.9 KiB of 1000 B');
    await backups.misses("Problems");
  });

  await state("a raised limit", async () => {
    await follow(quotas, cluster, "quota set backup --limit");
    await quotas.misses("uses 4.9 KiB");
    await cluster.put([["orders/2", "fits"]]);
  });

  await state("a cache that is full of streams", async () => {
    await ringfort("quota set pages --prefix pages/ --limit 8KiB --evict");
    const append = () => cluster.send("POST", "/v1/streams/pages%2Flog", "v".repeat(500));
    await until("a refusal", async () => (await append()).status === 507);
    await quotas.sees(/^full of streams$/);
  });

  await state("a limit that no node can hold", async () => {
    await follow(quotas, cluster, "quota set pages --limit");
    await quotas.misses("full of streams");
    await ringfort("quota set pages --limit 1TiB");
    await quotas.sees("1.0 TiB");
    await quotas.sees("exceed the capacity");
  });

  await state("a schedule that is off", async () => {
    await ringfort("quota delete pages");
    await ringfort("backup schedule --every 1s --keep 100");
    await until("three backups", async () => scheduled().length >= 3);
    await ringfort("backup schedule --every 1d");
    await until("the end of the run", async () =>
      /next: 2/.test(await ringfort("backup schedule")),
    );
    await ringfort("backup schedule --off");
    await backups.sees("Not scheduled");
  });

  for (const which of ["newest", "next"]) {
    await state(`the loss of the ${which} backup`, async () => {
      const [lost, older] = scheduled().sort().reverse();
      rmSync(`${target}/${lost}`);
      // A node checks its backup when it starts, and then every minute.
      await cluster.restart("a");
      for (const tab of [backups, overview]) {
        await tab.sees(new RegExp(`is lost: .* is missing.* is ${older?.replace(".rfb", "")}`));
      }
      const verified = await follow(backups, cluster, "backup verify");
      assert(verified.startsWith(`${older?.replace(".rfb", "")} is intact`), verified);
      await backups.inspect("lost backup");
    });
  }

  await state("a schedule that is on again", async () => {
    await follow(backups, cluster, "backup schedule --on");
    await backups.sees("The last good backup is");
    await backups.misses("Problems");
  });
});
