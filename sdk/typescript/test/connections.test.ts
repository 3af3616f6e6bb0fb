import assert from "node:assert/strict";
import dns from "node:dns";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo, Socket } from "node:net";
import { type TestContext, test } from "node:test";
import { Client, type Fetch } from "../src/index.js";
import { Repeats } from "../src/repeats.js";
import { mock, OK, results } from "./mock.js";

/** A server that answers each get. After `forget`, the connections that it has stay silent. */
async function serve(t: TestContext) {
  const [known, forgotten] = [new Set<Socket>(), new Set<Socket>()];
  const server = createServer(({ socket }, response) => {
    known.add(socket);
    if (!forgotten.has(socket)) response.end(JSON.stringify({ results: [OK] }));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());
  const forget = () => [...known].map((socket) => forgotten.add(socket)).length;
  return { port: (server.address() as AddressInfo).port, forget };
}

for (const library of ["fetch", "node:http"]) {
  const connect = (t: TestContext, url: string) => {
    // The client chooses node:http in this runtime.
    if (library === "node:http") Reflect.set(globalThis, "Bun", {});
    const client = new Client(url);
    Reflect.deleteProperty(globalThis, "Bun");
    t.after(() => client.close());
    return client;
  };

  test(`after a silent connection of ${library}, the retry takes a new one`, async (t) => {
    const { port, forget } = await serve(t);
    const client = connect(t, `127.0.0.1:${port}`);
    await Promise.all(
      Array.from({ length: 8 }, () => client.txn({ ops: [{ op: "get", key: "k" }] })),
    );
    assert.ok(forget() >= 4);
    assert.ok(await client.get("k"));
  });

  test(`${library} tries every address of a name`, async (t) => {
    const { port } = await serve(t);
    const addresses = ["127.0.0.2", "127.0.0.1"].map((address) => ({ address, family: 4 }));
    type Done = (error: null, found: typeof addresses) => void;
    t.mock.method(dns, "lookup", (_: string, __: object, done: Done) =>
      setImmediate(done, null, addresses),
    );
    assert.ok(await connect(t, `localhost:${port}`).get("k"));
  });
}

test("no request may be cached", async () => {
  const modes: unknown[] = [];
  const fetch: Fetch = async (url, { cache }) => {
    modes.push(cache);
    return url.endsWith("/v1/sessions") ? Response.json({ session: "s" }) : results(OK);
  };
  const client = new Client("a", { fetch });
  await client.get("k");
  await client.put("k", "");
  assert.deepEqual(modes, ["no-store", "no-store", "no-store"]);
});

test("the interruption of a prerendering reaches Next.js at once", async () => {
  const digest = "DYNAMIC_SERVER_USAGE";
  const { client, seen } = mock(() => Promise.reject(Object.assign(new Error(), { digest })));
  await assert.rejects(client.put("k", ""), { digest, outcome: "not_applied" });
  assert.equal(seen.length, 1);
});

test("an answer without end is given up", async () => {
  const chunk = new Uint8Array(8 << 20);
  for (const [status, stale] of [
    [200, false],
    [200, true],
    [400, false],
  ] as const) {
    const endless = () => new ReadableStream({ pull: (it) => it.enqueue(chunk) });
    const { client } = mock(() => new Response(endless(), { status }));
    await assert.rejects(client.get("k", { stale }), { code: "invalid_response" });
  }
});

function change(name: string) {
  return { key: Buffer.from(name), version: 1 } as never;
}

test("a watch that stays behind keeps only the versions from before it has reconnected", (t) => {
  let time = 0;
  t.mock.method(performance, "now", () => time);
  t.mock.method(Date, "now", () => time);
  const repeats = new Repeats();
  const pass = (behindMs: number) => {
    for (let turn = 0; turn < 3; turn++) {
      time += 11_000;
      repeats.noteProgress(behindMs);
      repeats.noteNewToken();
    }
  };
  repeats.admit(change("before"));
  repeats.noteResume();
  repeats.admit(change("after"));
  pass(3000);
  assert.deepEqual(
    [repeats.admit(change("before")), repeats.admit(change("after"))],
    [false, true],
  );
  pass(0);
  assert.equal(repeats.admit(change("before")), true);
});

test("a watch forgets the oldest versions if its token does not change", () => {
  for (const reconnects of [false, true]) {
    const repeats = new Repeats(1000);
    for (let number = 0; number < 100; number++) {
      repeats.admit(change(`${number}`));
      if (reconnects) repeats.noteResume();
    }
    assert.deepEqual([repeats.admit(change("95")), repeats.admit(change("0"))], [false, true]);
  }
});
