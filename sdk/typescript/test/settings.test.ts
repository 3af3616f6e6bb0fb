import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { inspect } from "node:util";
import { Bytes, Client } from "../src/index.js";
import { readPem, readSecret } from "../src/runtime.js";
import { readSettings } from "../src/settings.js";
import { mock, type Seen, succeed } from "./mock.js";

test("a URL names endpoints, a user and a timeout", () => {
  for (const [url, endpoints] of Object.entries({
    "a,b:1": ["http://a:7400", "http://b:1"],
    "[::1]?ca=x": ["https://[::1]:7400"],
    "https://a:443,https://b/kv/": ["https://a:443/kv", "https://b:7400/kv"],
  })) {
    assert.deepEqual(readSettings(url).endpoints, endpoints);
  }
  const { user, password, timeoutMs } = readSettings("http://a%40b:p%2F:w+@h?timeout=1.1s");
  assert.deepEqual([user, password, timeoutMs], ["a@b", "p/:w+", 1100]);
});

test("with credentials, hosts without a scheme mean TLS unless all are loopback", (t) => {
  const schemeOf = (url?: string, hasToken?: boolean) =>
    readSettings(url, hasToken).endpoints[0]?.split(":")[0];
  for (const [scheme, list] of Object.entries({
    https: "db 10.0.0.1 localhost,db 127.0.0.1.example.org localhost.example.org [::2] 0.0.0.0",
    http: "localhost LOCALHOST:1 127.0.0.1,127.9.8.7 [::1] [0:0:0:0:0:0:0:1]",
  })) {
    for (const hosts of list.split(" ")) {
      const schemes = [`ada:secret@${hosts}`, `${hosts}?token_file=x`].map((it) => schemeOf(it));
      assert.deepEqual([...schemes, schemeOf(hosts, true)], [scheme, scheme, scheme], hosts);
      assert.deepEqual([schemeOf(hosts), schemeOf(`http://ada:secret@${hosts}`)], ["http", "http"]);
    }
  }
  const { env } = process;
  t.after(() => Object.assign(process, { env }));
  process.env = { RINGFORT_ENDPOINT: "db", RINGFORT_TOKEN_FILE: "x" };
  assert.equal(schemeOf(), "https");
});

test("TLS with a server of plain HTTP fails at once, and says what to write", async (t) => {
  const server = createServer().listen(0, "127.0.0.1");
  t.after(() => server.close());
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  using client = new Client(`https://ada:secret@127.0.0.1:${port}`);
  await assert.rejects(client.get("k"), { code: "tls", message: /write http:.*unencrypted/ });
});

test("a wrong URL is refused, and its password is not shown", () => {
  const urls = `ftp://h http://a,https://b h:0 h:70000 a,,b http://h?ca=x h?cert=x h?timeout=61s
    h?timeout=5 h?timeout=1s&timeout=1s h?password=secret ada@h ada:secret@h?token_file=x
    ada:a?secret=1@h ada:1/secret@h ada:secret#@h ada:secret%@h ada:secret h?token_file=secret`;
  for (const url of ["", ...urls.split(/\s+/)]) {
    assert.throws(
      () => new Client(url),
      (error) => /invalid_argument/.test(inspect(error)) && !/secret/.test(inspect(error)),
      url,
    );
  }
  const shown = inspect(new Client("ada:secret@h"), { depth: null, showHidden: true });
  assert.equal(shown, "Client {}");
});

test("a secret is one line of UTF-8 or UTF-16", (t) => {
  const directory = mkdtempSync(join(tmpdir(), "ringfort-"));
  t.after(() => rmSync(directory, { recursive: true }));
  const read = (content: string | Uint8Array) => {
    writeFileSync(join(directory, "file"), content);
    return readSecret("password_file", join(directory, "file"));
  };
  const text = "\ufeff pä ss \r\n";
  for (const content of [
    text,
    Buffer.from(text, "utf16le"),
    Buffer.from(text, "utf16le").swap16(),
  ]) {
    assert.equal(read(content), " pä ss ");
  }
  for (const content of ["", "a\nb", "x".repeat(65_537)]) {
    assert.throws(() => read(content), { code: "invalid_argument" });
  }
  const refusal = { code: "invalid_argument", message: /save it as UTF-8/ };
  for (const content of ["a\0b\0", "\0a\0b", "\xff", "\xff\xfea", "\xff\xfe\0\xd8a\0"]) {
    assert.throws(() => read(Buffer.from(content, "latin1")), refusal);
    assert.throws(() => readPem("ca", join(directory, "file")), refusal);
  }
});

test("an answer with malformed text is refused, but a proxy's page counts by its status", async () => {
  const body = Buffer.from('{"nodes":[],"type":"current","token":"\xff"}\n', "latin1");
  const { client, seen } = mock(
    (_, count) => new Response(body, { status: count > 1 ? 200 : 502 }),
  );
  await assert.rejects(client.ping(), { code: "invalid_response", message: /UTF-8/ });
  assert.equal(seen.length, 2);
  await assert.rejects(client.watch({ key: "k" }), { code: "invalid_response", message: /UTF-8/ });
});

test("text is never changed silently", async () => {
  assert.equal(new Bytes([239, 187, 191, 97]).text(), "\ufeffa");
  assert.throws(() => new Bytes([255]).text(), TypeError);
  const { client, seen } = mock(succeed);
  await assert.rejects(client.put("k", "\ud800"), {
    code: "invalid_argument",
    outcome: "not_applied",
  });
  await assert.rejects(client.stream("..").read(), /cannot address/);
  await assert.rejects(client.stream("s").deleteGroup("."), /cannot address/);
  assert.equal(seen.length, 0);
});

test("a name that a proxy would normalise stays out of the path", async () => {
  const answer = (request: Seen) =>
    request.ops
      ? succeed(request)
      : new Response('{"type":"current","token":"t","deleted":true}\n');
  for (const name of ["tmp/../other", "a/./b", "a//b", "/a", "a/"]) {
    const { client, seen } = mock(answer, {}, "http://a/rf");
    const refused = { code: "invalid_argument", outcome: "not_applied" };
    await assert.rejects(client.stream(name).delete(), refused);
    await assert.rejects(client.stream("s").deleteGroup(name), refused);
    await client.get(name, { stale: true });
    await client.stream("a/.../b.").delete();
    assert.deepEqual(
      seen.map(({ url }) => url.pathname),
      ["/rf/v1/batch", "/rf/v1/streams/a%2F...%2Fb."],
    );
    const direct = mock(answer);
    (await direct.client.subscribe({ channel: name })).close();
    assert.equal(direct.seen[0]?.url.searchParams.get("prefix"), name);
    assert.ok(await direct.client.stream(name).delete());
  }
});
