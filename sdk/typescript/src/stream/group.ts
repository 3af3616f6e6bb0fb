// The requests of a consumer group.

import type { CallOptions, WriteOptions } from "../call.js";
import { hasCode, invalid } from "../errors.js";
import * as json from "../json.js";
import { pages } from "../listings.js";
import { CALL, checkMembers, WRITE, whole } from "../members.js";
import { duration } from "../time.js";
import { errorText } from "./error-text.js";
import { type Message, readMessage, type WaitOptions, waiting } from "./messages.js";
import { type Route, reading } from "./route.js";

export const LEASE_MS = 30_000;
/** The most messages of a claim, and the most receipts or ids of another request. */
export const MESSAGES_MAX = 1000;
/** The `maxDeliveries` that removes the limit of a group. */
export const NO_LIMIT = "none" as const;

export interface Delivery extends Message {
  /** Acknowledges, extends or releases the message, until its next claim. */
  receipt: string;
  /** How often the message was claimed, from 1. */
  deliveries: number;
}

/** `read({ after: id - 1, limit: 1, generation: 0 })` returns its value. */
export interface ListedMessage {
  id: number;
  deliveries: number;
}

export interface DeadMessage extends ListedMessage {
  /** Why the last delivery has failed, if the group knows that. */
  error?: string;
  failedAt?: Date;
}

export interface DelayedMessage extends ListedMessage {
  /** What is left of the delay. */
  delayMs: number;
}

export interface WaitingMessage extends DeadMessage, DelayedMessage {}

export interface PendingMessage extends ListedMessage {
  /** What is left of the lease. */
  leaseMs: number;
}

/** A setting that you leave out keeps its value. A new group has no limit, backoff or jitter. */
export interface GroupSettings {
  /** The first message of a new group, which can be an id. `beginning` by default. */
  start?: "beginning" | "end" | number;
  /** After so many deliveries without an acknowledgement, a message is dead. `NO_LIMIT`: never. */
  maxDeliveries?: number | typeof NO_LIMIT;
  /** The delay after the first failed delivery; 0: none. It doubles with each further one, up to an hour. */
  backoffMs?: number;
  /** Spreads each backoff between half and all of its length. */
  jitter?: boolean;
}

/** All settings of a group, after a change. */
export interface ConfiguredGroup {
  /** Whether the group is new. */
  created: boolean;
  /** It is absent if the group has no limit. */
  maxDeliveries?: number;
  backoffMs: number;
  jitter: boolean;
}

export interface ReleaseOptions extends WriteOptions {
  /** Replaces the group's backoff. */
  delayMs?: number;
  /** Why the jobs have failed: a string, or whatever was thrown. The group keeps 1,024 bytes. */
  error?: unknown;
  /** The deliveries do not count, and have no backoff. It excludes `error`. */
  unstarted?: boolean;
}

export interface ClaimOptions extends WaitOptions {
  /** A message without an acknowledgement is delivered again after this time. 30,000 by default. */
  leaseMs?: number;
}

export interface ClaimResult {
  deliveries: Delivery[];
  /** The group has further messages, but is at its limit of 1,000 pending messages. */
  full: boolean;
}

export interface Claimed extends ClaimResult {
  /** That of the stream. Only a claim with deliveries has it. */
  generation?: number;
  /** The group's backoff. It is 0 in a claim without deliveries. */
  backoffMs: number;
  missed: number;
  /** The group exists, and the cluster accepts claims that must not create it. */
  groupExists: boolean;
}

/** For each receipt or id, whether it was accepted. `wasInDoubt`: an earlier attempt may have used it. */
export type Verdicts = { value: boolean[]; wasInDoubt: boolean };

export class Group {
  readonly #route: Route;

  constructor(route: Route) {
    this.#route = route;
  }

