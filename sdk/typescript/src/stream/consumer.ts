// The loop of `consume`. A job takes one of the consumer's places from its claim until its
// acknowledgement or release.

import type { CallOptions } from "../call.js";
import type { Core } from "../core.js";
import { RingfortError } from "../errors.js";
import { CALL, checkMembers, finished, whole } from "../members.js";
import { cancelled, onAbort, Scope } from "../signals.js";
import { duration } from "../time.js";
import { warn } from "../warnings.js";
import { Acknowledgements } from "./acknowledgements.js";
import { causesOf, errorText } from "./error-text.js";
import { type Delivery, LEASE_MS, MESSAGES_MAX, type ReleaseOptions } from "./group.js";
import { Leases } from "./leases.js";
import { Link } from "./link.js";
import { type ConsumerWarning, Reporter } from "./reporter.js";
import type { Route } from "./route.js";
import { Run, type RunRules } from "./run.js";

/** A consumer that ends awaits its claim, because a cancelled claim could use up deliveries. */
const WAIT_MS = 1000;
/** A consumer that ends gives its requests this long after its last handler. */
const GRACE_MS = 10_000;
const UNSTARTED: ReleaseOptions = { delayMs: 0, unstarted: true };
const LEASES_PER_JOB = 30;
const DELAY_MAX_MS = 3_600_000;

export interface Job extends Delivery {
  /** Aborts at the job's timeout, when its lease is lost, and when the client is closed. */
  readonly signal: AbortSignal;
}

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
  /** By default, warnings go to `console.warn`. No job waits for this function. */
  onWarning?: (warning: ConsumerWarning) => unknown;
}

/** How a handler has ended. */
type Outcome = "done" | "interrupted" | { error: string };

