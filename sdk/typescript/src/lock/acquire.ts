// Waits for a lock, and takes it.

import { Bytes, type Data, toBytes } from "../bytes.js";
import type { Core } from "../core.js";
import { hasCode, isTransient, RingfortError, withKey } from "../errors.js";
import { checkMembers } from "../members.js";
import { Scope } from "../signals.js";
import { duration, jittered, now, sleep } from "../time.js";
import { keyTarget, Watch } from "../watch.js";
import { checkEviction, EvictionUnknown } from "./eviction.js";
import { Holder } from "./holder.js";
import { Lock } from "./lock.js";

const PAUSE_MIN_MS = 50;
const PAUSE_MAX_MS = 1000;
/** A watch that cannot connect again does not say so. */
const WATCH_MAX_MS = 10_000;
/** Are made whatever the wait: to settle an unknown outcome, or to learn whether a node evicts. */
const EXTRA_ATTEMPTS = 6;

export interface LockOptions {
  /** How long the lock outlives a holder that dies: 1 s to 1 day. 30,000 by default. */
  ttlMs?: number;
  /** How long to wait for a lock that is held; 0: not at all. By default without a limit. */
  waitMs?: number;
  /** Ends the wait. It has no effect on a lock that was acquired. */
  signal?: AbortSignal;
}

export async function acquire(
  core: Core,
  key: Data,
  candidate: Data | undefined,
  options: LockOptions,
): Promise<Lock> {
  checkMembers(options, ["ttlMs", "waitMs", "signal"]);
  const { ttlMs = 30_000, waitMs = Number.POSITIVE_INFINITY, signal } = options;
  const name = new Bytes(toBytes(key, "key"));
  // A name that no server takes is refused before the first request.
  core.prefix.name(name);
  const value = candidate === undefined ? undefined : new Bytes(toBytes(candidate, "value"));
  const ttl = duration(ttlMs, "the ttlMs of a lock", 1000, 86_400_000);
  const end = now() + duration(waitMs, "waitMs", 0, Number.POSITIVE_INFINITY);
  const scope = new Scope(signal, core.closing);
  try {
    const newHolder = () => new Holder(core, name, ttl, value);
    const contender = new Contender(core, name, newHolder, scope.signal);
    return await core.stayConnected(() => contender.contend(end));
  } catch (error) {
    throw withKey(error, name);
  } finally {
    scope.close();
  }
}

class Contender {
  /** The latest acquiring put that may have been applied, and its version once a read shows it. */
  #unsettled?: { holder: Holder; version?: number };
  #isChecked = false;

  constructor(
    readonly core: Core,
    readonly key: Bytes,
    readonly newHolder: () => Holder,
    readonly signal: AbortSignal,
  ) {}

  async contend(end: number): Promise<Lock> {
    let [extra, wasHeld, watches] = [0, false, true];
    for (let pauseMs = PAUSE_MIN_MS; ; pauseMs = Math.min(2 * pauseMs, PAUSE_MAX_MS)) {
      let error: unknown;
      try {
        return await this.#attempt();
      } catch (thrown) {
        error = hasCode(thrown, "precondition_failed") ? held() : thrown;
      }
      const isHeld = hasCode(error, "lock_held");
      const isUnknown = error instanceof EvictionUnknown;
      const passes = isUnknown || isTransient(error);
      const leftMs = end - now();
      wasHeld ||= isHeld;
      if (wasHeld && leftMs > 0 && isHeld && watches && !this.#unsettled) {
        watches = await this.#watchUntilFree(Math.min(leftMs, WATCH_MAX_MS));
      } else if (wasHeld && leftMs > 0 && (isHeld || passes)) {
        await sleep(Math.min(jittered(pauseMs), leftMs), this.signal);
      } else if ((this.#unsettled || isUnknown) && passes && extra++ < EXTRA_ATTEMPTS) {
        await sleep(pauseMs, this.signal);
      } else {
        this.#unsettled?.holder.abandon();
        throw error;
      }
    }
  }

  /** Reads first, so that waiting contenders write nothing to the log. */
  async #attempt(): Promise<Lock> {
    const { core, key, signal } = this;
    const isFirst = !this.#isChecked;
    if (isFirst) await checkEviction(core, { signal });
    this.#isChecked = true;
    const item = await core.operate({ op: "get", key }, { signal }, true);
    if (!item) {
      if (!isFirst) await checkEviction(core, { signal });
      return this.#create();
    }
    const own = this.#unsettled;
    if (!own?.holder.owns(item)) throw held();
    own.version ??= item.version;
    // The put was applied at an unknown time. A renewal gives a known deadline.
    return new Lock(own.holder, own.version, await own.holder.put(item.version, signal));
  }

  async #create(): Promise<Lock> {
    const holder = this.newHolder();
    try {
      const tenure = await holder.put(0, this.signal);
      return new Lock(holder, tenure.version, tenure);
    } catch (error) {
      if (error instanceof RingfortError && error.outcome === "unknown")
        this.#unsettled = { holder };
      throw error;
    }
  }

  /** Waits until the key is absent, or the time is over. Returns false if the watch has failed. */
  async #watchUntilFree(limitMs: number): Promise<boolean> {
    const scope = new Scope(this.signal);
    const timer = setTimeout(() => scope.close(), Math.ceil(limitMs));
    try {
      const options = { from: "state", signal: scope.signal };
      const watch = await Watch.open(
        this.core,
        keyTarget(this.core.prefix, { key: this.key }, true),
        options,
      );
      let exists = false;
      for await (const { type } of watch) {
        if (type === "put" || type === "reset") exists = type === "put";
        if (type === "delete" || type === "expire" || (type === "current" && !exists)) break;
      }
      return true;
    } catch (error) {
      // Polling takes over, and its gets report a lasting cause.
      return hasCode(error, "cancelled");
    } finally {
      clearTimeout(timer);
      scope.close();
    }
  }
}

function held(): RingfortError {
  return new RingfortError("lock_held", "another holder has the lock");
}
