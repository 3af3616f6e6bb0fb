import { hasCode, isTransient, RingfortError } from "../errors.js";
import { cancelled, onAbort, Scope } from "../signals.js";
import { jittered, now, sleep, TIMER_MAX_MS } from "../time.js";
import type { Delivery, Group } from "./group.js";

const RETRY_PAUSE_MAX_MS = 500;
/** A shorter timeout would fail the extensions of short leases whenever the cluster is busy. */
const TIMEOUT_MIN_MS = 1000;

export interface LeaseRules {
  leaseMs: number;
  jobTimeoutMs: number;
  /** The limit of a call. */
  timeoutMs: number;
  /** Is called after the handler's signal has aborted. */
  onEnd(kind: "lease_lost" | "timeout", delivery: Delivery, reason: RingfortError): void;
  onFailure(error: RingfortError): void;
}

/** The lease of a job whose handler runs. */
export class Lease {
  /** Cancels the handler. */
  readonly canceller = new AbortController();
  /** Another consumer may have the message, and the receipt is no longer valid. */
  isLost = false;

  constructor(readonly delivery: Delivery) {}
}

/** Extends the leases of all running jobs with one request, after each third of a lease. */
export class Leases {
  readonly #group: Group;
  readonly #rules: LeaseRules;
  readonly #scope: Scope;
  /** Each has the timer of its job's timeout. */
  readonly #held = new Map<Lease, ReturnType<typeof setTimeout>>();
  #isExtending = false;

  constructor(group: Group, rules: LeaseRules, closing: AbortSignal) {
    this.#group = group;
    this.#rules = rules;
    this.#scope = new Scope(closing);
    onAbort(this.#scope.signal, () => {
      for (const lease of this.#held.keys()) this.#cancel(lease, cancelled(this.#scope.signal));
    });
  }

  hold(lease: Lease): void {
    const { jobTimeoutMs, onEnd } = this.#rules;
    const expire = () => {
      const reason = new RingfortError("timeout", `the job has run for ${jobTimeoutMs} ms`);
      this.#cancel(lease, reason);
      onEnd("timeout", lease.delivery, reason);
    };
    this.#held.set(lease, setTimeout(expire, Math.min(jobTimeoutMs, TIMER_MAX_MS)));
    if (!this.#isExtending) void this.#extendAll();
  }

  drop(lease: Lease): void {
    clearTimeout(this.#held.get(lease));
    this.#held.delete(lease);
  }

  close(): void {
    this.#scope.close();
  }

  #cancel(lease: Lease, reason: RingfortError): void {
    this.drop(lease);
    lease.canceller.abort(reason);
  }

  async #extendAll(): Promise<void> {
    const { signal } = this.#scope;
    const intervalMs = Math.min(this.#rules.leaseMs / 3, TIMER_MAX_MS);
    this.#isExtending = true;
    for (let due = now() + intervalMs; this.#held.size > 0 && !signal.aborted; ) {
      await sleep(due - now(), signal);
      due = now() + intervalMs;
      if (await this.#extend([...this.#held.keys()], intervalMs)) continue;
      due = now() + jittered(Math.min(intervalMs / 4, RETRY_PAUSE_MAX_MS));
    }
    this.#isExtending = false;
  }

  /** Returns false if the request should be repeated soon. */
  async #extend(leases: Lease[], intervalMs: number): Promise<boolean> {
    const { leaseMs, onEnd, onFailure } = this.#rules;
    const { signal } = this.#scope;
    const timeoutMs = Math.min(this.#rules.timeoutMs, Math.max(intervalMs, TIMEOUT_MIN_MS));
    const receipts = leases.map((lease) => lease.delivery.receipt);
    try {
      const { value } = await this.#group.extend(receipts, { leaseMs, timeoutMs, signal });
      // The receipt of a job that has ended meanwhile is refused too.
      for (const lease of leases.filter((it, at) => !value[at] && this.#held.has(it))) {
        const reason = new RingfortError("precondition_failed", "the job has lost its lease");
        lease.isLost = true;
        this.#cancel(lease, reason);
        onEnd("lease_lost", lease.delivery, reason);
      }
    } catch (error) {
      if (isTransient(error)) return false;
      if (isUnsupported(error)) for (const lease of leases) this.drop(lease);
      else if (!signal.aborted) onFailure(error as RingfortError);
    }
    return true;
  }
}

/** Whether a router of version 0.2.0 has answered, which can neither extend nor release. */
export function isUnsupported(error: unknown): boolean {
  return hasCode(error, "route_not_found") || hasCode(error, "method_not_allowed");
}
