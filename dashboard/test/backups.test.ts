// Scheduled backups to S3, and the dialog of the schedule. Each test continues from the one before.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { agreeOnBackups, follow } from "./support/agreement";
import { fixture } from "./support/browser";
import { Bucket } from "./support/bucket";
import { until } from "./support/cluster";

const { cluster, open } = fixture();
const bucket = new Bucket();

before(async () => {
  bucket.isRefusing = true;
  Object.assign(cluster.env, {
    AWS_ENDPOINT_URL: await bucket.start(),
    AWS_ACCESS_KEY_ID: "secret-id",
    AWS_SECRET_ACCESS_KEY: "secret-key",
    AWS_TIMEOUT: "10m",
  });
  const settings = () => ["cluster.shards=4", "backup.target=s3://acme/ringfort"];
  await cluster.start({ zones: ["default"], settings });
});
after(() => bucket.stop());

test("a target that fails is named until it works, and the backup is shown without credentials", async () => {
  const tab = await open(`${cluster.url}/ui/#/backups`);
  await tab.sees(/The scheduled backup failed, .* s3:\/\/acme\/ringfort\/.* cannot be written/);
  await agreeOnBackups(tab, cluster);
  bucket.isRefusing = false;
  await tab.sees(/^s3:\/\/acme\/ringfort\/\S+-auto\.rfb$/);
  await tab.misses("Problems");
  assert.match(await follow(tab, cluster, "backup verify"), /is intact/);
  assert.doesNotMatch(await tab.page.locator("body").innerText(), /secret/);
});

test("a target that hangs is named after a minute, and until it answers", async () => {
  const tab = await open(`${cluster.url}/ui/#/backups`);
  const gate = Promise.withResolvers<void>();
  bucket.gate = gate.promise;
  await cluster.shell("ringfort backup schedule --every 1s --keep 1000");
  await tab.sees(/^on a since/);
  await cluster.shell("ringfort backup schedule --every 1d --keep 7");
  const warning = tab.page.getByText(/on node a makes no progress: .* waited 1m for .*s3:\/\/acme/);
  await until("the warning", () => warning.isVisible(), 120_000);
  await agreeOnBackups(tab, cluster);
  gate.resolve();
  await tab.sees("and has succeeded");
  await tab.misses("makes no progress");
});

test("the dialog explains wrong numbers, and saves after a conflict", async () => {
  const tab = await open(`${cluster.url}/ui/#/backups`);
  tab.expect(400);
  await tab.click("Change schedule");
  await tab.sees("Recent backups stay too");
  for (const [keep, message] of [
    ["1.5", "is a whole number"],
    ["0", "1 to 10,000 backups are kept"],
    ["-1", "is a whole number"],
  ] as const) {
    await tab.fill({ "Backups to keep": keep });
    await tab.click("Save");
    await tab.sees(message);
  }
  await tab.fill({ "Start (UTC)": "03:30", "Backups to keep": "3" });
  await cluster.shell("ringfort backup schedule --every 12h");
  await tab.click("Save");
  await tab.sees("The schedule was changed meanwhile (Every: 12h), so nothing was written");
  assert.equal(await tab.dialog.getByLabel("Every").inputValue(), "12h");
  assert.equal(await tab.dialog.getByLabel("Backups to keep").inputValue(), "3");
  assert.doesNotMatch(await tab.dialog.innerText(), /1d/);
  await tab.finish("Save");
  await tab.sees("Every 12h from 03:30 UTC, keeping 3");
});