  async configure(options: GroupSettings & CallOptions): Promise<ConfiguredGroup> {
    const names = [...CALL, "start", "maxDeliveries", "backoffMs", "jitter"];
    const sent = this.#route.write(options, names, () => {
      const { start, maxDeliveries: max, backoffMs, jitter } = options;
      const body = JSON.stringify({
        start: typeof start === "number" ? whole(start, "start") : start,
        max_deliveries:
          max === undefined || max === NO_LIMIT ? max : whole(max, "maxDeliveries", 1),
        backoff: optionalDuration(backoffMs, "backoffMs", 0),
        jitter,
      });
      const read = reading((answer) =>
        json.present({
          created: json.boolean(answer.created),
          maxDeliveries: json.optional(json.number, answer.max_deliveries),
          backoffMs: json.number(answer.backoff_ms),
          jitter: json.boolean(answer.jitter),
        }),
      );
      return { ...this.#route.to("configureGroup"), method: "PATCH", body, read };
    });
    const { value } = await sent.catch((error) => {
      if (hasCode(error, "method_not_allowed")) {
        error.message += "; configureGroup needs nodes and routers of version 0.5.0 or later";
      }
      throw error;
    });
    return value;
  }

  async claim(options: ClaimOptions, mayCreate = true): Promise<Claimed> {
    const read = reading((answer) => ({
      deliveries: json.objects(answer.items).map((item) => ({
        ...readMessage(item),
        receipt: json.string(item.receipt),
        deliveries: json.number(item.deliveries),
      })),
      backoffMs: json.optional(json.number, answer.backoff_ms) ?? 0,
      missed: json.optional(json.number, answer.missed) ?? 0,
      generation: json.optional(json.number, answer.generation),
      full: answer.full === true,
      groupExists: answer.group_exists === true,
    }));
    const names = [...CALL, "limit", "waitMs", "leaseMs"];
    const { value } = await this.#route.write(options, names, () => {
      const leaseMs = duration(options.leaseMs ?? LEASE_MS, "leaseMs");
      const { query, waitsUntil } = waiting(options);
      const create = mayCreate ? "" : "create=false&";
      const target = this.#route.to("claim", `/claim?lease=${leaseMs}ms&${create}${query}`);
      return { ...target, method: "POST", waitsUntil, read };
    });
    return value;
  }

  ack(receipts: readonly string[], options: WriteOptions): Promise<Verdicts> {
    return this.#judge("ack", receipts, options, [], () => ({ receipts }));
  }

  extend(receipts: readonly string[], options: { leaseMs?: number } & WriteOptions) {
    return this.#judge("extend", receipts, options, ["leaseMs"], () => ({
      receipts,
      lease: optionalDuration(options.leaseMs, "leaseMs", 1),
    }));
  }

  /** If these leases run out, their messages' errors name a timeout. No lease changes. */
  markTimedOut(receipts: readonly string[], options: CallOptions) {
    const members = { receipts, lease: "1ms", timed_out: true };
    return this.#judge("extend", receipts, options, [], () => members);
  }

  release(receipts: readonly string[], options: ReleaseOptions) {
    return this.#judge("release", receipts, options, ["delayMs", "error", "unstarted"], () => ({
      receipts,
      delay: optionalDuration(options.delayMs, "delayMs", 0),
      error: options.error === undefined ? undefined : errorText(options.error),
      unstarted: options.unstarted || undefined,
    }));
  }

  decide(action: "retry" | "discard", ids: readonly number[], options: WriteOptions) {
    return this.#judge(action, ids, options, [], () => ({
      ids: ids.map((id) => whole(id, "the id of a message")),
    }));
  }

  async decideAll(action: "retry" | "discard", options: WriteOptions): Promise<number> {
    const { value } = await this.#route.write(options, WRITE, () => ({
      ...this.#route.to(`${action}All`, `/${action}`),
      method: "POST",
      body: JSON.stringify({ all: true }),
      read: reading((answer) => json.number(answer.count)),
    }));
    return value;
  }

  pending(options: CallOptions): AsyncGenerator<PendingMessage, void> {
    return this.#list("pending", options, (item) => ({
      ...readCounted(item),
      leaseMs: json.number(item.lease_ms),
    }));
  }

  dead(options: CallOptions): AsyncGenerator<DeadMessage, void> {
    return this.#list("dead", options, readFailed);
  }

  waiting(options: CallOptions): AsyncGenerator<WaitingMessage, void> {
    return this.#list("waiting", options, (item) => ({
      ...readFailed(item),
      ...readDelayed(item),
    }));
  }

  delayed(options: CallOptions): AsyncGenerator<DelayedMessage, void> {
    return this.#list("delayed", options, readDelayed);
  }

  backlog(options: CallOptions): AsyncGenerator<ListedMessage, void> {
    return this.#list("backlog", options, readCounted);
  }

  async *#list<T>(
    state: string,
    options: CallOptions,
    read: (item: json.Json) => T,
  ): AsyncGenerator<T, void> {
    checkMembers(options, CALL);
    const target = this.#route.to(state, `/${state}?limit=${MESSAGES_MAX}&`);
    const content = (page: json.Json) => json.objects(page.items).map(read);
    for await (const items of pages(this.#route.core, { ...target, content }, options))
      yield* items;
  }

  /** Sends a request that has a result for each of its subjects. */
  async #judge(
    action: string,
    subjects: readonly unknown[],
    options: WriteOptions,
    names: string[],
    members: () => object,
  ): Promise<Verdicts> {
    const length = subjects?.length;
    if (length === 0) return { value: [], wasInDoubt: false };
    const read = async (response: Response) =>
      json.objects((await json.body(response)).results, length).map((it) => it.status === 200);
    return this.#route.write(options, [...WRITE, ...names], () => {
      if (!Array.isArray(subjects)) throw invalid(`${action} takes an array`);
      const body = JSON.stringify(members());
      return { ...this.#route.to(action, `/${action}`), method: "POST", body, read };
    });
  }
}

function optionalDuration(ms: number | undefined, what: string, min: number): string | undefined {
  return ms === undefined ? undefined : `${duration(ms, what, min)}ms`;
}

function readFailed(item: json.Json): DeadMessage {
  return json.present({
    ...readCounted(item),
    error: json.optional(json.string, item.error),
    failedAt: json.optional(json.date, item.failed_at),
  });
}

function readDelayed(item: json.Json): DelayedMessage {
  return { ...readCounted(item), delayMs: json.number(item.delay_ms) };
}

function readCounted(item: json.Json): ListedMessage {
  return { id: json.number(item.id), deliveries: json.number(item.deliveries) };
}
