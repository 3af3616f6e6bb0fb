// Translates commands into calls. It uses only what all runtimes have.

import {
  type Bytes,
  type CallReport,
  Client,
  DELETE,
  type Effect,
  type Operation,
  type WriteOptions,
} from "ringfort";
import { type Command, type Emit, emitLater, type Handle, handles, keep } from "./handles.js";
import { STREAM_COMMANDS } from "./streams.js";
import {
  decode,
  decodeOptional,
  defined,
  encode,
  fromEffect,
  fromEffects,
  fromError,
  fromItem,
  type Json,
  toCheck,
  toOperation,
} from "./wire.js";

const clients = new Map<string, Client>();
/** For each name of a client, the function that creates it. */
const connectors = new Map<string, () => void>();
/** The trace context of the call that is beginning. */
let traceparent: string | undefined;

/** Runs one command, and writes its answer and its events. */
export async function interpret(line: string, write: (line: string) => void): Promise<void> {
  const command: Json = JSON.parse(line);
  const { id, handle } = command;
  try {
    const run = COMMANDS[command.do] as Command;
    const emit = (event: Json) => write(JSON.stringify({ handle, event }));
    const ok = await run(clients.get(command.client) as Client, command, emit);
    write(JSON.stringify({ id, ok: ok ?? null }));
  } catch (error) {
    write(JSON.stringify({ id, error: fromError(error, command.ops) }));
  }
}

/** Ends what lasts. The clients stay open, because an idle one must keep no process alive. */
export async function finish(): Promise<void> {
  await Promise.allSettled([...handles.values()].map(async (handle) => handle.stop()));
}

const COMMANDS: Record<string, Command> = {
  connect(_, { client, url, prefix, handle }, emit) {
    const onCall = ({ operation, latencyMs, attempts, error }: CallReport) =>
      emitLater(emit, {
        type: "call",
        operation,
        latency_ms: latencyMs,
        attempts,
        code: error?.code,
      });
    const options = { prefix: decode(prefix ?? ""), onCall: handle ? onCall : undefined };
    const connect = () =>
      clients.set(client, new Client(url, { ...options, trace: () => ({ traceparent }) }));
    connectors.set(client, connect);
    connect();
  },
  ping: (client) => client.ping(),
  close: (client) => client.close(),
  async call(client, command) {
    const options = defined({ idempotencyKey: command.idempotency_key, stale: command.stale });
    traceparent = command.traceparent;
    const effect = call(client, toOperation(command.op), options);
    traceparent = undefined;
    return fromEffect(command.op, await effect);
  },
  async batch(client, { ops, atomic }) {
    const effects = await client.batch((ops as Json[]).map(toOperation), { atomic: !!atomic });
    return fromEffects(ops, effects);
  },
  async txn(client, { checks = [], ops }) {
    const effects = await client.txn({
      checks: checks.map(toCheck),
      ops: (ops as Json[]).map(toOperation),
    });
    return fromEffects(ops, effects);
  },
  async scan(client, { reverse, keys_only: keysOnly, page_size: pageSize, ...range }) {
    const prefix = decode(range.prefix ?? "");
    const [start, end] = [range.start, range.end].map(decodeOptional);
    const items = [];
    for await (const item of client.scan({ prefix, start, end, reverse, keysOnly, pageSize })) {
      items.push({ ...fromItem(item), ttl_ms: undefined });
    }
    return items;
  },
  async scan_page(client, { prefix, limit, cursor, reverse }) {
    const page = await client.scanPage({ prefix: decode(prefix), limit, cursor, reverse });
    const items = page.items.map((item) => ({ ...fromItem(item), ttl_ms: undefined }));
    return { items, cursor: page.nextCursor };
  },
  async get_many(client, { items }) {
    const found = await client.getMany((items as Json[]).map(({ key }) => decode(key)));
    return found.map((item) => fromEffect({ op: "get" }, item));
  },
  async put_many(client, { items, ttl_ms: ttlMs }) {
    const entries = (items as Json[]).map((it) => [decode(it.key), decode(it.value)] as const);
    await client.putMany(entries, { ttlMs });
  },
  put_json: async (client, { key, json = null }) => ({
    version: await client.putJson(decode(key), json),
  }),
  async put_unchanged(client, { key, value, between }) {
    const item = await client.get(decode(key));
    if (between) await call(client, toOperation(between), {});
    return { version: await client.put(decode(key), decode(value), { ifUnchanged: item }) };
  },
  count: (client, { prefix }) => client.count({ prefix: decode(prefix) }),
  delete_prefix: (client, { prefix }) => client.deletePrefix(decode(prefix)),
  async update(client, { key, suffix, returns_nothing }) {
    const value = await client.update(decode(key), (old) => {
      if (returns_nothing) return undefined as never;
      return suffix === undefined ? DELETE : Uint8Array.of(...(old ?? []), ...decode(suffix));
    });
    return value && encode(value);
  },
  transfer,
  watch,
  async copy(client, { handle, prefix, on_change }, emit) {
    const onChange = (key: Bytes, value?: Bytes) =>
      emitLater(emit, { type: "change", key: encode(key), value: value && encode(value) });
    const copy = await client.localCopy(decode(prefix), on_change ? { onChange } : {});
    handles.set(handle, { copy, stop: () => copy.close() });
  },
  copied(_, { handle }) {
    const items = handles.get(handle)?.copy?.items();
    return items?.map(({ key, value }) => ({ key: encode(key), value: encode(value) }));
  },
  async keep_alive(client, { handle, key, value, ttl_ms }) {
    const kept = await client.keepAlive(decode(key), decode(value), ttl_ms);
    handles.set(handle, { stop: () => kept.close() });
  },
  async test_server(_, { handle, binary }) {
    // A browser cannot load this module.
    const server = await (await import("ringfort/testing")).startServer({ binary });
    handles.set(handle, { stop: () => server.stop() });
    return { url: server.url };
  },
  ...STREAM_COMMANDS,
  lock,
  async fenced_put(client, { handle, key, value }) {
    const { check } = (handles.get(handle) as Required<Handle>).lock;
    await client.txn({
      checks: [check],
      ops: [{ op: "put", key: decode(key), value: decode(value) }],
    });
  },
  async leader(client, { key }) {
    const value = await client.leader(decode(key));
    return value && encode(value);
  },
  async stop(client, { client: name, handle, interrupt }) {
    if (interrupt) {
      // Only closing their client interrupts handlers. Later commands get a new client.
      client.close();
      connectors.get(name)?.();
    }
    await handles.get(handle)?.stop();
  },
  puts,
};