export class Consumer {
  readonly #core: Core;
  readonly #handler: (job: Job) => unknown;
  readonly #options: ConsumeOptions;
  readonly #rules: RunRules;
  readonly #concurrency: number;
  /** Lasts while the consumer takes new jobs. */
  readonly #claiming: Scope;
  readonly #reporter: Reporter;
  readonly #link: Link;
  readonly #leases: Leases;
  readonly #acknowledgements: Acknowledgements;
  /** The jobs whose handler or `onError` runs. */
  readonly #runs = new Set<Run>();
  /** The places of those jobs, and of the jobs that are being acknowledged or released. */
  #occupied = 0;
  readonly #waiters: (() => void)[] = [];
  /** Once the group has existed, no claim may create it: somebody would have deleted it. */
  #hasSeenGroup = false;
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
    const reporter = new Reporter(route, options.onWarning);
    this.#core = core;
    this.#handler = handler;
    this.#options = { ...options };
    this.#claiming = new Scope(options.signal, core.closing);
    this.#reporter = reporter;
    this.#link = new Link(route, options.timeoutMs, reporter);
    this.#acknowledgements = new Acknowledgements(this.#link);
    this.#leases = new Leases(this.#link, leaseMs, reporter, core.closing);
    this.#rules = {
      leaseMs,
      jobTimeoutMs,
      reporter,
      onTimeout: (run) => this.#leases.dropAtTimeout(run),
      onStuck: () => this.#noteStuck(),
    };
  }

  async run(): Promise<void> {
    const { closing } = this.#core;
    onAbort(this.#claiming.signal, () => this.#wake());
    const detach = onAbort(closing, () => {
      for (const run of this.#runs) run.interrupt(cancelled(closing));
    });
    await this.#core.stayConnected(() => this.#awaitEnd(this.#claimUntilStopped()));
    detach();
    await this.#reporter.flush();
    if (this.#failure) throw this.#failure.error;
  }

  async #claimUntilStopped(): Promise<void> {
    while (!this.#claiming.signal.aborted) {
      if (this.#occupied < this.#concurrency) await this.#claim().catch((it) => this.#fail(it));
      else await this.#change();
    }
  }

  /** Awaits the stop, then the handlers that are not stuck, and then the last requests. */
  async #awaitEnd(claims: Promise<void>): Promise<void> {
    while (!this.#claiming.signal.aborted || this.#runs.size > this.#stuck()) await this.#change();
    const grace = setTimeout(() => this.#link.close(), GRACE_MS);
    await claims;
    while (this.#occupied > this.#stuck()) await this.#change();
    clearTimeout(grace);
    for (const run of this.#runs) run.stopClock();
    this.#leases.close();
    this.#link.close();
  }

  async #claim(): Promise<void> {
    const { signal } = this.#claiming;
    const { leaseMs } = this.#rules;
    const claimed = await this.#link.outlast((group, limits) => {
      const limit = this.#concurrency - this.#occupied;
      return group.claim({ ...limits, limit, leaseMs, waitMs: WAIT_MS }, !this.#hasSeenGroup);
    }, signal);
    if (!claimed) return;
    this.#hasSeenGroup ||= claimed.groupExists;
    const { deliveries, ...claim } = claimed;
    this.#reporter.noteClaim(claimed);
    const overdue = [...this.#runs].filter((run) => run.isTimedOut);
    const unbegun: Delivery[] = [];
    for (const delivery of deliveries) {
      if (signal.aborted) unbegun.push(delivery);
      else void this.#occupy(new Run(delivery, claim, this.#rules), overdue);
    }
    if (unbegun.length > 0) await this.#release(unbegun, UNSTARTED);
  }

  /** Runs a job in a free place, unless the job already hangs in another place. Never throws. */
  async #occupy(run: Run, overdue: Run[]): Promise<void> {
    this.#occupied += 1;
    const outcome = overdue.some((other) => other.hasJobOf(run))
      ? { error: "the handler of an earlier delivery has not ended at its timeout" }
      : await this.#handle(run);
    if (!run.isLost) await this.#settle(run, outcome).catch((it) => this.#fail(it));
    this.#occupied -= 1;
    this.#wake();
  }

  /** Calls the handler. `onError` runs while the receipt is still valid. */
  async #handle(run: Run): Promise<Outcome> {
    const handler = this.#handler;
    // The signal is not enumerable, so a handler can still clone its job or write it as JSON.
    const job = Object.defineProperty({ ...run.delivery }, "signal", { value: run.signal }) as Job;
    this.#runs.add(run);
    this.#leases.hold(run);
    run.startClock();
    try {
      finished(await handler(job));
      return "done";
    } catch (thrown) {
      const error = errorText(thrown);
      // A cancelled handler is expected to throw, so its error does not reach `onError`.
      if (run.isTimedOut) return { error: `the handler has reached its timeout: ${error}` };
      if (run.signal.aborted) return "interrupted";
      // Many programs pass the signal that stops the consumer to their work too.
      const { signal } = this.#options;
      const isStopped = signal?.aborted && [thrown, ...causesOf(thrown)].includes(signal.reason);
      await this.#passOn(thrown, job);
      return isStopped ? "interrupted" : { error };
    } finally {
      run.stopClock();
      this.#leases.drop(run);
      this.#runs.delete(run);
      if (this.#claiming.signal.aborted) this.#wake();
    }
  }

  async #passOn(error: unknown, job: Job): Promise<void> {
    const { onError } = this.#options;
    try {
      if (onError) finished(await onError(error, job));
      else this.#fail(error);
    } catch (thrown) {
      this.#fail(thrown);
    }
  }

  async #settle({ delivery, claim }: Run, outcome: Outcome): Promise<void> {
    if (outcome === "done") return this.#acknowledge(delivery);
    if (outcome === "interrupted") return this.#release([delivery], UNSTARTED);
    const { leaseMs } = this.#rules;
    const doubledMs = Math.min(leaseMs * 2 ** (delivery.deliveries - 1), DELAY_MAX_MS);
    await this.#release([delivery], {
      delayMs: claim.backoffMs > 0 ? undefined : Math.max(leaseMs, doubledMs),
      error: outcome.error,
    });
  }

  async #acknowledge({ id, receipt }: Delivery): Promise<void> {
    const verdict = await this.#acknowledgements.add(receipt);
    if (verdict === "unanswered") this.#warnOfUnsettled("acknowledgement", id);
    if (verdict === "refused") {
      const message = `the acknowledgement of message ${id} was refused, so the job may run twice`;
      this.#reporter.warn({ kind: "ack_refused", id, message });
    }
  }

  async #release(deliveries: Delivery[], options: ReleaseOptions): Promise<void> {
    const receipts = deliveries.map((delivery) => delivery.receipt);
    try {
      const answer = await this.#link.outlast((group, limits) =>
        group.release(receipts, { ...options, ...limits }),
      );
      if (!answer) for (const { id } of deliveries) this.#warnOfUnsettled("release", id);
    } catch (error) {
      this.#reporter.warnOfRefusal("release", error as RingfortError);
    }
  }

  #warnOfUnsettled(request: string, id: number): void {
    const message = `the consumer has ended before the ${request} of message ${id} was confirmed, so the job may return after its lease`;
    this.#reporter.warn({ kind: "unsettled", id, message });
  }

  #stuck(): number {
    return [...this.#runs].filter((run) => run.isStuck).length;
  }

  #noteStuck(): void {
    if (this.#stuck() === this.#concurrency && !this.#claiming.signal.aborted) {
      const message = "all handlers are stuck long after their timeout; restart the process";
      this.#fail(new RingfortError("stuck", message));
    }
    this.#wake();
  }

  /** Waits until a place is free, or something happens that may end the consumer. */
  #change(): Promise<void> {
    return new Promise((resolve) => this.#waiters.push(resolve));
  }

  #wake(): void {
    for (const wake of this.#waiters.splice(0)) wake();
  }

  /** `consume` can throw only one error, so later errors go to the log. */
  #fail(error: unknown): void {
    this.#failure ??= { error };
    if (error !== this.#failure.error) warn(`a consumer has a further error: ${errorText(error)}`);
    this.#claiming.close();
  }
}
