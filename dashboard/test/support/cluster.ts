// Real processes on loopback: nodes, a router, and nginx.

import { type ChildProcess, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { tmpdir } from "node:os";
import { resolve } from "node:path";
import { setTimeout } from "node:timers/promises";

export const PASSWORD = "pä:ss wörd";
const BINARY = process.env.RINGFORT_TEST_BINARY ?? "ringfort";

export async function until(
  what: string,
  holds: () => Promise<unknown>,
  ms = 60_000,
): Promise<void> {
  const end = Date.now() + ms;
  let cause: unknown;
  while (Date.now() < end) {
    try {
      if (await holds()) return;
    } catch (error) {
      cause = error;
    }
    await setTimeout(50);
  }
  throw new Error(`waited in vain: ${what}`, { cause });
}

async function freePorts(count: number): Promise<number[]> {
  const servers = Array.from({ length: count }, () => createServer().listen(0, "127.0.0.1"));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const ports = servers.map((server) => (server.address() as AddressInfo).port);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return ports;
}

interface Options {
  /** The zone of each node. They are named a, b, c and so on. */
  zones: string[];
  /** The replication factor. By default, it is at most the number of nodes. */
  copies?: number;
  hasAuth?: boolean;
  settings?(node: number): string[];
}

export class Cluster {
  readonly directory = mkdtempSync(`${tmpdir()}/ringfort-dashboard-`);
  readonly urls: string[] = [];
  readonly processes = new Map<string, ChildProcess>();
  /** The environment of the nodes, and of `shell`. */
  readonly env: Record<string, string | undefined> = { PATH: process.env.PATH };
  readonly #commands = new Map<string, string[]>();
  #headers: Record<string, string> = { "Content-Type": "application/json" };

  get url(): string {
    return this.urls[0] ?? "";
  }

  async start({ zones, copies, hasAuth, settings }: Options): Promise<void> {
    process.once("exit", () => {
      for (const child of this.processes.values()) child.kill("SIGKILL");
    });
    const ports = await freePorts(zones.length * 2);
    const peers = ports.slice(zones.length).map((port) => `127.0.0.1:${port}`);
    writeFileSync(`${this.directory}/password`, PASSWORD, { mode: 0o600 });
    if (hasAuth) {
      this.#headers.Authorization = `Basic ${Buffer.from(`root:${PASSWORD}`).toString("base64")}`;
    }
    for (const [node, zone] of zones.entries()) {
      const id = String.fromCharCode(97 + node);
      const all = [
        `node.id=${id}`,
        `node.zone=${zone}`,
        `node.data_dir=${this.directory}/${id}`,
        `listen.client=127.0.0.1:${ports[node]}`,
        `listen.peer=${peers[node]}`,
        `cluster.seeds=${peers.join(",")}`,
        `cluster.bootstrap_expect=${zones.length}`,
        `cluster.replication_factor=${copies ?? Math.min(3, zones.length)}`,

        ...(hasAuth ? [`security.root_password_file=${this.directory}/password`] : []),
        ...(settings?.(node) ?? []),
      ];
      this.run(id, ["server", ...all.flatMap((setting) => ["--set", setting])]);
      this.urls.push(`http://127.0.0.1:${ports[node]}`);
    }
    for (const url of this.urls) await this.#ready(url);
    await until("a healthy cluster", async () => {
      const { state, cluster } = await this.call("GET", "/v1/cluster/overview");
      return state === "healthy" && cluster.upgrade.feature_level >= 7;
    });
  }

  /** Starts a process; without arguments, as before. */
  run(name: string, command = this.#commands.get(name) ?? [], program = BINARY): void {
    const log = openSync(`${this.directory}/${name}.log`, "a");
    const { env } = this;
    this.#commands.set(name, command);
    this.processes.set(name, spawn(program, command, { env, stdio: ["ignore", log, log] }));
  }

  async kill(name: string): Promise<void> {
    const child = this.processes.get(name);
    if (child?.kill("SIGKILL")) await once(child, "exit");
  }

  /** Starts a node again, with further settings. */
  async restart(name: string, ...settings: string[]): Promise<void> {
    await this.kill(name);
    const more = settings.flatMap((setting) => ["--set", setting]);
    this.run(name, [...(this.#commands.get(name) ?? []), ...more]);
    for (const url of this.urls) await this.#ready(url);
  }

  /** Runs a line as an operator would paste it, and returns all that it prints. */
  shell(line: string): Promise<string> {
    const program = BINARY.includes("/") ? resolve(BINARY) : BINARY;
    const script = `ringfort() { command "$0" "$@"; }; exec 2>&1; ${line}`;
    const options = { cwd: this.directory, env: { ...this.env, RINGFORT_ENDPOINT: this.url } };
    return new Promise((done, fail) => {
      execFile("bash", ["-c", script, program], options, (error, text) =>
        error ? fail(new Error(`${line}: ${text}`)) : done(text),
      );
    });
  }

  async stop(): Promise<void> {
    for (const name of this.processes.keys()) await this.kill(name);
    rmSync(this.directory, { recursive: true });
  }

  async #ready(url: string): Promise<string> {
    try {
      await until(`${url} is ready`, async () => (await fetch(`${url}/readyz`)).ok);
    } catch (error) {
      for (const name of this.processes.keys()) {
        console.error(readFileSync(`${this.directory}/${name}.log`, "utf8"));
      }
      throw error;
    }
    return url;
  }

  async router(): Promise<string> {
    const [port] = await freePorts(1);
    const settings = [`listen.client=127.0.0.1:${port}`, `router.nodes=${this.urls.join(",")}`];
    this.run("router", ["router", ...settings.flatMap((setting) => ["--set", setting])]);
    return this.#ready(`http://127.0.0.1:${port}`);
  }

  /** Serves the first node below a path, with the manual's configuration. */
  async nginx(): Promise<string> {
    const [port] = await freePorts(1);
    const manual = readFileSync("../docs/operate/dashboard.md", "utf8");
    const location = /```nginx\n(.*?)```/s.exec(manual)?.[1] ?? "";
    const paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    const configuration = `daemon off; master_process off; pid nginx.pid; events {}
      http {
        access_log off;
        ${paths.map((name) => `${name}_temp_path ${name};`).join(" ")}
        server { listen 127.0.0.1:${port}; ${location.replace("http://127.0.0.1:7400", this.url)} }
      }`;
    writeFileSync(`${this.directory}/nginx.conf`, configuration);
    this.run("nginx", ["-p", this.directory, "-c", "nginx.conf", "-e", "stderr"], "nginx");
    return this.#ready(`http://127.0.0.1:${port}/ringfort`);
  }

  /** A request as root, to the first node. */
  send(method: string, path: string, body?: object | string): Promise<Response> {
    const text = typeof body === "object" ? JSON.stringify(body) : body;
    return fetch(this.url + path, { method, headers: this.#headers, body: text });
  }

  // biome-ignore lint/suspicious/noExplicitAny: tests look into any answer
  async call(method: string, path: string, body?: object | string): Promise<any> {
    const response = await this.send(method, path, body);
    if (!response.ok) throw new Error(`${method} ${path}: ${await response.text()}`);
    return response.json();
  }

  async redis(database: number, ...commands: string[]): Promise<void> {
    const headers = { "Content-Type": "application/vnd.ringfort.resp" };
    const request = { method: "POST", headers, body: commands.join("\n") };
    const answer = await fetch(`${this.url}/v1/redis?database=${database}`, request);
    const replies = await answer.text();
    if (!answer.ok || replies.includes("\n-")) throw new Error(replies);
  }

  async put(items: [string | Buffer, string | Buffer][]): Promise<void> {
    const base64 = (bytes: string | Buffer): string => Buffer.from(bytes).toString("base64");
    const ops = items.map(([key, value]) => ({
      op: "put",
      key_b64: base64(key),
      value_b64: base64(value),
    }));
    await until("the puts", async () => {
      const { results } = await this.call("POST", "/v1/batch", { ops });
      return results.every(({ status }: { status: number }) => status === 200);
    });
  }

  async get(key: string | Buffer): Promise<Buffer | undefined> {
    const ops = [{ op: "get", key_b64: Buffer.from(key).toString("base64") }];
    const { results } = await this.call("POST", "/v1/batch?encoding=base64", { ops });
    return results[0].status === 404 ? undefined : Buffer.from(results[0].value_b64, "base64");
  }
}
