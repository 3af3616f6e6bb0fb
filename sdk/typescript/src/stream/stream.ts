import { type Data, ownName } from "../bytes.js";
import type { CallOptions, WriteOptions } from "../call.js";
import type { Core } from "../core.js";
import { invalid } from "../errors.js";
import * as json from "../json.js";
import { CALL, checkMembers, refuseMissing, WRITE, whole } from "../members.js";
import type { AppendSettings } from "../operations.js";
import { type ConsumeOptions, Consumer, type Job } from "./consumer.js";
import {
  type ClaimOptions,
  type ClaimResult,
  type ConfiguredGroup,
  type DeadMessage,
  type DelayedMessage,
  type Delivery,
  Group,
  type GroupSettings,
  type ListedMessage,
  type PendingMessage,
  type ReleaseOptions,
  type WaitingMessage,
} from "./group.js";
import { type Retention, readInfo, type StreamInfo } from "./info.js";
import { type Page, type Positions, Reader, type ReadOptions } from "./messages.js";
import { Route, reading } from "./route.js";

export interface Trimmed {
  /** The number of messages that the last attempt has removed. */
  trimmed: number;
  firstId: number;
}

/**
 * Keeps messages in order, and shares them among the consumers of each group.
 *
 * `ack`, `release`, `retry` and `discard` take up to 1,000 receipts or ids. They also return `false`
 * if an attempt whose answer was lost has succeeded, unless you give them an `idempotencyKey`.
 */
export class Stream {
  readonly #route: Route;
  readonly #reader: Reader;

  /** @internal */
  constructor(core: Core, name: Data, positions: Positions) {
    this.#route = new Route(core, ownName(name));
    this.#reader = new Reader(this.#route, positions);
  }

  /** Returns the id of the message. The first append creates the stream. */
  append(value: Data, options: AppendSettings & WriteOptions = {}): Promise<number> {
    const { core, stream: key } = this.#route;
    return core.operate({ ...options, op: "append", key, value }, options);
  }

  /**
   * A stream that does not exist is empty. Throws `history_gone` if `after` is beyond the stream's
   * end, or if the stream was deleted, created again or restored since the previous read.
   */
  read(options: ReadOptions = {}): Promise<Page> {
    return this.#reader.read(options);
  }

