import { RingfortError } from "../errors.js";
import { TIMER_MAX_MS, unref } from "../time.js";
import type { Claimed, Delivery } from "./group.js";
import { REMINDER_MS, type Reporter } from "./reporter.js";

export interface RunRules {
  leaseMs: number;
  jobTimeoutMs: number;
  reporter: Reporter;
  onTimeout(run: Run): void;
  onStuck(): void;
}

/**
 * One call of a handler, with its cancellation and its clock:
 *
 *     running --jobTimeoutMs--> timed out --max(jobTimeoutMs, leaseMs)--> stuck
 *
 * The clock goes on after another cancellation, because the handler may ignore that one too.
 */
export class Run {
  readonly #canceller = new AbortController();
  readonly signal: AbortSignal = this.#canceller.signal;
  readonly #rules: RunRules;
  #timer?: ReturnType<typeof setTimeout>;
  /** Another consumer may have the message, and the receipt is no longer valid. */
  isLost = false;
  isInterrupted = false;
  isTimedOut = false;
  isStuck = false;

  constructor(
    readonly delivery: Delivery,
    readonly claim: Omit<Claimed, "deliveries">,
    rules: RunRules,
  ) {
    this.#rules = rules;
  }

  hasJobOf({ delivery, claim }: Run): boolean {
    return delivery.id === this.delivery.id && claim.generation === this.claim.generation;
  }

  startClock(): void {
    const { jobTimeoutMs, leaseMs, onTimeout } = this.#rules;
    this.#after(jobTimeoutMs, () => {
      this.isTimedOut = true;
      this.#after(Math.max(jobTimeoutMs, leaseMs), () => this.#becomeStuck());
      onTimeout(this);
      this.#cancel(
        "timeout",
        new RingfortError("timeout", `the job has run for ${jobTimeoutMs} ms`),
      );
    });
  }

  stopClock(): void {
    clearTimeout(this.#timer);
  }

  lose(): void {
    this.isLost = true;
    const reason = new RingfortError("precondition_failed", "the job has lost its lease");
    this.#cancel("lease_lost", reason);
  }

  /** The client was closed, so the clock must no longer keep the process alive. */
  interrupt(reason: RingfortError): void {
    this.isInterrupted = true;
    if (this.#timer) unref(this.#timer);
    this.#canceller.abort(reason);
  }

  #cancel(kind: "timeout" | "lease_lost", reason: RingfortError): void {
    const { id } = this.delivery;
    if (this.signal.aborted) return;
    this.#canceller.abort(reason);
    this.#rules.reporter.warn({
      kind,
      id,
      message: `message ${id} is cancelled: ${reason.message}`,
    });
  }

  #becomeStuck(): void {
    const { id } = this.delivery;
    this.isStuck = true;
    this.#after(REMINDER_MS, () => this.#becomeStuck());
    const message = `the handler of message ${id} still runs long after its timeout; pass job.signal to its work`;
    this.#rules.reporter.warn({ kind: "stuck", id, message });
    this.#rules.onStuck();
  }

  #after(ms: number, action: () => void): void {
    this.#timer = setTimeout(action, Math.min(ms, TIMER_MAX_MS));
    if (this.isInterrupted) unref(this.#timer);
  }
}
