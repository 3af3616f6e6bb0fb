// The loop of `consume`. A job takes one of the consumer's places from its claim until its
// acknowledgement or release. Where the cluster cannot extend and release, leases simply run out.

import type { CallOptions } from "../call.js";
import type { RingfortError } from "../errors.js";
import { CALL, checkMembers, whole } from "../members.js";
import { Scope } from "../signals.js";
import { duration } from "../time.js";
import { notify, warn } from "../warnings.js";
import { Acknowledgements } from "./acknowledgements.js";
import { type Claimed, type Delivery, Group, LEASE_MS, MESSAGES_MAX } from "./group.js";
import { isUnsupported, Lease, Leases } from "./leases.js";
import { outlast } from "./outlast.js";
import type { Route } from "./route.js";

const WAIT_MS = 20_000;
const LEASES_PER_JOB = 30;
const DELAY_MAX_MS = 3_600_000;

export interface Job extends Delivery {
  /** Aborts at the job's timeout, when its lease is lost, and when the client is closed. */
  readonly signal: AbortSignal;
}

/** Something that you should know, and after which the consumer goes on. */
export type ConsumerWarning = {
  message: string;
} /** The job may run again, or already does so in another consumer. */ & (
  | { kind: "ack_refused" | "lease_lost" | "timeout"; id: number }
  /** `missed` is the group's total of messages that expired or were trimmed unfinished. */
  | { kind: "missed"; missed: number }
  /** An extension or a release has failed. The message is delivered again after its lease. */
  | { kind: "request_failed"; error: RingfortError }
);

/** `signal` stops the consumer, and `timeoutMs` limits each of its requests. */
export interface ConsumeOptions extends CallOptions {
  /** How long a job stays with a consumer that has died. 30,000 by default. */
  leaseMs?: number;
  /** The most handlers that run at a time, up to 1,000. 1 by default. */
  concurrency?: number;
  /** After this time, the job's signal aborts and its lease runs out. 30 leases by default. */
  jobTimeoutMs?: number;
  /** Gets the errors of handlers that were not cancelled. Without it, such an error ends the loop. */
  onError?: (error: unknown, delivery: Delivery) => void | Promise<void>;
  /** By default, warnings go to `console.warn`. */
  onWarning?: (warning: ConsumerWarning) => unknown;
}

export class Consumer {
  readonly #route: Route;
  readonly #group: Group;
  readonly #handler: (job: Job) => unknown;
  readonly #options: ConsumeOptions;
  readonly #leaseMs: number;
  readonly #concurrency: number;
  /** Lasts while the consumer takes new jobs. */
  readonly #claiming: Scope;
  readonly #leases: Leases;
  readonly #acknowledgements: Acknowledgements;
  #running = 0;
  #onJobEnd = () => {};
  #missed = 0;
  /** The first error that ends the loop. */
  #failure?: { error: unknown };

