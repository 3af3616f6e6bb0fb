// A watch that reconnects by itself, and drops the changes that it has returned before.

import { changesInPath, type Data, percentEncode, toBytes } from "./bytes.js";
import type { CallOptions } from "./call.js";
import type { Core } from "./core.js";
import { hasCode, invalid, isTransient, RingfortError } from "./errors.js";
import { Malformed } from "./json.js";
import { type Change, type Line, Lines } from "./lines.js";
import type { Prefix } from "./prefix.js";
import { Repeats } from "./repeats.js";
import { cancelled, onAbort, Scope } from "./signals.js";
import { jittered, sleep } from "./time.js";

const PAUSE_MIN_MS = 20;
const PAUSE_MAX_MS = 2000;

/** A watch from the `token` of an event misses nothing behind it. It may repeat changes. */
export type WatchEvent = { token: string } & (
  | Change
  /** All existing items have been returned. */
  | { type: "current" }
  /** Changes were missed. All existing items follow, and replace what you hold. Missed messages are lost. */
  | { type: "reset" }
  /** All changes have been returned that were acknowledged `behindMs` ago. */
  | { type: "progress"; behindMs: number }
);

/** `signal` ends the watch with the code `cancelled`, and `timeoutMs` limits each opening. */
export interface SubscribeOptions extends CallOptions {
  /** The token of an event. By default, the watch begins with the next change. */
  from?: string;
}

export interface WatchOptions extends SubscribeOptions {
  /** `state` begins with all existing items, and a token continues behind its event. */
  from?: "state" | (string & {});
  keysOnly?: boolean;
}

export interface Target {
  path: string;
  isChannel?: boolean;
  /** The only name to return, percent-encoded. */
  only?: string;
}

export function keyTarget(
  base: Prefix,
  { key, prefix }: { key?: Data; prefix?: Data },
  keysOnly?: boolean,
): Target {
  const query =
    key === undefined ? prefixQuery(base, prefix) : `key=${exactName(base, key, prefix)}`;
  return { path: `/v1/watch?${query}&${keysOnly ? "keys_only=true&" : ""}` };
}

export function channelTarget(
  base: Prefix,
  { channel, prefix }: { channel?: Data; prefix?: Data },
): Target {
  const isChannel = true;
  if (channel === undefined)
    return { path: `/v1/channels?${prefixQuery(base, prefix)}&`, isChannel };
  const name = exactName(base, channel, prefix);
  if (changesInPath(name, true))
    return { path: `/v1/channels?prefix=${name}&`, isChannel, only: name };
  return { path: `/v1/channels/${name}?`, isChannel };
}

function prefixQuery(base: Prefix, prefix: Data | undefined): string {
  return `prefix=${percentEncode(base.add(prefix as Data, "prefix"))}`;
}

function exactName(base: Prefix, name: Data, prefix: Data | undefined): string {
  if (prefix !== undefined) throw invalid("a watch takes a name or a prefix, not both");
  return percentEncode(base.name(name));
}

/**
 * The events of a watch. Leaving a `for await` loop closes it. It throws if the servers refuse it
 * for a lasting reason, such as a missing permission.
 */
export class Watch implements AsyncIterableIterator<WatchEvent>, Disposable {
  readonly #core: Core;
  readonly #target: Target;
  readonly #timeoutMs?: number;
  readonly #scope: Scope;
  readonly #onRefusal?: (error: unknown) => void;
  readonly #events = this.#generate();
  #repeats = new Repeats();
  #lines?: Lines;
  /** The first line of the connection, until it is taken. */
  #first?: Line;
  /** Where the next connection begins. */
  #from: string;
  #token: string;
  #owesReset = false;
  #isClosed = false;
  #pauseMs = PAUSE_MIN_MS;

