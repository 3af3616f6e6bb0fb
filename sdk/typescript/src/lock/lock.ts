// A lock is a key with a time to live, whose value begins with the random id of its holder.
//
// - The holder gives up first. Its deadline counts from before the latest confirmed put was sent.
// - Lost is lost. No renewal revives a lock whose deadline has passed.
// - Only the own key changes. Each renewal and release names a version at which it had the id.

import { Bytes } from "../bytes.js";
import { hasCode, RingfortError, withKey } from "../errors.js";
import { checkMembers } from "../members.js";
import { type Check, prefixOfCheckKey } from "../operations.js";
import { onAbort, Scope } from "../signals.js";
import { jittered, now, sleep, sleepUntil } from "../time.js";
import { warn } from "../warnings.js";
import { checkEviction, EvictionUnknown } from "./eviction.js";
import type { Holder, Tenure } from "./holder.js";

const RETRY_PAUSE_MAX_MS = 1000;
const EVICTION_INTERVAL_MS = 10_000;
const RELEASE_ATTEMPTS = 3;
const REMOVED = "its key was deleted or overwritten";

/** An acquired lock. It is renewed, and keeps the process alive, until it is released or lost. */
export class Lock implements AsyncDisposable {
  /** The version of the acquiring put. Each later holder of this key has a higher one. */
  readonly fencingNumber: number;
  readonly #holder: Holder;
  readonly #lost = new AbortController();
  /** Lasts while the lock is renewed. */
  readonly #renewing: Scope;
  #tenure: Tenure;
  /** Why the latest renewal has failed. */
  #failure?: unknown;
  /** `release` was called, so the lock is no longer renewed. */
  #isGivenUp = false;
  /** The release that is under way or final. There is none after a failure that may pass. */
  #release?: Promise<void>;
  #mayBeDeleted = false;

  /** @internal */
  constructor(holder: Holder, fencingNumber: number, tenure: Tenure) {
    this.fencingNumber = fencingNumber;
    this.#holder = holder;
    this.#tenure = tenure;
    this.#renewing = new Scope(holder.core.closing);
    const { signal } = this.#renewing;
    onAbort(signal, () => this.#lose("its client was closed"));
    void this.#renew(signal);
    void this.#watchEviction(signal);
    void sleepUntil(() => this.#tenure.deadline, signal).then(() => this.#isHeld());
  }

  /** Aborts when the lock is lost, with an error `lock_lost` as its reason. A release leaves it. */
  get signal(): AbortSignal {
    // Timers are late after a blocked event loop or a suspension.
    this.#isHeld();
    return this.#lost.signal;
  }

  /** For how long the lock is safe without a further renewal. 0: it is lost or released. */
  get remainingMs(): number {
    return this.#isHeld() ? Math.max(0, this.#tenure.deadline - now()) : 0;
  }

  /** Lets a transaction succeed only while this holder has the lock. */
  get check(): Check {
    const key = new Bytes(this.#holder.key);
    prefixOfCheckKey.set(key, this.#holder.core.prefix);
    return { key, ifValue: new Bytes(this.#holder.value) };
  }

  /**
   * Ends the renewal, and deletes the key if it is still this holder's. Throws `lock_lost` if the
   * lock was lost before. After another error, call `release` again, or the key stays until it expires.
   */
  async release(options: { signal?: AbortSignal } = {}): Promise<void> {
    checkMembers(options, ["signal"]);
    if (!this.#release) {
      const mayDelete = this.#isGivenUp || this.#isHeld();
      this.#release = mayDelete
        ? this.#delete(options.signal).catch((error) => {
            if (!hasCode(error, "lock_lost")) this.#release = undefined;
            throw error;
          })
        : Promise.reject(this.#lost.signal.reason);
      this.#isGivenUp = true;
      this.#renewing.close();
    }
    return this.#release;
  }

  /** Releases the lock, unless `release` has done so. */
  async [Symbol.asyncDispose](): Promise<void> {
    if (!this.#isGivenUp) return this.release();
    if (this.#release) return;
    // The program has seen the first release fail, and does not expect another error.
    await this.release().catch((error) => warn(`a lock stays until it expires: ${error}`));
  }

  #isHeld(): boolean {
    if (now() >= this.#tenure.deadline) this.#lose("it was not renewed in time", this.#failure);
    return !this.#lost.signal.aborted && !this.#isGivenUp;
  }

  #lose(why: string, cause?: unknown): void {
    if (this.#lost.signal.aborted || this.#isGivenUp) return;
    this.#lost.abort(withKey(lost(why, cause), this.#holder.key));
    this.#renewing.close();
  }

  async #renew(signal: AbortSignal): Promise<void> {
    const holder = this.#holder;
    for (;;) {
      await sleepUntil(() => this.#tenure.due, signal);
      if (!this.#isHeld()) return;
      try {
        const next = await holder.put(this.#tenure.version, signal).catch(async (error) => {
          if (!hasCode(error, "precondition_failed")) throw error;
          // A renewal whose answer was lost may have raised the version.
          const version = await holder.ownVersion(signal);
          return version === undefined ? undefined : { ...this.#tenure, version };
        });
        if (!this.#isHeld()) return;
        if (!next) return this.#lose(REMOVED);
        [this.#tenure, this.#failure] = [next, undefined];
      } catch (error) {
        // Also after a refusal: the program may replace its credentials in time.
        this.#failure = error;
        await sleep(jittered(Math.min(holder.ttlMs / 30, RETRY_PAUSE_MAX_MS)), signal);
      }
    }
  }

  async #watchEviction(signal: AbortSignal): Promise<void> {
    const { core, ttlMs } = this.#holder;
    while (!signal.aborted) {
      await sleep(Math.max(EVICTION_INTERVAL_MS, ttlMs / 3), signal);
      await checkEviction(core, { signal }).catch((error) => {
        // A check without an answer ends no lock: renewals decide whether the cluster is reachable.
        if (error instanceof EvictionUnknown || !hasCode(error, "lock_refused")) return;
        this.#lose("a node has begun to evict keys", error);
      });
    }
  }

  async #delete(signal?: AbortSignal): Promise<void> {
    let { version } = this.#tenure;
    const isOver = () => now() >= this.#tenure.deadline;
    const end = now() + this.#holder.core.timeoutMs;
    for (let attempt = 1; ; attempt++) {
      let isAnswered = false;
      const error = await this.#holder.delete(version, signal).catch((it: RingfortError) => it);
      if (!error) return;
      this.#mayBeDeleted ||= error.outcome === "unknown";
      if (this.#mayBeDeleted || error.code === "precondition_failed") {
        // If this read fails, the next attempt or its error follows.
        const own = await this.#holder.ownVersion(signal).catch(() => null);
        isAnswered = own !== null;
        // After the deadline, the key may simply have expired.
        if (own === undefined && (this.#mayBeDeleted || isOver())) return;
        if (own === undefined) throw withKey(lost(REMOVED), this.#holder.key);
        version = own ?? version;
      }
      const mayRetry = error.code !== "cancelled" && (isAnswered || now() < end);
      if (attempt < RELEASE_ATTEMPTS && !isOver() && mayRetry) continue;
      throw this.#mayBeDeleted ? Object.assign(error, { outcome: "unknown" }) : error;
    }
  }
}

function lost(why: string, cause?: unknown): RingfortError {
  return new RingfortError("lock_lost", `the lock is lost: ${why}`, { cause });
}