function call(client: Client, operation: Operation, common: WriteOptions): Promise<Effect> {
  const { op, key, value, ttlMs, ...settings } = operation as Json & Pick<Operation, "op">;
  const options = { ...settings, ...defined({ ttlMs }), ...common };
  switch (op) {
    case "get":
      return client.get(key, options);
    case "put":
      return client.put(key, value, options);
    case "delete":
      return client.delete(key, options);
    case "increment":
      return client.increment(key, options);
    case "expire":
      return client.expire(key, ttlMs, { ...settings, ...common });
    case "publish":
      return client.publish(key, value, options);
    case "append":
      return client.stream(key).append(value, options);
  }
}

async function transfer(client: Client, command: Json): Promise<boolean> {
  const [from, to, amount] = [decode(command.from), decode(command.to), BigInt(command.amount)];
  const tooLittle = new Error("the balance is too low");
  try {
    await client.transact(async (txn) => {
      const balance = async (key: Uint8Array) => BigInt((await txn.get(key))?.text() ?? 0);
      const [source, target] = await Promise.all([balance(from), balance(to)]);
      if (source < amount) throw tooLittle;
      txn.put(from, String(source - amount), { keepTtl: command.keep_ttl });
      txn.put(to, String(target + amount), { keepTtl: command.keep_ttl });
    });
    return true;
  } catch (error) {
    if (error === tooLittle) return false;
    throw error;
  }
}

async function watch(client: Client, command: Json, emit: Emit): Promise<void> {
  const { key, prefix, channel, channel_prefix, from, keys_only: keysOnly } = command;
  const name = decode(key ?? prefix ?? channel ?? channel_prefix);
  const events = await ((key ?? prefix) !== undefined
    ? client.watch(key === undefined ? { prefix: name } : { key: name }, { from, keysOnly })
    : client.subscribe(channel === undefined ? { prefix: name } : { channel: name }, { from }));
  const loop = async () => {
    for await (const event of events) {
      emit({ type: event.type, token: event.token, ...("key" in event && fromItem(event)) });
    }
  };
  keep(command.handle, loop(), () => events.close(), emit);
}

async function lock(client: Client, command: Json, emit: Emit): Promise<Json> {
  const [key, value] = [decode(command.key), decodeOptional(command.value)];
  const signal =
    command.cancel_ms === undefined ? undefined : AbortSignal.timeout(command.cancel_ms);
  const options = { ttlMs: command.ttl_ms, waitMs: command.wait_ms, signal };
  const lock = await (value ? client.elect(key, value, options) : client.lock(key, options));
  lock.signal.addEventListener("abort", () => emit({ type: "lost" }));
  handles.set(command.handle, { lock, stop: () => lock.release() });
  return { fencing_number: lock.fencingNumber };
}

async function puts(client: Client, { callers, seconds, plain }: Json): Promise<number> {
  const body = new Uint8Array(100).fill(120);
  const putPlainly = async (key: string) => {
    const response = await fetch(`${plain}/v1/kv/${key}`, { method: "PUT", body });
    const text = await response.text();
    if (!response.ok) throw new Error(text);
  };
  const put = plain ? putPlainly : (key: string) => client.put(key, body);
  const end = performance.now() + 1000 * seconds;
  let count = 0;
  const work = async (_: unknown, caller: number) => {
    for (let turn = 0; performance.now() < end; turn++, count++) {
      await put(`bench/${caller}/${turn % 1000}`);
    }
  };
  await Promise.all(Array.from({ length: callers }, work));
  return count;
}