  private constructor(
    core: Core,
    target: Target,
    { from = "now", signal, timeoutMs }: SubscribeOptions,
    onRefusal?: (error: unknown) => void,
  ) {
    this.#core = core;
    this.#target = target;
    this.#timeoutMs = timeoutMs;
    this.#onRefusal = onRefusal;
    this.#from = this.#token = from;
    this.#scope = new Scope(signal, core.closing);
    onAbort(this.#scope.signal, () => this.#disconnect());
  }

  /**
   * With `onRefusal`, a lasting refusal is reported there, and the watch tries again.
   * @internal
   */
  static async open(
    core: Core,
    target: Target,
    options: SubscribeOptions,
    onRefusal?: (error: unknown) => void,
  ): Promise<Watch> {
    if (options.from === "") {
      throw invalid("from is empty; pass a token, or leave it out to begin with the next change");
    }
    const watch = new Watch(core, target, options, onRefusal);
    try {
      await watch.#connect();
    } catch (error) {
      watch.close();
      throw error;
    }
    if (!watch.#owesReset) watch.#token = watch.#from;
    return watch;
  }

  /** A watch from this token misses nothing that this one has not returned. */
  get token(): string {
    return this.#token;
  }

  /** Ends the connection, and the loop that reads the events. */
  close(): void {
    this.#isClosed = true;
    this.#scope.close();
  }

  next(): Promise<IteratorResult<WatchEvent, void>> {
    return this.#events.next();
  }

  return(): Promise<IteratorResult<WatchEvent, void>> {
    this.close();
    return this.#events.return();
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  [Symbol.dispose](): void {
    this.close();
  }

  async *#generate(): AsyncGenerator<WatchEvent, void> {
    const { signal } = this.#scope;
    try {
      while (!signal.aborted) {
        const event = this.#lines ? await this.#read(this.#lines) : await this.#reconnect();
        if (!event || signal.aborted) continue;
        this.#token = event.token;
        yield event;
      }
      if (!this.#isClosed) throw cancelled(signal);
    } finally {
      this.close();
    }
  }

  async #read(lines: Lines): Promise<WatchEvent | undefined> {
    if (this.#owesReset) {
      this.#owesReset = false;
      this.#repeats = new Repeats();
      return { type: "reset", token: this.#from };
    }
    // Whatever breaks a connection is its end. A lasting cause fails the next opening.
    const end = (error: unknown) => {
      // The next connection would get this line again.
      if (error instanceof Malformed) {
        const message = `a line of the watch is not one of Ringfort: ${error.message}`;
        this.#refuse(new RingfortError("invalid_response", message));
      }
      return { type: "end", token: this.#from } as const;
    };
    const line = this.#first ?? (await lines.next().catch(end));
    this.#first = undefined;
    const event = this.#filter(line);
    if (line.token !== this.#from) this.#repeats.noteNewToken();
    this.#from = line.token;
    if (line.type === "end") {
      this.#disconnect();
      if (line.token === "state") this.#startOver();
    }
    return event;
  }

  #filter(line: Line): WatchEvent | undefined {
    if (line.type === "progress") {
      this.#pauseMs = PAUSE_MIN_MS;
      this.#repeats.noteProgress(line.behindMs);
      return line;
    }
    if (!("key" in line)) return line.type === "current" ? { ...line, type: "current" } : undefined;
    const { only } = this.#target;
    const isWanted = only === undefined || only === percentEncode(line.key);
    // A key that equals the client's prefix has no name in this client.
    const key = this.#core.prefix.strip(line.key);
    if (!isWanted || key.length === 0 || !this.#repeats.admit(line)) return undefined;
    return { ...line, key };
  }

  async #reconnect(): Promise<undefined> {
    const { signal } = this.#scope;
    await sleep(jittered(this.#pauseMs), signal);
    this.#pauseMs = Math.min(2 * this.#pauseMs, PAUSE_MAX_MS);
    try {
      await this.#connect();
      this.#repeats.noteResume();
    } catch (error) {
      this.#disconnect();
      if (!signal.aborted && !isTransient(error)) this.#refuse(error);
    }
  }

  #refuse(error: unknown): void {
    if (!this.#onRefusal) throw error;
    this.#onRefusal(error);
    this.#pauseMs = PAUSE_MAX_MS;
  }

  async #connect(): Promise<void> {
    const from = percentEncode(toBytes(this.#from, "token"));
    const path = `${this.#target.path}from=${from}&encoding=base64`;
    const read = (response: Response, abort: () => void) => {
      this.#lines = new Lines(response, abort);
      return this.#lines.next();
    };
    const options = { signal: this.#scope.signal, timeoutMs: this.#timeoutMs };
    try {
      const operation = this.#target.isChannel ? "subscribe" : "watch";
      this.#first = await this.#core.request({ operation, method: "GET", path, read }, options);
    } catch (error) {
      if (!hasCode(error, "history_gone") || from === "now" || from === "state") throw error;
      this.#startOver();
      return this.#connect();
    }
    // Without a token, a new connection could miss changes.
    if (this.#from === "now") this.#from = this.#first.token;
  }

  /** The reset is returned once the new connection is open, so nothing behind it is missed. */
  #startOver(): void {
    this.#from = this.#target.isChannel ? "now" : "state";
    this.#owesReset = true;
  }

  #disconnect(): void {
    this.#lines?.close();
    this.#lines = undefined;
  }
}
