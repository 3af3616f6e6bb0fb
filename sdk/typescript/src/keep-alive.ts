import { abandon } from "./abandon.js";
import { Bytes, type Data, toBytes } from "./bytes.js";
import type { CallOptions } from "./call.js";
import type { Core } from "./core.js";
import { hasCode, type RingfortError } from "./errors.js";
import { CALL, checkMembers } from "./members.js";
import { Scope } from "./signals.js";
import { duration, jittered, now, sleep, sleepUntil } from "./time.js";
import { warn } from "./warnings.js";

const RETRY_PAUSE_MAX_MS = 1000;

type Put = { op: "put"; key: Bytes; value: Bytes; ttlMs: number };

/**
 * A key that is renewed after each third of its time to live, and put again if it was lost.
 * If another client stores a different value, that value stays, and `error` is `precondition_failed`.
 * It keeps the process alive until it is closed. If the process dies, the key expires.
 */
export class KeptKey implements AsyncDisposable {
  readonly #core: Core;
  readonly #put: Put;
  readonly #renewing: Scope;
  readonly #renewals: Promise<void>;
  #error?: RingfortError;
  #isDeleted = false;

  private constructor(core: Core, put: Put, sentAt: number) {
    this.#core = core;
    this.#put = put;
    this.#renewing = new Scope(core.closing);
    this.#renewals = this.#renew(sentAt + put.ttlMs / 3);
  }

  /** @internal */
  static async open(
    core: Core,
    key: Data,
    value: Data,
    ttlMs: number,
    options: CallOptions,
  ): Promise<KeptKey> {
    checkMembers(options, CALL);
    const put: Put = {
      op: "put",
      key: new Bytes(toBytes(key, "key")),
      value: new Bytes(toBytes(value, "value")),
      ttlMs: duration(ttlMs, "ttlMs"),
    };
    const sentAt = now();
    await core.stayConnected(() =>
      core.operate(put, options, true).catch((error: RingfortError) => {
        if (error.outcome === "unknown") abandon(core, put.key, put.value);
        throw error;
      }),
    );
    return new KeptKey(core, put, sentAt);
  }

  /** Why the latest renewal has failed. Renewals go on, and the next success clears the error. */
  get error(): RingfortError | undefined {
    return this.#error;
  }

  /** Ends the renewals, and deletes the key unless it has another value. You can repeat the call. */
  async close(options: CallOptions = {}): Promise<void> {
    checkMembers(options, CALL);
    this.#renewing.close();
    // A renewal that is under way could otherwise bring the key back.
    await this.#renewals;
    if (this.#isDeleted) return;
    const { key, value } = this.#put;
    await this.#core
      .operate({ op: "delete", key, ifValue: value }, options, true)
      .catch((error) => {
        if (!hasCode(error, "precondition_failed")) throw error;
      });
    this.#isDeleted = true;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #renew(due: number): Promise<void> {
    const { signal } = this.#renewing;
    const intervalMs = this.#put.ttlMs / 3;
    // A request that hangs must leave time for another one.
    const timeoutMs = Math.min(this.#core.timeoutMs, intervalMs);
    for (;;) {
      await sleepUntil(() => due, signal);
      if (signal.aborted) return;
      const sentAt = now();
      try {
        await this.#renewOnce({ timeoutMs });
        [this.#error, due] = [undefined, sentAt + intervalMs];
      } catch (error) {
        if (!this.#error && !signal.aborted) warn(`a key is not kept alive for now: ${error}`);
        this.#error = error as RingfortError;
        if (hasCode(error, "precondition_failed")) due = sentAt + intervalMs;
        await sleep(jittered(Math.min(intervalMs / 4, RETRY_PAUSE_MAX_MS)), signal);
      }
    }
  }

  async #renewOnce(options: CallOptions): Promise<void> {
    const { key, value, ttlMs } = this.#put;
    try {
      await this.#core.operate({ op: "expire", key, ttlMs, ifValue: value }, options, true);
    } catch (error) {
      if (!hasCode(error, "precondition_failed") && !hasCode(error, "key_not_found")) throw error;
      await this.#core.operate({ ...this.#put, ifExists: false }, options, true);
    }
  }
}
