// Compares what the open pages say about backups and quotas with what the command line says.

import assert from "node:assert/strict";
import type { Locator } from "playwright-core";
import type { Finding } from "../../src/api/documents";
import type { Tab } from "./browser";
import { type Cluster, until } from "./cluster";

/** Leaves out the order, the punctuation, and the ages, which grow between two reads. */
function plain(lines: string[]): string[] {
  const words = (line: string): string =>
    line
      .toLowerCase()
      .replace(/\b\d+(ms|s|m) (old|ago)/g, "some time")
      .replace(/`|\.(?=\s|$)/g, "")
      .replace(/\s+/g, " ")
      .trim();
  return lines.map(words).filter(Boolean).sort();
}

async function texts(all: Locator, parts: string, separator: string): Promise<string[]> {
  const each = (await all.all()).map((one) => one.locator(parts).allTextContents());
  return (await Promise.all(each)).map((found) => found.join(separator));
}

function findings({ page }: Tab): Promise<string[]> {
  return texts(page.locator(".findings li"), "strong, p:not(.dim)", " ");
}

async function agree(page: () => Promise<string[]>, lines: () => Promise<string[]>): Promise<void> {
  await until("the same words", async () => {
    assert.deepEqual(plain(await page()), plain(await lines()));
    return true;
  });
}

export function agreeOnBackups(tab: Tab, cluster: Cluster): Promise<void> {
  const shown = async (): Promise<string[]> => {
    const [summary, schedule] = await tab.page.locator(".card > strong").allTextContents();
    return [
      `backups: ${schedule?.slice(0, -1)}; ${summary}`,
      ...(await texts(tab.page.locator(".lines > div"), "dt, dd", ": ")),
      ...(await findings(tab)).map((finding) => `warning: ${finding}`),
    ];
  };
  return agree(shown, async () => (await cluster.shell("ringfort backup schedule")).split("\n"));
}

export function agreeOnQuotas({ page }: Tab, cluster: Cluster): Promise<void> {
  const shown = async (): Promise<string[]> => [
    ...(await texts(page.locator("tbody tr"), "td", "\t")).map((row) => {
      const [name, used, state, limit, whenFull, keys, prefix] = row.split("\t");
      return [name, prefix, keys, used, limit, whenFull, state].join(" ");
    }),
    ...(await page.locator(".card > p.dim").allTextContents()),
    ...(await page.locator(".notice.warn").allTextContents()).map((text) => `warning: ${text}`),
  ];
  const listed = async (): Promise<string[]> =>
    (await cluster.shell("ringfort quota list")).split("\n").filter((it) => !it.startsWith("NAME"));
  return agree(shown, listed);
}

/** The findings about backups and quotas, and the age of the last backup. */
export function agreeOnOverview(tab: Tab, cluster: Cluster): Promise<void> {
  const tile = tab.page.getByRole("term").filter({ hasText: "Last backup" }).locator("+ dd");
  const shown = async (): Promise<string[]> => [
    await tile.innerText(),
    ...(await findings(tab)).filter((finding) => /backup|quota/i.test(finding)),
  ];
  const said = async (): Promise<string[]> => {
    const doctor = JSON.parse(await cluster.shell("ringfort doctor -o json || true"));
    const [line = ""] = (await cluster.shell("ringfort backup schedule")).split("\n");
    const own = (doctor.findings as Finding[]).filter(({ subject }) => subject !== "cluster");
    return [
      /(at most )?\w+ old|lost/.exec(line)?.[0] ?? "none",
      ...own.map(({ summary, remedy }) => `${summary} ${remedy}`),
    ];
  };
  return agree(shown, said);
}

/** Runs a command exactly as the page prints it. */
export async function follow(tab: Tab, cluster: Cluster, start: string): Promise<string> {
  return cluster.shell(await tab.page.locator("code", { hasText: start }).first().innerText());
}
