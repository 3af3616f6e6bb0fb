// Two mock clusters on the loopback interface, `a` and `b`, with two endpoints each.

import { once } from "node:events";
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { type TestContext, test } from "node:test";
import { Client, type ClientOptions } from "../src/index.js";
import { refusal } from "./mock.js";

type Body = Record<string, unknown>;
type Op = { op: string; key_b64: string };

/** Runs a test for both orders in which a mirror may check a write. */
export function testSites(name: string, run: (sites: Sites) => Promise<void>): void {
  for (const first of ["session", "role"]) {
    test(`${name} (${first} first)`, { timeout: 30_000 }, async (t) => {
      const sites = new Sites(t, first === "session");
      await Promise.all(["a1", "a2", "b1", "b2"].map((node) => sites.listen(node)));
      sites.hints = { a: sites.url("b1"), b: sites.url("a1") };
      await run(sites);
    });
  }
}

class Sites {
  readonly nodes = new Map<string, Server>();
  hints: Record<string, string> = {};
  primary?: string = "a";
  /** The key of each write that was executed, and the node of each request and of each session. */
  readonly applied: string[] = [];
  readonly seen: string[] = [];
  readonly sessions: string[] = [];
  /** This node closes each connection without an answer. */
  down?: string;
  /** The only token of a cluster is its name. */
  needsTokens = false;
  /** The next batch loses this, and a switchover begins. */
  loses?: "request" | "answer";
  downAfterLoss?: string;
  /** A switchover begins within a batch, at this key. */
  fenceKey?: string;
  readonly #urls = new Map<string, string>();
  readonly #answers = new Map<string, Body>();
  readonly #watches: ServerResponse[] = [];
  #refusalsLeft = 0;

  constructor(
    private readonly t: TestContext,
    private readonly checksSessionFirst: boolean,
  ) {}

  async listen(node: string): Promise<void> {
    const server = createServer((request, response) => void this.#serve(node, request, response));
    await once(server.listen(0, "127.0.0.1"), "listening");
    this.nodes.set(node, server);
    this.#urls.set(node, `http://127.0.0.1:${(server.address() as AddressInfo).port}`);
    this.t.after(() => server.close().closeAllConnections());
  }

  url(nodes: string): string {
    return String(nodes.split(" ").map((node) => this.#urls.get(node)));
  }

  /** It begins with its first endpoint. */
  client(nodes = "a1 b1 a2 b2", options: ClientOptions = {}): Client {
    const random = this.t.mock.method(Math, "random", () => 0);
    const client = new Client(this.url(nodes), { timeoutMs: 20_000, ...options });
    random.mock.restore();
    this.t.after(() => client.close());
    return client;
  }

  /** Both clusters refuse this many times. Then `b` is the primary. */
  switchOver(refusals = 8): void {
    [this.primary, this.#refusalsLeft] = [undefined, refusals];
    const end = line({ type: "end", code: "not_primary", token: "a" });
    for (const watch of this.#watches.splice(0)) watch.end(end);
  }

  #refuse(cluster: string): Body {
    if (--this.#refusalsLeft === 0) this.primary = "b";
    return { ...refusal("not_primary", 409), primary: this.hints[cluster] };
  }

  async #serve(node: string, request: IncomingMessage, response: ServerResponse): Promise<void> {
    const body = this.#answer(node, request, await text(request).catch(() => ""));
    if (!body) return void response.destroy();
    response.writeHead(Number(body.status ?? 200)).write(line(body));
    if (!body.type) return void response.end();
    response.write(line({ type: "current", token: node[0] }));
    this.#watches.push(response);
  }

  /** The state of a watch is one key, whose value is the name of the cluster, and so is a message. */
  #answer(node: string, request: IncomingMessage, body: string): Body | undefined {
    const { pathname, searchParams } = new URL(request.url ?? "", "http://node");
    const cluster = node.charAt(0);
    const value_b64 = btoa(cluster);
    this.seen.push(node);
    if (node === this.down) return undefined;
    if (this.needsTokens && request.headers.authorization !== `Bearer ${cluster}`) {
      return refusal("unauthenticated", 401);
    }
    if (pathname === "/v1/sessions") return { session: cluster + this.sessions.push(node) };
    if (pathname === "/v1/cluster/nodes") {
      return { nodes: [{ id: "n", state: "active", evicts: false }] };
    }
    if (pathname === "/v1/batch") return this.#batch(cluster, request, JSON.parse(body || "{}"));
    if (this.primary !== cluster) return this.#refuse(cluster);
    if (pathname.endsWith("/ack")) return { results: [{ status: 200 }] };
    if (pathname.endsWith("/claim")) {
      return { items: [{ id: 1, value_b64, receipt: "r", deliveries: 1 }] };
    }
    const from = searchParams.get("from");
    if (from !== "state" && from !== cluster) return refusal("history_gone", 410);
    return { type: "put", key_b64: btoa("k"), value_b64, version: 1, token: "state" };
  }

  #batch(cluster: string, request: IncomingMessage, batch: { ops?: Op[]; atomic?: boolean }) {
    const { loses } = this;
    const ops = loses === "request" ? [] : (batch.ops ?? []);
    const results = ops.map((op, at) => this.#execute(cluster, request, op, at));
    if (!loses) return batch.atomic && results[0]?.code ? results[0] : { results };
    [this.loses, this.down] = [undefined, this.downAfterLoss];
    this.switchOver(7);
    return undefined;
  }

  #execute(cluster: string, { headers }: IncomingMessage, op: Op, at: number): Body {
    const key = atob(op.key_b64);
    if (key === this.fenceKey && this.primary === "a") this.switchOver();
    const isPrimary = this.primary === cluster;
    if (op.op === "get") return isPrimary ? refusal("key_not_found", 404) : this.#refuse(cluster);
    const [session, number] = String(headers["ringfort-session"] ?? "").split(",");
    if (session && session[0] !== cluster) {
      const isExpired = isPrimary || this.checksSessionFirst;
      return isExpired ? refusal("session_expired", 409) : this.#refuse(cluster);
    }
    const identity = String([headers["idempotency-key"], session, number, at]);
    const remembered = this.#answers.get(identity);
    if (remembered && (session || isPrimary)) return { ...remembered, replayed: true };
    if (!isPrimary) return this.#refuse(cluster);
    const answer = { status: 200, version: this.applied.push(key), deleted: true };
    this.#answers.set(identity, answer);
    return answer;
  }
}

function line(body: Body): string {
  return `${JSON.stringify(body)}\n`;
}
