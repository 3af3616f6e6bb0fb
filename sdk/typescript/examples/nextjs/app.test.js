// Tests the built application, so run `npm run build` first.

const { spawn } = require("node:child_process");
const { once } = require("node:events");
const { createServer } = require("node:net");
const { RingfortError } = require("ringfort");
const { startServer } = require("ringfort/testing");

jest.setTimeout(60_000);

/** @type {import("ringfort/testing").TestServer} */
let server;
beforeEach(async () => {
  server = await startServer();
});
afterEach(() => server.stop());

test("the page shows the latest value", async () => {
  await withApplication(async (url) => {
    for (const banner of ["Sale", "Sold out"]) {
      await server.client().put("banner", banner);
      expect(await (await fetch(url)).text()).toContain(`<h1>${banner}</h1>`);
    }
  });
});

test("each visit counts, also after a restart", async () => {
  for (const visits of [1, 2]) {
    await withApplication(async (url) => {
      expect(await (await fetch(`${url}/visits`, { method: "POST" })).json()).toEqual({ visits });
      expect(await (await fetch(`${url}/visits`)).json()).toEqual({ visits });
    });
  }
});

test("each test has an empty store", async () => {
  const client = server.client();
  expect(await client.count()).toBe(0);
  await expect(client.expire("visits", 1000)).rejects.toBeInstanceOf(RingfortError);
});

/** @param {(url: string) => Promise<void>} use */
async function withApplication(use) {
  const probe = createServer().listen(0, "127.0.0.1");
  await once(probe, "listening");
  const { port } = probe.address();
  await once(probe.close(), "close");

  const command = [require.resolve("next/dist/bin/next"), "start", "-H", "127.0.0.1", "-p", port];
  const env = { ...process.env, NODE_ENV: "production", RINGFORT_URL: server.url };
  const next = spawn(process.execPath, command, { env, stdio: ["ignore", "pipe", "inherit"] });
  const ended = once(next, "exit");
  try {
    await new Promise((resolve, reject) => {
      next.stdout.on("data", (text) => text.includes("Ready") && resolve());
      next.on("exit", () => reject(new Error("Next.js has not started")));
    });
    await use(`http://127.0.0.1:${port}`);
  } finally {
    next.kill();
    await ended;
  }
}
