import { atomic, batch } from "./batches.js";
import { type Bytes, type Data, toJson } from "./bytes.js";
import type { CallOptions, WriteOptions } from "./call.js";
import { type ClientOptions, Core } from "./core.js";
import { type RingfortError, unsent } from "./errors.js";
import * as json from "./json.js";
import { KeptKey } from "./keep-alive.js";
import {
  count,
  deletePrefix,
  type ItemPage,
  type PageOptions,
  type RangeOptions,
  type ScanOptions,
  scan,
  scanPage,
} from "./listings.js";
import { LocalCopy, type LocalCopyOptions } from "./local-copy.js";
import { acquire, type LockOptions } from "./lock/acquire.js";
import { candidateOf } from "./lock/holder.js";
import type { Lock } from "./lock/lock.js";
import { type Entries, getMany, putMany } from "./many.js";
import { CALL, checkMembers, refuseMissing, WRITE } from "./members.js";
import {
  type Check,
  type Condition,
  type EachStrict,
  type Effect,
  type Expiry,
  type IncrementSettings,
  type Item,
  type Operation,
  type PutSettings,
  prepareCheck,
  prepareGiven,
  type Strict,
} from "./operations.js";
import { type GetOptions, getStale } from "./stale.js";
import { type ListedStream, listStreams } from "./stream/info.js";
import { Positions } from "./stream/messages.js";
import { Stream } from "./stream/stream.js";
import { type Transaction, transact, type Updater, update } from "./transaction.js";
import {
  channelTarget,
  keyTarget,
  type SubscribeOptions,
  Watch,
  type WatchOptions,
} from "./watch.js";

/** One result for each operation, in their order. */
export type Effects<Ops extends readonly Operation[], Else = never> = {
  -readonly [At in keyof Ops]: Effect<Ops[At]> | Else;
};

type PutOptions = PutSettings & WriteOptions;
type IncrementOptions = IncrementSettings & WriteOptions;
type ConditionOptions = Condition & WriteOptions;

/**
 * A client of a cluster. Create one, and share it: concurrent calls are gathered into batches.
 * A call is repeated on all endpoints until its deadline, and a write is applied at most once.
 * Calls fail with a {@link RingfortError}.
 */
export class Client implements Disposable {
  readonly #core: Core;
  readonly #positions = new Positions();

  /**
   * Sends nothing. Throws `invalid_argument` for a wrong setting, or a file that cannot be read.
   * @param url such as `https://ada:secret@db1,db2:7410?ca=ca.pem&timeout=10s`. Without it,
   * `RINGFORT_URL` and the other variables apply.
   */
  constructor(url?: string, options: ClientOptions = {}) {
    this.#core = new Core(url, options);
  }

  /** Throws unless a server answers, and accepts the client's credentials. */
  async ping(options: CallOptions = {}): Promise<void> {
    checkMembers(options, CALL);
    const read = async (response: Response) => json.objects((await json.body(response)).nodes);
    const path = "/v1/cluster/nodes";
    await this.#core.request({ operation: "ping", method: "GET", path, read }, options);
  }

