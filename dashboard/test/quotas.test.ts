// The page of the quotas, in a cluster whose nodes each hold only some shards.

import assert from "node:assert/strict";
import { before, test } from "node:test";
import { fixture } from "./support/browser";

const { cluster, open } = fixture();

before(() =>
  cluster.start({ zones: ["default", "default"], copies: 1, settings: () => ["cluster.shards=4"] }),
);

test("every node shows that a cache evicts, and the data outside all quotas", async () => {
  await cluster.shell("ringfort quota set pages --prefix '{pages}' --limit 16KiB --evict");
  await cluster.put([["other", "x".repeat(2 ** 20 + 20_000)]]);
  const tabs = await Promise.all(cluster.urls.map((url) => open(`${url}/ui/#/quotas`)));
  for (const tab of tabs) await tab.sees(/^active$/);
  for (let at = 0; at < 30; at++) await cluster.put([[`{pages}${at}`, "x".repeat(1000)]]);
  for (const tab of tabs) {
    await tab.sees(/^evicting$/);
    await tab.sees("Data outside all quotas: about 1.0 MiB.");
  }
});

test("long names wrap, and a phone shows usage and state without scrolling", async () => {
  const [name, prefix] = ["n".repeat(64), "p".repeat(300)];
  await cluster.put([[`${prefix}/key`, "x".repeat(1_000_000)]]);
  await cluster.shell(`ringfort quota set ${name} --prefix ${prefix}/ --limit 100`);
  const tab = await open(`${cluster.url}/ui/#/quotas`);
  await tab.sees("1,000,432% full");
  await tab.inspect("long quotas");
  const table = tab.page.getByRole("region", { name: "All quotas" });
  assert(await table.evaluate((it) => it.scrollWidth <= it.clientWidth));
  await tab.page.setViewportSize({ width: 375, height: 740 });
  const [frame, state] = await Promise.all(
    [table, table.getByText("% full")].map((it) => it.boundingBox()),
  );
  assert(frame && state && state.x + state.width <= frame.x + frame.width);
});
