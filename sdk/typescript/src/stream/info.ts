// The state of streams.

import { Bytes, type Data, percentEncode, toBytes } from "../bytes.js";
import type { CallOptions } from "../call.js";
import type { Core } from "../core.js";
import * as json from "../json.js";
import { pages } from "../listings.js";
import { CALL, checkMembers } from "../members.js";
import { prefixOf } from "../prefix.js";

/** With `unacknowledged`, a message is removed once every group has finished it. */
export type Retention = "all" | "unacknowledged";

export interface StreamInfo {
  messages: number;
  bytes: number;
  firstId: number;
  lastId: number;
  groups: GroupInfo[];
  generation: number;
  retain: Retention;
  /** Messages whose delay has not passed. */
  delayed: number;
}

export interface GroupInfo {
  name: string;
  /** Messages that are claimed, and not yet acknowledged. */
  pending: number;
  /** Messages that were never delivered, including delayed ones. */
  backlog: number;
  /** Messages that were given back, and will be delivered again. */
  waiting: number;
  /** Messages that have used up `maxDeliveries`. */
  dead: number;
  /** All messages that have expired or were trimmed before the group finished them. */
  missed: number;
  /** For how long the oldest deliverable message has been deliverable; 0 if there is none. */
  oldestWaitingMs: number;
  /** It is absent if the group has no limit. */
  maxDeliveries?: number;
  backoffMs: number;
  jitter: boolean;
  /** The part of `backlog` whose delay has not passed. */
  delayed: number;
}

export interface ListedStream extends StreamInfo {
  name: Bytes;
}

export async function* listStreams(
  core: Core,
  options: { prefix?: Data } & CallOptions,
): AsyncGenerator<ListedStream, void> {
  checkMembers(options, [...CALL, "prefix"]);
  const prefix = percentEncode(core.prefix.add(prefixOf(options), "prefix"));
  const path = `/v1/streams?prefix=${prefix}&encoding=base64&`;
  const nameOf = ({ name, name_b64 }: json.Json) =>
    json.optional(json.bytes, name_b64) ?? new Bytes(toBytes(json.string(name), "name"));
  const content = (page: json.Json) =>
    json
      .objects(page.streams)
      .map((it) => ({ name: core.prefix.strip(nameOf(it)), ...readInfo(it) }));
  for await (const streams of pages(core, { operation: "listStreams", path, content }, options)) {
    yield* streams;
  }
}

export function readInfo(info: json.Json): StreamInfo {
  return {
    messages: json.number(info.messages),
    bytes: json.number(info.bytes),
    firstId: json.number(info.first_id),
    lastId: json.number(info.last_id),
    groups: json.objects(info.groups).map(readGroup),
    generation: json.number(info.generation),
    retain: json.string(info.retain) as Retention,
    delayed: json.number(info.delayed),
  };
}

function readGroup(group: json.Json): GroupInfo {
  return json.present({
    name: json.string(group.name),
    pending: json.number(group.pending),
    backlog: json.number(group.backlog),
    waiting: json.number(group.waiting),
    dead: json.number(group.dead),
    missed: json.number(group.missed),
    oldestWaitingMs: json.number(group.oldest_waiting_ms),
    maxDeliveries: json.optional(json.number, group.max_deliveries),
    backoffMs: json.number(group.backoff_ms),
    jitter: json.boolean(group.jitter),
    delayed: json.number(group.delayed),
  });
}
