// Functions that read and then write. They commit with the versions that they have read as checks.

import { atomic } from "./batches.js";
import { Bytes, type Data, ownName, toBytes } from "./bytes.js";
import type { CallOptions } from "./call.js";
import type { Core } from "./core.js";
import { hasCode, invalid, RingfortError, unsent, withKey } from "./errors.js";
import { CALL, checkMembers, finished } from "./members.js";
import {
  type AppendSettings,
  type Check,
  type Item,
  keyOf,
  type Operation,
  type Prepared,
  type PreparedCheck,
  type PutSettings,
  prepare,
  prepareCheck,
  type Strict,
} from "./operations.js";
import { Scope } from "./signals.js";
import { now, sleep } from "./time.js";

/** No further run of a function begins after this time. */
const RETRY_TIMEOUT_MS = 30_000;
const PAUSE_MIN_MS = 2;
const PAUSE_MAX_MS = 200;

/** Records reads, and keeps writes until the commit. Until then, its reads may be inconsistent. */
export interface Transaction {
  /** The value that this transaction has written or read before, or else the present one. */
  get(key: Data): Promise<Bytes | undefined>;
  put(key: Data, value: Data, settings?: Pick<PutSettings, "ttlMs" | "keepTtl">): void;
  delete(key: Data): void;
  publish(channel: Data, value: Data): void;
  append(stream: Data, value: Data, settings?: AppendSettings): void;
  /** Lets the commit fail unless the check holds. The function does not run again for that. */
  require<C extends Strict<C, Check>>(check: C): void;
}

/** Why a run was not committed: the error's key has changed, or has stayed locked. */
interface Conflict {
  error: RingfortError;
}

/** The result with which the function of `update` deletes its key. */
export const DELETE = Symbol.for("ringfort.delete") as Deletion;

/** The compiler would widen a `unique symbol` that an asynchronous function returns. */
export type Deletion = symbol & { readonly description: "ringfort.delete" };

export type Updater = (value: Bytes | undefined) => Data | Deletion | Promise<Data | Deletion>;

export function transact<T>(
  core: Core,
  body: (transaction: Transaction) => T | Promise<T>,
  options: CallOptions,
): Promise<T> {
  return untilCommitted(core, options, async (limits) => {
    const run = new Run(core, limits);
    const work = async () => finished(await body(run), "not_applied");
    const [settled] = await Promise.allSettled([work()]);
    // The function's error may come from inconsistent reads, so they are checked all the same.
    const conflict = await run.end(settled.status === "fulfilled");
    if (conflict) return conflict;
    if (settled.status === "rejected") throw settled.reason;
    return { value: settled.value };
  });
}

export async function update(
  core: Core,
  name: Data,
  updater: Updater,
  options: CallOptions,
): Promise<Bytes | undefined> {
  const key = ownName(name);
  return untilCommitted<Bytes | undefined>(core, options, async (limits) => {
    const item = await core.operate({ op: "get", key }, limits).catch((error) => {
      throw unsent(error);
    });
    const result = finished(await updater(item?.value), "not_applied");
    const ifVersion = item?.version ?? 0;
    try {
      if (result === undefined || result === null) {
        const message = `the function of update has returned ${result}; return the new value, the old value to keep it, or the export DELETE to delete the key`;
        throw withKey(invalid(message), new Bytes(toBytes(key, "key")));
      }
      const value = result === DELETE ? undefined : new Bytes(toBytes(result as Data, "value"));
      if (value) await core.operate({ op: "put", key, value, keepTtl: true, ifVersion }, limits);
      else if (item) await core.operate({ op: "delete", key, ifVersion }, limits);
      return { value };
    } catch (error) {
      if (hasCode(error, "precondition_failed") && error.outcome !== "unknown") return { error };
      throw unsent(error);
    }
  });
}

/** Repeats `run` while it returns a conflict. */
async function untilCommitted<T>(
  core: Core,
  options: CallOptions,
  run: (limits: CallOptions) => Promise<{ value: T } | Conflict>,
): Promise<T> {
  try {
    checkMembers(options, CALL);
  } catch (error) {
    throw unsent(error);
  }
  const { signal, timeoutMs } = options;
  const end = now() + RETRY_TIMEOUT_MS;
  for (
    let runs = 1, pauseMs = PAUSE_MIN_MS;
    ;
    runs++, pauseMs = Math.min(2 * pauseMs, PAUSE_MAX_MS)
  ) {
    const result = await run({ signal, timeoutMs });
    if ("value" in result) return result.value;
    if (now() >= end) throw gaveUp(result, runs);
    const scope = new Scope(signal, core.closing);
    await sleep(Math.random() * pauseMs, scope.signal);
    scope.close();
  }
}

