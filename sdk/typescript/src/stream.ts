import { Bytes, changesInPath, type Data, percentEncode, toBytes } from "./bytes.js";
import type { CallOptions, WriteOptions } from "./call.js";
import type { Core } from "./core.js";
import { absent, invalid, isTransient, unsent } from "./errors.js";
import * as json from "./json.js";
import { CALL, checkMembers } from "./members.js";
import { type Expiry, keyBytes } from "./operations.js";
import { Scope } from "./signals.js";
import { duration, jittered, now, sleep } from "./time.js";
import type { Request } from "./transport.js";

const WAIT_MAX_MS = 60_000;
const CONSUMER_WAIT_MS = 20_000;
const CONSUMER_PAUSE_MS = 500;

export interface Message {
  id: number;
  value: Bytes;
}

export interface Delivery extends Message {
  /** Acknowledges the message, until its next claim. */
  receipt: string;
  /** How often the message was claimed, from 1. */
  deliveries: number;
}

export interface Page {
  messages: Message[];
  firstId: number;
  lastId: number;
  /** It changes when the stream is deleted and created again. A reader then has to start over. */
  generation: number;
}

export interface StreamInfo {
  messages: number;
  bytes: number;
  firstId: number;
  lastId: number;
  groups: { name: string; pending: number; backlog: number }[];
}

interface WaitOptions extends CallOptions {
  /** The most messages, up to 1,000. By default a read takes 100, and a claim 1. */
  limit?: number;
  /** How long to wait for a message, up to 60,000, besides the timeout. By default not at all. */
  waitMs?: number;
}

export interface ReadOptions extends WaitOptions {
  /** The id of the last message that is not returned. */
  after?: number;
}

export interface ClaimOptions extends WaitOptions {
  /** A message without an acknowledgement is delivered again after this time. 30,000 by default. */
  leaseMs?: number;
}

export interface ConsumeOptions extends Omit<ClaimOptions, "limit" | "waitMs"> {
  /** Gets the errors of the handler. Without it, such an error ends the loop. */
  onError?: (error: unknown, delivery: Delivery) => void | Promise<void>;
}

/** Keeps messages in order, and shares them among the consumers of each group. */
export class Stream {
  readonly #core: Core;
  readonly #name: Data;

  /** @internal */
  constructor(core: Core, name: Data) {
    this.#core = core;
    this.#name = name instanceof Uint8Array ? new Bytes(name) : name;
  }

  /** Returns the id of the message. The first append creates the stream. */
  append(value: Data, options: Expiry & WriteOptions = {}): Promise<number> {
    return this.#core.operate({ ...options, op: "append", key: this.#name, value }, options);
  }

  /** A stream that does not exist is empty. */
  async read(options: ReadOptions = {}): Promise<Page> {
    checkMembers(options, [...CALL, "limit", "waitMs", "after"]);
    const read = async (response: Response) => {
      const page = await json.body(response);
      return {
        messages: json.objects(page.items).map(readMessage),
        ...readBounds(page),
        generation: json.number(page.generation),
      };
    };
    const target = waiting(`${this.#path()}?after=${Number(options.after ?? 0)}&`, options);
    return this.#core.request({ method: "GET", ...target, read }, options);
  }

