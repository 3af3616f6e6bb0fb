// The commands for streams.

import type { Job, Message, Stream } from "ringfort";
import { type Command, type Emit, handles, keep } from "./handles.js";
import { decode, encode, type Json } from "./wire.js";

export const STREAM_COMMANDS: Record<string, Command> = {
  streams: (client) => collect(client.listStreams(), ({ name }) => ({ key: encode(name) })),
  read: onStream(async (stream, { after, limit, wait_ms: waitMs, generation }) =>
    (await stream.read({ after, limit, waitMs, generation })).messages.map(fromMessage),
  ),
  info: onStream(async (stream) => {
    const info = await stream.info();
    return info && { ...snakeCase(info), groups: info.groups.map(snakeCase) };
  }),
  set_retention: onStream((stream, { retain }) => stream.setRetention(retain)),
  trim: onStream(async (stream, { before, keep }) => {
    return (await stream.trim(before === undefined ? { keep } : { before })).trimmed;
  }),
  configure_group: onStream((stream, { group, start, max_deliveries, backoff_ms }) =>
    stream.configureGroup(group, { start, maxDeliveries: max_deliveries, backoffMs: backoff_ms }),
  ),
  claim: onStream(async (stream, { group, limit, lease_ms: leaseMs }) =>
    (await stream.claim(group, { limit, leaseMs })).map(fromMessage),
  ),
  ack: onStream((stream, { group, receipts }) => stream.ack(group, receipts)),
  extend: onStream((stream, { group, receipts, lease_ms: leaseMs }) =>
    stream.extend(group, receipts, { leaseMs }),
  ),
  release: onStream((stream, { group, receipts, delay_ms: delayMs }) =>
    stream.release(group, receipts, { delayMs }),
  ),
  pending: onStream((stream, { group }) =>
    collect(stream.pending(group), ({ id, deliveries }) => ({ id, deliveries })),
  ),
  dead: onStream((stream, { group }) => collect(stream.dead(group), (message) => message)),
  retry: onStream((stream, { group, ids }) => stream.retry(group, ids)),
  discard: onStream((stream, { group, ids }) => stream.discard(group, ids)),
  consume: onStream(consume),
  finish: (_, { handle, message, fails }) => handles.get(handle)?.finish?.(message, !!fails),
};

function onStream(run: (stream: Stream, command: Json, emit: Emit) => unknown): Command {
  return (client, command, emit) => run(client.stream(decode(command.stream)), command, emit);
}

function consume(stream: Stream, command: Json, emit: Emit): void {
  const stopper = new AbortController();
  const held = new Map<number, (fails: boolean) => void>();
  const handler = async ({ id, value, deliveries, signal }: Job) => {
    emit({ type: "delivery", id, value: encode(value), deliveries });
    if (command.fail_first && deliveries === 1) throw new Error("the first delivery fails");
    if (!command.is_held) return;
    const fails = await new Promise<boolean>((resolve) => {
      held.set(id, resolve);
      signal.addEventListener("abort", () => resolve(true));
    });
    if (fails) throw new Error("the job fails");
  };
  const loop = stream.consume(command.group, handler, {
    leaseMs: command.lease_ms,
    concurrency: command.concurrency,
    jobTimeoutMs: command.timeout_ms,
    signal: stopper.signal,
    onError: () => {},
    onWarning(warning) {
      if (warning.kind === "request_failed") console.warn(warning.message);
      else emit({ type: "warning", ...warning, message: undefined });
    },
  });
  keep(command.handle, loop, () => stopper.abort(), emit).finish = (id, fails) =>
    held.get(id)?.(fails);
}

function fromMessage(message: Message): Json {
  return { ...message, value: encode(message.value) };
}

function snakeCase(members: object): Json {
  const rename = (name: string) => name.replace(/[A-Z]/g, (it) => `_${it.toLowerCase()}`);
  return Object.fromEntries(Object.entries(members).map(([name, it]) => [rename(name), it]));
}

async function collect<T>(items: AsyncIterable<T>, convert: (item: T) => Json): Promise<Json[]> {
  const all = [];
  for await (const item of items) all.push(convert(item));
  return all;
}
