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
  const output = [];
  const flush = () => globalThis.write(output.splice(0).join("\\n"));
  const write = (line) => output.push(line) === 1 && queueMicrotask(flush);
  globalThis.run = (lines) => lines.forEach((line) => interpret(line, write));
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
  // A call into the page is slow, so it takes all lines that have arrived meanwhile.
  const input: string[] = [];
  let sent = Promise.resolve();
  const send = () =>
    page.evaluate((lines) => Reflect.get(globalThis, "run")(lines), input.splice(0));
  for await (const line of createInterface({ input: process.stdin })) {
    if (input.push(line) === 1) sent = sent.then(send);
  }
  await sent;
} finally {
  await browser.close();
  server.close();
}