  constructor(route: Route, handler: (job: Job) => unknown, options: ConsumeOptions) {
    checkMembers(options, [
      ...CALL,
      "leaseMs",
      "concurrency",
      "jobTimeoutMs",
      "onError",
      "onWarning",
    ]);
    const { core } = route;
    const leaseMs = duration(options.leaseMs ?? LEASE_MS, "leaseMs");
    const limitMs = options.jobTimeoutMs ?? LEASES_PER_JOB * leaseMs;
    const jobTimeoutMs = duration(limitMs, "jobTimeoutMs", 1, Number.POSITIVE_INFINITY);
    this.#concurrency = whole(options.concurrency ?? 1, "concurrency", 1, MESSAGES_MAX);
    this.#route = route;
    this.#group = new Group(route);
    this.#handler = handler;
    this.#options = { ...options };
    this.#leaseMs = leaseMs;
    this.#claiming = new Scope(options.signal, core.closing);
    this.#acknowledgements = new Acknowledgements(
      this.#group,
      options.timeoutMs,
      this.#claiming.signal,
    );
    this.#leases = new Leases(
      this.#group,
      {
        leaseMs,
        jobTimeoutMs,
        timeoutMs: options.timeoutMs ?? core.timeoutMs,
        onEnd: (kind, { id }, reason) =>
          this.#warn({ kind, id, message: `message ${id} is cancelled: ${reason.message}` }),
        onFailure: (error) => this.#warnOfFailure("extension", error),
      },
      core.closing,
    );
  }

  async run(): Promise<void> {
    const { signal } = this.#claiming;
    while (!signal.aborted) {
      if (this.#running < this.#concurrency) await this.#claim().catch((it) => this.#fail(it));
      else await this.#jobEnd();
    }
    while (this.#running > 0) await this.#jobEnd();
    this.#leases.close();
    if (this.#failure) throw this.#failure.error;
  }

  async #claim(): Promise<void> {
    const { signal } = this.#claiming;
    const options = {
      signal,
      timeoutMs: this.#options.timeoutMs,
      leaseMs: this.#leaseMs,
      waitMs: WAIT_MS,
    };
    const claim = () => this.#group.claim({ ...options, limit: this.#concurrency - this.#running });
    const claimed = await outlast(claim, signal);
    if (!claimed) return;
    this.#noteMissed(claimed.missed);
    const unbegun: Delivery[] = [];
    for (const delivery of claimed.deliveries) {
      if (signal.aborted && claimed.backoffMs !== undefined) unbegun.push(delivery);
      else void this.#occupy(new Lease(delivery), claimed);
    }
    await this.#release(unbegun, 0);
  }

  /** Runs a job in a free place. Never throws. */
  async #occupy(lease: Lease, { backoffMs }: Claimed): Promise<void> {
    const { id, receipt, deliveries } = lease.delivery;
    this.#running += 1;
    if (backoffMs !== undefined) this.#leases.hold(lease);
    const isDone = await this.#handle(lease);
    this.#leases.drop(lease);
    if (isDone && !lease.isLost) {
      const verdict = await this.#acknowledgements.add(receipt).catch((it) => this.#fail(it));
      const message = `the acknowledgement of message ${id} was refused, so the job may run twice`;
      // With a server of version 0.2.0, only a program that has asked for warnings gets this one.
      const isWanted = backoffMs !== undefined || this.#options.onWarning !== undefined;
      if (verdict === "refused" && isWanted) this.#warn({ kind: "ack_refused", id, message });
    } else if (backoffMs !== undefined && !lease.isLost) {
      const doubledMs = Math.min(this.#leaseMs * 2 ** (deliveries - 1), DELAY_MAX_MS);
      const delayMs = backoffMs > 0 ? undefined : Math.max(this.#leaseMs, doubledMs);
      await this.#release([lease.delivery], delayMs);
    }
    this.#running -= 1;
    this.#onJobEnd();
  }

  /** Returns whether the handler has succeeded. `onError` runs while the receipt is still valid. */
  async #handle({ delivery, canceller }: Lease): Promise<boolean> {
    const { onError } = this.#options;
    const handler = this.#handler;
    // The signal is not enumerable, so a handler can still clone its job or write it as JSON.
    const job = Object.defineProperty({ ...delivery }, "signal", {
      value: canceller.signal,
    }) as Job;
    try {
      await handler(job);
      return true;
    } catch (error) {
      // A cancelled handler is expected to throw, and the cancellation has been reported.
      if (canceller.signal.aborted) return false;
      try {
        if (onError) await onError(error, job);
        else this.#fail(error);
      } catch (thrown) {
        this.#fail(thrown);
      }
      return false;
    }
  }

  async #release(deliveries: Delivery[], delayMs: number | undefined): Promise<void> {
    const receipts = deliveries.map((delivery) => delivery.receipt);
    try {
      await this.#group.release(receipts, { delayMs, timeoutMs: this.#options.timeoutMs });
    } catch (error) {
      if (isUnsupported(error) || this.#route.core.closing.aborted) return;
      this.#warnOfFailure("release", error as RingfortError);
    }
  }

  #jobEnd(): Promise<void> {
    return new Promise((resolve) => {
      this.#onJobEnd = resolve;
    });
  }

  #fail(error: unknown): void {
    this.#failure ??= { error };
    this.#claiming.close();
  }

  #noteMissed(missed: number): void {
    const message = `${missed} messages in all have expired or were trimmed before they were finished`;
    if (missed > this.#missed) this.#warn({ kind: "missed", missed, message });
    this.#missed = missed;
  }

  #warnOfFailure(request: string, error: RingfortError): void {
    const message = `the ${request} of a lease has failed, so the lease may run out: ${error.message}`;
    this.#warn({ kind: "request_failed", error, message });
  }

  #warn(warning: ConsumerWarning): void {
    const { onWarning } = this.#options;
    const { stream, group } = this.#route;
    const name = typeof stream === "string" ? stream : new TextDecoder().decode(stream);
    if (onWarning) notify("onWarning", () => onWarning(warning));
    else warn(`stream ${JSON.stringify(name)}, group ${JSON.stringify(group)}: ${warning.message}`);
  }
}