  /** Returns nothing if the key is absent. */
  get(key: Data, options: GetOptions = {}): Promise<Item | undefined> {
    if (options?.stale || options?.maxStalenessMs !== undefined) {
      return getStale(this.#core, key, options);
    }
    return this.#core.operate({ op: "get", key }, options);
  }

  /** Returns the new version. Without `ttlMs` or `keepTtl`, it removes an earlier time to live. */
  put<O extends Strict<O, PutOptions>>(key: Data, value: Data, options?: O): Promise<number>;
  put(key: Data, value: Data, options: PutOptions = {}): Promise<number> {
    return this.#core.operate({ ...options, op: "put", key, value }, options);
  }

  /** As `put`, with the JSON of a value. Read it with `item.value.json()`. */
  putJson<O extends Strict<O, PutOptions>>(key: Data, value: unknown, options?: O): Promise<number>;
  putJson(key: Data, value: unknown, options: PutOptions = {}): Promise<number> {
    return writing(() => this.put(key, toJson(value), options));
  }

  /** Gets any number of keys, in their order. It is no snapshot. The timeout is for each batch. */
  getMany(keys: Iterable<Data>, options: CallOptions = {}): Promise<(Item | undefined)[]> {
    return getMany(this.#core, keys, options);
  }

  /**
   * Puts any number of keys, and returns their versions. The timeout is for each batch. It is not
   * atomic: if it throws after some puts have succeeded, the outcome is `unknown`.
   */
  putMany(entries: Entries, options: Expiry & CallOptions = {}): Promise<number[]> {
    return writing(() => putMany(this.#core, entries, options));
  }

  /** Puts a key, and keeps it from expiring until you close the result. The options are for that put. */
  keepAlive(key: Data, value: Data, ttlMs: number, options: CallOptions = {}): Promise<KeptKey> {
    return writing(() => KeptKey.open(this.#core, key, value, ttlMs, options));
  }

  /** Returns whether the key existed. */
  delete<O extends Strict<O, ConditionOptions>>(key: Data, options?: O): Promise<boolean>;
  delete(key: Data, options: ConditionOptions = {}): Promise<boolean> {
    return this.#core.operate({ ...options, op: "delete", key }, options);
  }

  /** Adds to a signed 64-bit number, and returns the sum. An absent key counts as 0. */
  increment<O extends Strict<O, IncrementOptions>>(key: Data, options?: O): Promise<bigint>;
  increment(key: Data, options: IncrementOptions = {}): Promise<bigint> {
    return this.#core.operate({ ...options, op: "increment", key }, options);
  }

  /** Sets the time to live; `null` removes it. Returns the new version, or throws `key_not_found`. */
  expire<O extends Strict<O, ConditionOptions>>(
    key: Data,
    ttlMs: number | null,
    options?: O,
  ): Promise<number>;
  expire(key: Data, ttlMs: number | null, options: ConditionOptions = {}): Promise<number> {
    return this.#core.operate({ ...options, op: "expire", key, ttlMs }, options);
  }

  /** Lists items in the byte order of their keys. It is no snapshot. The timeout is for each page. */
  scan(options: ScanOptions = {}): AsyncGenerator<Item, void> {
    return scan(this.#core, options);
  }

  /** Returns one page of a listing, and the cursor of the next page. */
  scanPage(options: PageOptions = {}): Promise<ItemPage> {
    return scanPage(this.#core, options);
  }

  count(options: RangeOptions = {}): Promise<number> {
    return count(this.#core, options);
  }

  /** Returns the number of deleted keys. It is not atomic. An empty prefix is refused. */
  deletePrefix(prefix: Data, options: CallOptions = {}): Promise<number> {
    return writing(() => deletePrefix(this.#core, prefix, options));
  }

  /** Applies all operations or none. Their keys need the same hash tag. */
  batch<const Ops extends EachStrict<Ops, Operation>>(
    operations: Ops,
    options: WriteOptions & { atomic: true },
  ): Promise<Effects<Ops>>;
  /**
   * Sends up to 1,000 operations, and returns a result for each, or the error `precondition_failed`.
   * If an operation fails for another reason, it throws a `BatchError`, which has all results.
   * Operations on one key take effect in order.
   */
  batch<const Ops extends EachStrict<Ops, Operation>>(
    operations: Ops,
    options?: WriteOptions & { atomic?: boolean },
  ): Promise<Effects<Ops, RingfortError>>;
  batch(operations: Operation[], options: WriteOptions & { atomic?: boolean } = {}) {
    return writing<unknown>(() => {
      checkMembers(options, [...WRITE, "atomic"]);
      const prepared = operations.map((it) => prepareGiven(it, this.#core.prefix));
      if (options.atomic) return atomic(this.#core, undefined, prepared, options);
      return batch(this.#core, prepared, options, true);
    }, operations);
  }

  /** Applies all operations at one moment if all checks and conditions hold, and otherwise none. */
  txn<
    const Ops extends EachStrict<Ops, Operation>,
    const Checks extends EachStrict<Checks, Check> = [],
  >(transaction: { checks?: Checks; ops: Ops }, options?: WriteOptions): Promise<Effects<Ops>>;
  txn(transaction: { checks?: Check[]; ops: Operation[] }, options: WriteOptions = {}) {
    const send = () => {
      checkMembers(transaction, ["checks", "ops"], "a transaction");
      refuseMissing(transaction, ["checks"], "if you want no checks, leave it out or write []");
      checkMembers(options, WRITE);
      const { checks = [], ops } = transaction;
      const { prefix } = this.#core;
      const prepared = checks.map((check) => prepareCheck(check, prefix));
      const operations = ops.map((operation) => prepareGiven(operation, prefix));
      return atomic(this.#core, prepared, operations, options);
    };
    return writing(send, transaction?.ops);
  }

  /**
   * Runs a function, and commits its writes if nothing that it has read has changed. Otherwise it
   * runs the function again, for up to 30 s, so the function should have no other effects. Its error
   * is thrown only if its reads were consistent. The timeout is for each request.
   */
  transact<T>(body: (txn: Transaction) => T | Promise<T>, options: CallOptions = {}): Promise<T> {
    return transact(this.#core, body, options);
  }

  /**
   * As `transact`, for one key. The function gets the value and returns the new one, or `DELETE`
   * to delete the key. If it returns nothing, the call fails. The time to live stays. Returns the new value.
   */
  update(key: Data, updater: Updater, options: CallOptions = {}): Promise<Bytes | undefined> {
    return update(this.#core, key, updater, options);
  }

  /** Watches a key or a prefix. No change after its return is missed. */
  async watch(
    target: { key: Data } | { prefix: Data },
    options: WatchOptions = {},
  ): Promise<Watch> {
    checkMembers(target, ["key", "prefix"], "the target");
    checkMembers(options, [...CALL, "from", "keysOnly"]);
    return Watch.open(this.#core, keyTarget(this.#core.prefix, target, options.keysOnly), options);
  }

  /** Copies all keys with a prefix, and keeps them current until it is closed or `signal` aborts. */
  localCopy(prefix: Data, options: LocalCopyOptions = {}): Promise<LocalCopy> {
    return LocalCopy.open(this.#core, prefix, options);
  }

  /** Sends a message to all subscribers of a channel, and returns its version. */
  publish(channel: Data, value: Data, options: WriteOptions = {}): Promise<number> {
    return this.#core.operate({ op: "publish", key: channel, value }, options);
  }

  /** Watches one channel, or all with a prefix. The `key` of a message is its channel. */
  async subscribe(
    target: { channel: Data } | { prefix: Data },
    options: SubscribeOptions = {},
  ): Promise<Watch> {
    checkMembers(target, ["channel", "prefix"], "the target");
    checkMembers(options, [...CALL, "from"]);
    return Watch.open(this.#core, channelTarget(this.#core.prefix, target), options);
  }

  /** Sends nothing. */
  stream(name: Data): Stream {
    return new Stream(this.#core, name, this.#positions);
  }

  /** Lists the streams that you may read, in the order of their names. */
  listStreams(options: { prefix?: Data } & CallOptions = {}): AsyncGenerator<ListedStream, void> {
    return listStreams(this.#core, options);
  }

  /**
   * Waits for a lock, and renews it. Throws `lock_held` when the wait is over, and `lock_refused` if
   * a node evicts. After another error, the key may be taken for one time to live.
   */
  lock(key: Data, options: LockOptions = {}): Promise<Lock> {
    return acquire(this.#core, key, undefined, options);
  }

  /** As `lock`, with a value that `leader` shows, such as an address. */
  elect(key: Data, value: Data, options: LockOptions = {}): Promise<Lock> {
    return acquire(this.#core, key, value, options);
  }

  /** Returns the value of the present leader, or nothing if there is none. */
  async leader(key: Data, options: CallOptions = {}): Promise<Bytes | undefined> {
    checkMembers(options, CALL);
    const item = await this.#core.operate({ op: "get", key }, options);
    return item && candidateOf(item.value);
  }

  /**
   * Cancels all calls, watches and consumers. Locks count as lost, and are left to expire.
   * A consumer still acknowledges or gives back its jobs, so await its end.
   */
  close(): void {
    this.#core.close();
  }

  [Symbol.dispose](): void {
    this.close();
  }
}

/** Gives an outcome to the errors from before sending, unless the operations are all gets. */
async function writing<T>(send: () => Promise<T>, operations?: readonly Operation[]): Promise<T> {
  try {
    return await send();
  } catch (error) {
    throw operations?.every((it) => it?.op === "get") ? error : unsent(error);
  }
}
