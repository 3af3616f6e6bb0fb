/// <reference lib="esnext.disposable" preserve="true" />

// A server for the tests of a program. This is the module `ringfort/testing`.

import { type ChildProcessWithoutNullStreams, spawn } from "node:child_process";
import { once } from "node:events";
import { createServer, type Socket } from "node:net";
import process from "node:process";
import { Client } from "./client.js";
import type { ClientOptions } from "./core.js";
import { checkMembers } from "./members.js";

const START_ATTEMPTS = 3;
const START_MAX_MS = 30_000;
const LOG_LENGTH_MAX = 4000;
/** The kernel gives higher ports to outgoing connections, and `fetch` blocks some lower ones. */
const [PORT_MIN, PORT_COUNT] = [12_000, 18_000];
/** Stops the server when its input ends, which also happens if the process of the tests is killed. */
const GUARD = 'exec 3<&0; (read -r _ <&3; kill $$) >/dev/null 2>&1 & exec "$@"';

export interface ServerOptions {
  /** The executable. By default `RINGFORT_BINARY`, or else `ringfort` on the `PATH`. */
  binary?: string;
  /** Settings of the node, such as `{ "limits.max_value_bytes": "2MiB" }`. */
  settings?: Record<string, string | number | boolean>;
}

/** One node with an empty store. */
export interface TestServer extends AsyncDisposable {
  /** For `new Client(url)` or `RINGFORT_URL`. */
  readonly url: string;
  /** Creates a client, which `stop` closes. */
  client(options?: ClientOptions): Client;
  /** Stops the node, and removes its data. */
  stop(): Promise<void>;
}

/** Starts `ringfort dev` on free ports, and waits until it is ready. Start one for each test. */
export async function startServer(options: ServerOptions = {}): Promise<TestServer> {
  checkMembers(options, ["binary", "settings"]);
  const binary = options.binary ?? (process.env.RINGFORT_BINARY || "ringfort");
  const settings = Object.entries({ "cluster.shards": 4, ...options.settings }).flatMap(
    ([name, value]) => ["--set", `${name}=${value}`],
  );
  // The variables of a developer's own cluster must not configure this one.
  const env = Object.fromEntries(
    Object.entries(process.env).filter(([name]) => !name.startsWith("RINGFORT_")),
  );
  for (let attempt = 1; ; attempt++) {
    const port = await freePorts();
    const command = [binary, "dev", "--no-router", "--base-port", `${port}`, ...settings];
    const dev = new Dev(spawn("sh", ["-c", GUARD, "sh", ...command], { env }));
    if (await dev.isReady()) return serve(dev, `http://127.0.0.1:${port}`);
    const status = await dev.stop();
    if (status === 126 || status === 127) {
      throw new Error(`${binary} cannot be run: put ringfort on the PATH, or set RINGFORT_BINARY`);
    }
    // Another process may have taken a port meanwhile.
    if (dev.isOverdue || attempt === START_ATTEMPTS) {
      throw new Error(`ringfort dev has not started:\n${dev.log}`);
    }
  }
}

function serve(dev: Dev, url: string): TestServer {
  const clients: Client[] = [];
  const stop = async () => {
    for (const client of clients.splice(0)) client.close();
    await dev.stop();
  };
  const client = (options?: ClientOptions) => {
    const created = new Client(url, options);
    clients.push(created);
    return created;
  };
  return { url, client, stop, [Symbol.asyncDispose]: stop };
}

/** The process of `ringfort dev`. Once it is ready, it does not keep the tests' process alive. */
class Dev {
  /** The end of its output. */
  log = "";
  isOverdue = false;
  readonly #child: ChildProcessWithoutNullStreams;
  readonly #ended: Promise<unknown[]>;

  constructor(child: ChildProcessWithoutNullStreams) {
    this.#child = child;
    this.#ended = once(child, "close");
    for (const output of [child.stdout, child.stderr]) {
      output.setEncoding("utf8").on("data", (text) => {
        this.log = (this.log + text).slice(-LOG_LENGTH_MAX);
      });
    }
  }

  async isReady(): Promise<boolean> {
    const timer = setTimeout(() => {
      this.isOverdue = true;
      this.#child.kill();
    }, START_MAX_MS);
    const ready = new Promise<boolean>((resolve) => {
      this.#child.stdout.on("data", () => /^ready$/m.test(this.log) && resolve(true));
    });
    const ended = this.#ended.then(() => false);
    const isReady = await Promise.race([ready, ended]).finally(() => clearTimeout(timer));
    for (const handle of this.#handles()) handle.unref?.();
    return isReady;
  }

  /** Returns the exit status. */
  async stop(): Promise<unknown> {
    for (const handle of this.#handles()) handle.ref?.();
    this.#child.kill();
    return (await this.#ended)[0];
  }

  #handles(): Partial<Record<"ref" | "unref", () => unknown>>[] {
    const { stdin, stdout, stderr } = this.#child;
    return [this.#child, ...([stdin, stdout, stderr] as Socket[])];
  }
}

/** Returns a free port whose successor is free too. */
async function freePorts(): Promise<number> {
  for (let attempt = 0; attempt < 100; attempt++) {
    const port = PORT_MIN + Math.floor(Math.random() * PORT_COUNT);
    if ((await isFree(port)) && (await isFree(port + 1))) return port;
  }
  throw new Error("no free port of 127.0.0.1 was found");
}

function isFree(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const listener = createServer().on("error", () => resolve(false));
    listener.listen(port, "127.0.0.1", () => listener.close(() => resolve(true)));
  });
}
