import type { Budget } from "./budget.js";
import type { Credentials } from "./credentials.js";
import { type Failure, isRepeatable } from "./failure.js";
import { Search } from "./search.js";
import { now, sleep } from "./time.js";
import type { Transport } from "./transport.js";

const FIRST_TIMEOUT_MS = 2000;
const PAUSE_MIN_MS = 10;
const PAUSE_MAX_MS = 500;
/** A retry with less time would only time out, and turn a known outcome into an unknown one. */
const ATTEMPT_MIN_MS = 50;
/** During a switchover, the token function may begin to give tokens of the other cluster. */
const RENEWAL_INTERVAL_MS = 1000;

export interface RetryContext {
  readonly transport: Transport;
  readonly credentials: Credentials;
  readonly budget: Budget;
}

/** Decides for one request how long each attempt may take, and whether and when the next follows. */
export class Retries {
  readonly search: Search;
  readonly #context: RetryContext;
  readonly #refusedCertificates = new Set<number | undefined>();
  /** Of the latest attempt. There is none while the request has only joined others for a session. */
  #timeoutMs?: number;
  /** Twice the timeout of the latest attempt that has timed out. */
  #raisedMs?: number;
  #pauseMaxMs = 0;
  #renewedAt = Number.NEGATIVE_INFINITY;

  constructor(context: RetryContext) {
    this.#context = context;
    this.search = new Search(context.transport);
  }

  /** The timeout of the next attempt. */
  nextTimeout(leftMs: number, takesAll = false): number {
    const raised = this.#raisedMs;
    if (takesAll || (raised !== undefined && leftMs < 2 * raised)) this.#timeoutMs = leftMs;
    else this.#timeoutMs = raised ?? Math.min(FIRST_TIMEOUT_MS, leftMs / 2);
    return this.#timeoutMs;
  }

  /** Waits for the next attempt. Returns false if none should follow. */
  async pause(failure: Failure, deadline: number, signal: AbortSignal): Promise<boolean> {
    if (signal.aborted || !(await this.#allows(failure))) return false;
    // Another token or endpoint follows at once, so a call does not end with the 401 of a mirror.
    if (failure.code === "unauthenticated") return !signal.aborted && now() < deadline;
    if (failure.code === "timeout" && this.#timeoutMs) this.#raisedMs = 2 * this.#timeoutMs;
    const demandedMs = failure.code === "overloaded" ? (failure.retryAfterMs ?? 0) : 0;
    const pauseMs = Math.max(demandedMs, Math.random() * this.#pauseMaxMs);
    this.#pauseMaxMs = Math.min(PAUSE_MAX_MS, Math.max(PAUSE_MIN_MS, 2 * this.#pauseMaxMs));
    const spareMs = deadline - now() - ATTEMPT_MIN_MS;
    if (pauseMs > spareMs) return false;
    const isFree = failure.isUnsent || failure.turnedAway;
    const tokenMs = isFree ? 0 : this.#context.budget.take(spareMs);
    if (tokenMs === undefined) return false;
    await sleep(Math.max(pauseMs, tokenMs), signal);
    // The machine may have been suspended for longer than the servers remember a write.
    return !signal.aborted && now() < deadline;
  }

  async #allows(failure: Failure): Promise<boolean> {
    if (failure.code === "tls") {
      const refused = this.#refusedCertificates;
      const endpoints = this.#context.transport.endpoints.length;
      return !refused.has(failure.endpoint) && refused.add(failure.endpoint).size < endpoints;
    }
    // A password is the same in both clusters, but a token may be valid only in one.
    if (failure.code !== "unauthenticated" || !failure.authorization?.startsWith("Bearer ")) {
      return isRepeatable(failure);
    }
    if (now() - this.#renewedAt >= RENEWAL_INTERVAL_MS) {
      const isNew = await this.#context.credentials.replace(failure);
      this.#renewedAt = now();
      if (isNew) return true;
    }
    return this.search.passTokenOn(failure);
  }
}