  /**
   * Runs the handler for each message of a group, and extends the lease meanwhile. The message is
   * acknowledged if the handler succeeds, and otherwise given back for a later delivery. It outlasts
   * outages, and returns when the signal aborts or the client is closed. Running handlers are awaited
   * unless they are stuck. Throws `stuck` if stuck handlers have taken all of `concurrency`, and
   * `conflict` with the cause `group_deleted` if the group or the stream is deleted.
   */
  async consume(
    group: string,
    handler: (job: Job) => unknown,
    options: ConsumeOptions = {},
  ): Promise<void> {
    return new Consumer(this.#routeOf(group), handler, options).run();
  }

  /** Creates a group, or changes the settings that you name. Returns all its settings. */
  configureGroup(
    group: string,
    options: GroupSettings & CallOptions = {},
  ): Promise<ConfiguredGroup> {
    return this.#group(group).configure(options);
  }

  /** Takes messages for a lease. The first claim creates the group. */
  async claim(group: string, options: ClaimOptions = {}): Promise<Delivery[]> {
    return (await this.#group(group).claim(options)).deliveries;
  }

  /** As `claim`, and tells a group that is full from a group that has nothing to deliver. */
  async claimWithStatus(group: string, options: ClaimOptions = {}): Promise<ClaimResult> {
    const { deliveries, full } = await this.#group(group).claim(options);
    return { deliveries, full };
  }

  /** Finishes messages. Returns for each receipt whether it was valid. */
  async ack(
    group: string,
    receipts: readonly string[],
    options: WriteOptions = {},
  ): Promise<boolean[]> {
    return (await this.#group(group).ack(receipts, options)).value;
  }

  /** Lets leases end `leaseMs` from now, by default 30,000. Returns for each receipt whether it is valid. */
  async extend(
    group: string,
    receipts: readonly string[],
    options: { leaseMs?: number } & WriteOptions = {},
  ): Promise<boolean[]> {
    return (await this.#group(group).extend(receipts, options)).value;
  }

  /**
   * Gives messages back, to be delivered again after `delayMs`, or else after the group's backoff.
   * Returns for each receipt whether it was valid.
   */
  async release(
    group: string,
    receipts: readonly string[],
    options: ReleaseOptions = {},
  ): Promise<boolean[]> {
    return (await this.#group(group).release(receipts, options)).value;
  }

  /** Lists the messages that are leased. Throws `key_not_found` if the group does not exist. */
  pending(group: string, options: CallOptions = {}): AsyncGenerator<PendingMessage, void> {
    return this.#group(group).pending(options);
  }

  /** As `pending`, for the messages that have used up the group's `maxDeliveries`. */
  dead(group: string, options: CallOptions = {}): AsyncGenerator<DeadMessage, void> {
    return this.#group(group).dead(options);
  }

  /** As `pending`, for the messages that have failed and will return, the earliest first. */
  waiting(group: string, options: CallOptions = {}): AsyncGenerator<WaitingMessage, void> {
    return this.#group(group).waiting(options);
  }

  /** As `pending`, for the messages whose delay has not passed, the earliest first. */
  delayed(group: string, options: CallOptions = {}): AsyncGenerator<DelayedMessage, void> {
    return this.#group(group).delayed(options);
  }

  /** As `pending`, for the messages that are ready and were never delivered. */
  backlog(group: string, options: CallOptions = {}): AsyncGenerator<ListedMessage, void> {
    return this.#group(group).backlog(options);
  }

  /** Delivers dead messages again, with a new count. Returns for each id whether it was dead. */
  async retry(
    group: string,
    ids: readonly number[],
    options: WriteOptions = {},
  ): Promise<boolean[]> {
    return (await this.#group(group).decide("retry", ids, options)).value;
  }

  /** Drops pending, waiting, delayed or dead messages. Returns for each id whether it was one. */
  async discard(
    group: string,
    ids: readonly number[],
    options: WriteOptions = {},
  ): Promise<boolean[]> {
    return (await this.#group(group).decide("discard", ids, options)).value;
  }

  /**
   * Retries all dead messages, and returns their number. Without an `idempotencyKey`, only the last
   * attempt is counted. After a `timeout` on a long list, call it again.
   */
  retryAll(group: string, options: WriteOptions = {}): Promise<number> {
    return this.#group(group).decideAll("retry", options);
  }

  /** As `retryAll`, but discards all dead messages. */
  discardAll(group: string, options: WriteOptions = {}): Promise<number> {
    return this.#group(group).decideAll("discard", options);
  }

  /** Chooses which messages the stream keeps. After a `timeout` on a long stream, call it again. */
  async setRetention(retain: Retention, options: CallOptions = {}): Promise<void> {
    await this.#route.write(options, CALL, () => {
      refuseMissing({ retain }, ["retain"], 'write "all" or "unacknowledged"');
      const body = JSON.stringify({ retain });
      const read = reading((answer) => json.string(answer.retain));
      return { ...this.#route.to("setRetention", "/settings"), method: "PUT", body, read };
    });
  }

  /**
   * Removes the messages `before` an id, or all but the newest `keep`, also if a group has not
   * finished them. After a `timeout` on a long stream, call it again.
   */
  async trim(
    bound: { before: number } | { keep: number },
    options: WriteOptions = {},
  ): Promise<Trimmed> {
    const { value } = await this.#route.write(options, WRITE, () => {
      checkMembers(bound, ["before", "keep"], "the bound");
      const [only, other] = Object.entries(bound);
      if (!only || other) throw invalid("give either before or keep");
      const body = JSON.stringify({ [only[0]]: whole(only[1], only[0]) });
      const read = reading((answer) => ({
        trimmed: json.number(answer.trimmed),
        firstId: json.number(answer.first_id),
      }));
      return { ...this.#route.to("trim", "/trim"), method: "POST", body, read };
    });
    return value;
  }

  /** Returns nothing if the stream does not exist. */
  async info(options: CallOptions = {}): Promise<StreamInfo | undefined> {
    checkMembers(options, CALL);
    const target = { ...this.#route.to("info", "/info"), mayBeAbsent: true };
    return this.#route.core.request({ ...target, method: "GET", read: reading(readInfo) }, options);
  }

  /** Deletes the stream with its groups. Returns whether it existed. */
  delete(options: CallOptions = {}): Promise<boolean> {
    return remove(this.#route, "deleteStream", options);
  }

  /** Returns whether the group existed. Its running consumers end with `group_deleted`. */
  deleteGroup(group: string, options: CallOptions = {}): Promise<boolean> {
    return remove(this.#routeOf(group), "deleteGroup", options);
  }

  #group(group: string): Group {
    return new Group(this.#routeOf(group));
  }

  #routeOf(group: string): Route {
    // Without a group, the path would be that of the whole stream.
    return new Route(this.#route.core, this.#route.stream, group ?? "");
  }
}

async function remove(route: Route, operation: string, options: CallOptions): Promise<boolean> {
  const read = reading((answer) => json.boolean(answer.deleted));
  const build = () => ({ ...route.to(operation), method: "DELETE", read }) as const;
  return (await route.write(options, CALL, build)).value;
}