  /** Takes messages for a lease. The first claim creates the group. */
  async claim(group: string, options: ClaimOptions = {}): Promise<Delivery[]> {
    const read = async (response: Response) =>
      json.objects((await json.body(response)).items).map((item) => ({
        ...readMessage(item),
        receipt: json.string(item.receipt),
        deliveries: json.number(item.deliveries),
      }));
    return this.#write(options, () => {
      const leaseMs = duration(options.leaseMs ?? 30_000, "leaseMs");
      const target = waiting(`${this.#path(group)}/claim?lease=${leaseMs}ms&`, options);
      return { method: "POST", ...target, read };
    }, [...CALL, "limit", "waitMs", "leaseMs"]);
  }

  /** Returns for each receipt whether it was valid. It is not after an attempt whose answer was lost. */
  ack(group: string, receipts: string[], options: CallOptions = {}): Promise<boolean[]> {
    const [body, length] = [JSON.stringify({ receipts }), receipts.length];
    if (length === 0) return Promise.resolve([]);
    const read = async (response: Response) =>
      json.objects((await json.body(response)).results, length).map((it) => it.status === 200);
    return this.#write(options, () => ({
      method: "POST",
      path: `${this.#path(group)}/ack`,
      body,
      read,
    }));
  }

  /** Returns nothing if the stream does not exist. */
  async info(options: CallOptions = {}): Promise<StreamInfo | undefined> {
    checkMembers(options, CALL);
    const read = async (response: Response) => {
      const info = await json.body(response);
      const groups = json.objects(info.groups).map((group) => ({
        name: json.string(group.name),
        pending: json.number(group.pending),
        backlog: json.number(group.backlog),
      }));
      const [messages, bytes] = [json.number(info.messages), json.number(info.bytes)];
      return { messages, bytes, ...readBounds(info), groups };
    };
    const path = `${this.#path()}/info`;
    return this.#core.request({ method: "GET", path, read }, options).catch(absent);
  }

  /** Deletes the stream with its groups. Returns whether it existed. */
  delete(options: CallOptions = {}): Promise<boolean> {
    return this.#write(options, () => ({
      method: "DELETE",
      path: this.#path(),
      read: readDeleted,
    }));
  }

  /** Returns whether the group existed. Stop its consumers first: a claim creates it again. */
  deleteGroup(group: string, options: CallOptions = {}): Promise<boolean> {
    // Without a group, the path would be that of the whole stream.
    const path = () => this.#path(group ?? "");
    return this.#write(options, () => ({ method: "DELETE", path: path(), read: readDeleted }));
  }

  /**
   * Claims one message at a time, and acknowledges it if the handler succeeds. It outlasts outages,
   * and returns when the signal aborts or the client is closed. A running handler is awaited.
   */
  async consume(
    group: string,
    handler: (delivery: Delivery) => unknown,
    options: ConsumeOptions = {},
  ): Promise<void> {
    checkMembers(options, [...CALL, "leaseMs", "onError"]);
    const { signal, timeoutMs, leaseMs, onError } = options;
    const scope = new Scope(signal, this.#core.closing);
    const claim = { signal: scope.signal, timeoutMs, leaseMs, waitMs: CONSUMER_WAIT_MS };
    try {
      while (!scope.signal.aborted) {
        const [delivery] = (await outlast(() => this.claim(group, claim), scope.signal)) ?? [];
        if (!delivery) continue;
        try {
          await handler(delivery);
        } catch (error) {
          if (!onError) throw error;
          await onError(error, delivery);
          continue;
        }
        // Work that is done is acknowledged, also if the signal has aborted meanwhile.
        await outlast(() => this.ack(group, [delivery.receipt], { timeoutMs }), scope.signal);
      }
    } finally {
      scope.close();
    }
  }

  /** A claim or an acknowledgement can be repeated. A repeated delete could hit a new stream. */
  async #write<T>(options: CallOptions, build: () => Request<T>, names = CALL): Promise<T> {
    try {
      checkMembers(options, names);
      const request = build();
      const safety = request.method === "DELETE" ? "once" : "idempotent";
      return await this.#core.request(request, options, safety);
    } catch (error) {
      throw unsent(error);
    }
  }

  #path(group?: string): string {
    const { hasPath } = this.#core;
    const stream = `/v1/streams/${segment(keyBytes(this.#name), hasPath)}`;
    if (group === undefined) return stream;
    return `${stream}/groups/${segment(toBytes(group, "group"), hasPath)}`;
  }
}

/** Repeats a call during an outage. Returns nothing if the signal ends that. */
async function outlast<T>(call: () => Promise<T>, signal: AbortSignal): Promise<T | undefined> {
  do {
    try {
      return await call();
    } catch (error) {
      if (!signal.aborted && !isTransient(error)) throw error;
    }
    await sleep(jittered(CONSUMER_PAUSE_MS), signal);
  } while (!signal.aborted);
  return undefined;
}

function segment(name: Uint8Array, hasPath: boolean): string {
  const encoded = percentEncode(name);
  if (encoded === "") throw invalid("the name of the group is empty");
  if (!changesInPath(encoded, hasPath)) return encoded;
  throw invalid(
    `a path cannot address the stream or group "${encoded}": a segment is empty, . or ..`,
  );
}

function waiting(path: string, { limit, waitMs = 0 }: WaitOptions) {
  return {
    path: `${path}${limit === undefined ? "" : `limit=${Number(limit)}&`}encoding=base64`,
    waitsUntil: now() + duration(waitMs, "waitMs", 0, WAIT_MAX_MS),
  };
}

function readMessage(item: json.Json): Message {
  return { id: json.number(item.id), value: json.bytes(item.value_b64) };
}

function readBounds(answer: json.Json) {
  return { firstId: json.number(answer.first_id), lastId: json.number(answer.last_id) };
}

async function readDeleted(response: Response): Promise<boolean> {
  return json.boolean((await json.body(response)).deleted);
}
