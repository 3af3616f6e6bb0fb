import type { RingfortError } from "../errors.js";
import { Scope } from "../signals.js";
import { jittered, now, sleep, TIMER_MAX_MS } from "../time.js";
import type { Link } from "./link.js";
import type { Reporter } from "./reporter.js";
import type { Run } from "./run.js";

const RETRY_PAUSE_MAX_MS = 500;
/** A shorter timeout would fail the extensions of short leases whenever the cluster is busy. */
const TIMEOUT_MIN_MS = 1000;
/** An outage may have begun a third of a lease before an extension, so it is reported sooner. */
const PATIENCE_MS = 5000;

/** Extends the leases of all running jobs with one request, after each third of a lease. */
export class Leases {
  readonly #link: Link;
  readonly #leaseMs: number;
  readonly #reporter: Reporter;
  readonly #scope: Scope;
  readonly #held = new Set<Run>();
  #isExtending = false;

  constructor(link: Link, leaseMs: number, reporter: Reporter, closing: AbortSignal) {
    this.#link = link;
    this.#leaseMs = leaseMs;
    this.#reporter = reporter;
    this.#scope = new Scope(closing);
  }

  hold(run: Run): void {
    this.#held.add(run);
    if (!this.#isExtending) void this.#extendAll();
  }

  drop(run: Run): void {
    this.#held.delete(run);
  }

  /** Lets a lease run out, and tells the group why, in case the handler never ends. */
  dropAtTimeout(run: Run): void {
    if (!this.#held.delete(run)) return;
    this.#link
      .call((group, limits) => group.markTimedOut([run.delivery.receipt], limits))
      .catch((error) => this.#reporter.warnOfRefusal("extension", error));
  }

  close(): void {
    this.#scope.close();
  }

  async #extendAll(): Promise<void> {
    const { signal } = this.#scope;
    const intervalMs = Math.min(this.#leaseMs / 3, TIMER_MAX_MS);
    this.#isExtending = true;
    for (let due = now() + intervalMs; ;) {
      await sleep(due - now(), signal);
      if (this.#held.size === 0 || signal.aborted) break;
      due = now() + intervalMs;
      if (await this.#extend([...this.#held], Math.max(intervalMs, TIMEOUT_MIN_MS))) continue;
      due = now() + jittered(Math.min(intervalMs / 4, RETRY_PAUSE_MAX_MS));
    }
    this.#isExtending = false;
  }

  /** Returns false if the request should be repeated soon. */
  async #extend(runs: Run[], timeoutMaxMs: number): Promise<boolean> {
    const [leaseMs, { signal }] = [this.#leaseMs, this.#scope];
    const receipts = runs.map((run) => run.delivery.receipt);
    try {
      const answer = await this.#link.call(
        (group, { timeoutMs }) =>
          group.extend(receipts, { leaseMs, signal, timeoutMs: Math.min(timeoutMs, timeoutMaxMs) }),
        { stopping: signal, patienceMs: PATIENCE_MS },
      );
      if (!answer) return false;
      // The receipt of a job that has ended meanwhile is refused too.
      for (const [at, run] of runs.entries()) {
        if (!answer.value[at] && this.#held.delete(run)) run.lose();
      }
    } catch (error) {
      this.#reporter.warnOfRefusal("extension", error as RingfortError);
    }
    return true;
  }
}