function gaveUp({ error }: Conflict, runs: number): RingfortError {
  const time = `${RETRY_TIMEOUT_MS / 1000} s of conflicts with other clients`;
  const message = `${error.message}; gave up after ${time}, in run ${runs}`;
  const { outcome, currentVersion, failedOp, failedCheck, requestId, key } = error;
  return new RingfortError(error.code, message, {
    key,
    outcome,
    currentVersion,
    failedOp,
    failedCheck,
    requestId,
  });
}

/** One run of a function. The keys of its maps are in base64. */
class Run implements Transaction {
  readonly #core: Core;
  readonly #options: CallOptions;
  readonly #reads = new Map<string, Item | undefined>();
  readonly #writes = new Map<
    string,
    { operation: Prepared; value?: Bytes; settings?: PutSettings }
  >();
  readonly #messages: Prepared[] = [];
  readonly #required: PreparedCheck[] = [];
  #hasEnded = false;

  constructor(core: Core, options: CallOptions) {
    this.#core = core;
    this.#options = options;
  }

  async get(name: Data): Promise<Bytes | undefined> {
    const { key } = this.#prepare({ op: "get", key: name });
    if (!this.#writes.has(key) && !this.#reads.has(key)) {
      const item = await this.#core.operate({ op: "get", key: name }, this.#options);
      if (!this.#reads.has(key)) this.#reads.set(key, item);
    }
    const value = (this.#writes.get(key) ?? this.#reads.get(key))?.value;
    return value && new Bytes(value);
  }

  put(key: Data, value: Data, settings: PutSettings = {}): void {
    checkMembers(settings, ["ttlMs", "keepTtl"]);
    let operation = this.#prepare({ ...settings, op: "put", key, value });
    // Only the last write of a key is sent, so it takes over the time to live of the one before.
    const earlier = settings.keepTtl ? this.#writes.get(operation.key) : undefined;
    if (earlier) operation = this.#prepare({ ...earlier.settings, op: "put", key, value });
    this.#writes.set(operation.key, {
      operation,
      value: new Bytes(toBytes(value, "value")),
      settings: { ...(earlier ? earlier.settings : settings) },
    });
  }

  delete(key: Data, settings?: unknown): void {
    // `forEach` passes an index here, which is no attempt to set a condition.
    if (typeof settings === "object") {
      throw invalid("a delete in a transaction takes no options; give its condition to require");
    }
    const operation = this.#prepare({ op: "delete", key });
    this.#writes.set(operation.key, { operation });
  }

  publish(key: Data, value: Data): void {
    this.#messages.push(this.#prepare({ op: "publish", key, value }));
  }

  append(key: Data, value: Data, settings: AppendSettings = {}): void {
    checkMembers(settings, ["ttlMs", "delayMs"]);
    this.#messages.push(this.#prepare({ ...settings, op: "append", key, value }));
  }

  require(check: Check): void {
    this.#refuseIfEnded();
    this.#required.push(prepareCheck(check, this.#core.prefix));
  }

  /** Checks the reads, and applies the rest if `commits`. Returns the conflict, if there is one. */
  async end(commits: boolean): Promise<Conflict | undefined> {
    this.#hasEnded = true;
    const required = commits ? this.#required : [];
    const writes = [...this.#writes.values()].map((write) => write.operation);
    const operations = commits ? [...writes, ...this.#messages] : [];
    // One read is a snapshot.
    if (this.#reads.size <= 1 && required.length + operations.length === 0) return undefined;
    const { prefix } = this.#core;
    const reads = [...this.#reads].map(([key, item]) =>
      prepareCheck({ key: keyOf({ key, prefix }), ifUnchanged: item }, prefix),
    );
    const checks = [...required, ...reads];
    try {
      await atomic(this.#core, checks, operations, this.#options);
      return undefined;
    } catch (error) {
      if (!(error instanceof RingfortError) || error.outcome === "unknown") throw error;
      const { code, failedCheck, failedOp } = error;
      const isOutdated = code === "precondition_failed" && (failedCheck ?? -1) >= required.length;
      const isLocked = code === "conflict" && (failedCheck ?? failedOp) !== undefined;
      if (!isOutdated && !isLocked) throw unsent(error);
      return { error };
    }
  }

  #prepare(operation: Operation): Prepared {
    this.#refuseIfEnded();
    return prepare(operation, this.#core.prefix);
  }

  #refuseIfEnded(): void {
    if (this.#hasEnded) throw invalid("the transaction has ended: await its calls in its function");
  }
}
