// Runs the interpreter in the headless Chromium whose path is the argument.

import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import process from "node:process";
import { createInterface } from "node:readline";
import { chromium } from "playwright-core";

const PAGE = `<!doctype html>
<script type="importmap">{"imports":{"ringfort":"/dist/index.js"}}</script>
<script type="module">
  import { interpret } from "/driver/interpreter.js";
  globalThis.run = (line) => void interpret(line, globalThis.write);
</script>`;

const origin = new URL(process.env.CONFORMANCE_ORIGIN ?? "");
const server = createServer(async ({ url = "" }, response) => {
  if (url === "/") return response.setHeader("content-type", "text/html").end(PAGE);
  if (!/^\/(dist|driver)\/[\w/-]+\.js$/.test(url)) return response.writeHead(404).end();
  const script = await readFile(new URL(`..${url}`, import.meta.url));
  return response.setHeader("content-type", "text/javascript").end(script);
});
await once(server.listen(Number(origin.port), origin.hostname), "listening");

const browser = await chromium.launch({
  executablePath: process.argv[2],
  args: ["--disable-quic"],
});
try {
  const page = await browser.newPage();
  page.on("pageerror", (error) => {
    console.error(error);
    process.exitCode = 1;
  });
  await page.exposeFunction("write", (line: string) => process.stdout.write(`${line}\n`));
  await page.goto(origin.href);
  const sent = [];
  for await (const line of createInterface({ input: process.stdin })) {
    sent.push(page.evaluate((text) => Reflect.get(globalThis, "run")(text), line));
  }
  await Promise.all(sent);
} finally {
  await browser.close();
  server.close();
}
