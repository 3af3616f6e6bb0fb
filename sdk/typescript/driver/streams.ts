// The commands for streams.

import {
  type ListedMessage,
  type Message,
  NO_LIMIT,
  type Stream,
  type WaitingMessage,
} from "ringfort";
import { consume } from "./consumer.js";
import { type Command, type Emit, handles } from "./handles.js";
import { decode, encode, type Json } from "./wire.js";

export const STREAM_COMMANDS: Record<string, Command> = {
  streams: (client) => collect(client.listStreams(), ({ name }) => ({ key: encode(name) })),
  read: onStream(async (stream, { after = 0, limit, wait_ms: waitMs, generation }) =>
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
  configure_group: onStream(
    async (stream, { group, start, max_deliveries, backoff_ms, jitter }) => {
      const maxDeliveries = max_deliveries === "none" ? NO_LIMIT : max_deliveries;
      const settings = { start, maxDeliveries, backoffMs: backoff_ms, jitter };
      return { max_deliveries: null, ...snakeCase(await stream.configureGroup(group, settings)) };
    },
  ),
  claim: onStream(async (stream, { group, limit, lease_ms: leaseMs }) =>
    (await stream.claim(group, { limit, leaseMs })).map(fromMessage),
  ),
  ack: onStream((stream, { group, receipts }) => stream.ack(group, receipts)),
  extend: onStream((stream, { group, receipts, lease_ms: leaseMs }) =>
    stream.extend(group, receipts, { leaseMs }),
  ),
  release: onStream((stream, { group, receipts, delay_ms: delayMs, error }) =>
    stream.release(group, receipts, { delayMs, error }),
  ),
  pending: listing("pending"),
  dead: listing("dead"),
  waiting: listing("waiting"),
  delayed: listing("delayed"),
  backlog: listing("backlog"),
  retry: onStream((stream, { group, ids }) => stream.retry(group, ids)),
  discard: onStream((stream, { group, ids }) => stream.discard(group, ids)),
  retry_all: onStream((stream, { group }) => stream.retryAll(group)),
  discard_all: onStream((stream, { group }) => stream.discardAll(group)),
  consume: onStream(consume),
  finish: (_, command) => handles.get(command.handle)?.finish?.(command),
};

function onStream(run: (stream: Stream, command: Json, emit: Emit) => unknown): Command {
  return (client, command, emit) => run(client.stream(decode(command.stream)), command, emit);
}

function listing(state: "pending" | "dead" | "waiting" | "delayed" | "backlog"): Command {
  const hasFailed = state === "dead" || state === "waiting";
  return onStream((stream, { group, details }) =>
    collect<ListedMessage & Partial<WaitingMessage>>(stream[state](group), (message) => {
      const { id, deliveries, error = null, failedAt, delayMs } = message;
      const failure = hasFailed && { error, failed_at_ms: failedAt?.getTime() ?? null };
      return { id, deliveries, ...(details && { ...failure, delay_ms: delayMs }) };
    }),
  );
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
