import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { type Browser, chromium } from "playwright-core";

export function launch(): Promise<Browser> {
  const candidates = (process.env.PATH ?? "").split(":").map((path) => `${path}/chromium`);
  const executablePath = process.env.CHROMIUM ?? candidates.find((path) => existsSync(path));
  assert(executablePath, "chromium is not on the PATH, and CHROMIUM is not set");
  return chromium.launch({ executablePath });
}
