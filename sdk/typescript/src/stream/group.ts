// The requests of a consumer group.

import type { CallOptions, WriteOptions } from "../call.js";
import { invalid } from "../errors.js";
import * as json from "../json.js";
import { pages } from "../listings.js";
import { CALL, checkMembers, WRITE, whole } from "../members.js";
import { duration } from "../time.js";
import { type Message, readMessage, type WaitOptions, waiting } from "./messages.js";
import { type Route, reading } from "./route.js";

export const LEASE_MS = 30_000;
/** The most messages of a claim, and the most receipts or ids of another request. */
export const MESSAGES_MAX = 1000;

export interface Delivery extends Message {
  /** Acknowledges, extends or releases the message, until its next claim. */
  receipt: string;
  /** How often the message was claimed, from 1. */
  deliveries: number;
}

export interface DeadMessage {
  id: number;
  deliveries: number;
}

export interface PendingMessage extends DeadMessage {
  /** What is left of the lease. */
  leaseMs: number;
}

export interface GroupSettings {
  /** The first message of a new group, which can be an id. `beginning` by default. */
  start?: "beginning" | "end" | number;
  /** After so many deliveries without an acknowledgement, a message is dead. By default never. */
  maxDeliveries?: number;
  /** The delay after the first failed delivery. It doubles with each further one, up to an hour. */
  backoffMs?: number;
}

export interface ClaimOptions extends WaitOptions {
  /** A message without an acknowledgement is delivered again after this time. 30,000 by default. */
  leaseMs?: number;
}

export interface Claimed {
  deliveries: Delivery[];
  /** The group's backoff. It is present only if the cluster can extend and release. */
  backoffMs?: number;
  missed: number;
}

/** For each receipt or id, whether it was accepted. `wasInDoubt`: an earlier attempt may have used it. */
export type Verdicts = { value: boolean[]; wasInDoubt: boolean };

export class Group {
  readonly #route: Route;

  constructor(route: Route) {
    this.#route = route;
  }

  async configure(options: GroupSettings & CallOptions): Promise<boolean> {
    const names = [...CALL, "start", "maxDeliveries", "backoffMs"];
    const { value } = await this.#route.write(options, names, () => {
      const { start, maxDeliveries: max, backoffMs } = options;
      const body = JSON.stringify({
        start: typeof start === "number" ? whole(start, "start") : start,
        max_deliveries: max === undefined ? undefined : whole(max, "maxDeliveries", 1),
        backoff: optionalDuration(backoffMs, "backoffMs", 0),
      });
      const read = reading((answer) => json.boolean(answer.created));
      return { ...this.#route.to("configureGroup"), method: "PUT", body, read };
    });
    return value;
  }

  async claim(options: ClaimOptions): Promise<Claimed> {
    const read = reading((answer) => ({
      deliveries: json.objects(answer.items).map((item) => ({
        ...readMessage(item),
        receipt: json.string(item.receipt),
        deliveries: json.number(item.deliveries),
      })),
      backoffMs: json.optional(json.number, answer.backoff_ms),
      missed: json.optional(json.number, answer.missed) ?? 0,
    }));
    const names = [...CALL, "limit", "waitMs", "leaseMs"];
    const { value } = await this.#route.write(options, names, () => {
      const leaseMs = duration(options.leaseMs ?? LEASE_MS, "leaseMs");
      const { query, waitsUntil } = waiting(options);
      const target = this.#route.to("claim", `/claim?lease=${leaseMs}ms&${query}`);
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

  release(receipts: readonly string[], options: { delayMs?: number } & WriteOptions) {
    return this.#judge("release", receipts, options, ["delayMs"], () => ({
      receipts,
      delay: optionalDuration(options.delayMs, "delayMs", 0),
    }));
  }

  decide(action: "retry" | "discard", ids: readonly number[], options: WriteOptions) {
    return this.#judge(action, ids, options, [], () => ({
      ids: ids.map((id) => whole(id, "the id of a message")),
    }));
  }

  pending(options: CallOptions): AsyncGenerator<PendingMessage, void> {
    return this.#list("pending", options, (item) => ({
      ...readCounted(item),
      leaseMs: json.number(item.lease_ms),
    }));
  }

  dead(options: CallOptions): AsyncGenerator<DeadMessage, void> {
    return this.#list("dead", options, readCounted);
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

function readCounted(item: json.Json): DeadMessage {
  return { id: json.number(item.id), deliveries: json.number(item.deliveries) };
}
