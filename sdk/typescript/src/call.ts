// A call has a deadline and signals. It waits for one part, or for each operation of a batch.

import type { Bytes } from "./bytes.js";
import { invalid, RingfortError } from "./errors.js";
import { type Failure, isRemembered, type Success } from "./failure.js";
import { finished, isThenable } from "./members.js";
import { TIMEOUT_MAX_MS } from "./settings.js";
import { onAbort } from "./signals.js";
import { duration, now } from "./time.js";
import { notify } from "./warnings.js";

export interface CallOptions {
  /** Ends the call with the code `cancelled`. */
  signal?: AbortSignal;
  /** The limit for all attempts, up to 60,000. By default that of the client. */
  timeoutMs?: number;
}

export interface WriteOptions extends CallOptions {
  /** Lets your program repeat the call for 10 minutes, with one effect: 1 to 64 visible characters. */
  idempotencyKey?: string;
}

/** A W3C trace context. A malformed one is ignored. */
export interface TraceContext {
  traceparent?: string;
  tracestate?: string;
}

export type TraceFunction = () => TraceContext | undefined | PromiseLike<TraceContext | undefined>;

/** A call that has ended. Calls with several steps, such as `transact`, report each step. */
export interface CallReport {
  /** Such as `get`, `batch`, `txn` or `claim`. */
  operation: string;
  /** The key, stream or channel, if the call has a single one. */
  key?: Bytes;
  latencyMs: number;
  /** 1 if there was no retry, and 0 if the call has ended before its first attempt. */
  attempts: number;
  error?: RingfortError;
}

export interface CallContext {
  readonly onCall?: (report: CallReport) => unknown;
  readonly timeoutMs: number;
  readonly closing: AbortSignal;
  readonly trace?: TraceFunction;
}

/** A queue or a flight. */
export interface Carrier {
  /** Notes that a part no longer waits. Returns whether it may be applied all the same. */
  leave(part: Part, isOverdue: boolean): boolean;
}

const TRACEPARENT = /^[\da-f]{2}-[\da-f]{32}-[\da-f]{16}-([\da-f]{2})(-[!-~]*)?$/;

export class Call {
  readonly deadline: number;
  /** The trace context and the idempotency key. */
  readonly headers: Record<string, string> = {};
  /** Whether the call may share a request with others. It is final when the call starts. */
  mayShare: boolean;
  /** The end of an asynchronous trace function. */
  readonly #traced?: Promise<unknown>;
  readonly #limitMs: number;
  readonly #onCall?: CallContext["onCall"];
  readonly #signals: (AbortSignal | undefined)[];
  readonly #parts: Part[] = [];
  #open = 0;
  #end = () => {};

  constructor(context: CallContext, options: WriteOptions, waitMs = 0) {
    const timeoutMs = options.timeoutMs ?? context.timeoutMs;
    this.#limitMs = duration(timeoutMs, "timeoutMs", 1, TIMEOUT_MAX_MS) + waitMs;
    this.deadline = now() + this.#limitMs;
    this.#onCall = context.onCall;
    this.#signals = [options.signal, context.closing];
    const key = options.idempotencyKey;
    if (key !== undefined) this.headers["idempotency-key"] = idempotencyHeader(key);
    this.mayShare = key === undefined && timeoutMs >= 500;
    const trace = finished(context.trace?.());
    if (isThenable(trace)) this.#traced = this.#awaitTrace(trace);
    else this.#addTrace(trace);
  }

  add<S>(subject: S, writes: boolean): Part<S> {
    const part = new Part(this, subject, writes, () => {
      if (--this.#open === 0) this.#end();
    });
    this.#open += 1;
    this.#parts.push(part);
    return part;
  }

  /** Calls `start` unless the call is cancelled, and ends when each part has a result. */
  run(start: () => void): Promise<void> {
    return new Promise((resolve) => {
      const aborted = this.#signals.find((signal) => signal?.aborted);
      if (aborted) return resolve(this.#cancel(aborted));
      const timer = setTimeout(() => {
        const message = `there is no result after ${this.#limitMs} ms`;
        this.#giveUp({ code: "timeout", message }, true);
      }, this.#limitMs);
      const detachers = this.#signals.map((signal) => onAbort(signal, () => this.#cancel(signal)));
      this.#end = () => {
        clearTimeout(timer);
        for (const detach of detachers) detach();
        resolve();
      };
      if (this.#traced) void this.#traced.then(() => this.#open > 0 && start());
      else start();
    });
  }

  /** Tells the program's `onCall` that the call has ended. */
  report(operation: string, key: () => Bytes | undefined, result: unknown): void {
    const onCall = this.#onCall;
    if (!onCall) return;
    const latencyMs = now() - (this.deadline - this.#limitMs);
    const attempts = Math.max(...this.#parts.map((part) => part.attempts));
    const error = result instanceof RingfortError ? result : undefined;
    void notify("onCall", () => onCall({ operation, key: key(), latencyMs, attempts, error }));
  }

  #cancel(signal?: AbortSignal): void {
    const message = "the call was cancelled, or its client was closed";
    const cause = signal?.reason;
    // That is the reason of `AbortSignal.timeout`.
    this.#giveUp(
      { code: "cancelled", message, details: { cause } },
      cause?.name === "TimeoutError",
    );
  }

  #giveUp(failure: Failure, isOverdue: boolean): void {
    const waiting = this.#parts.filter((part) => part.isWaiting);
    // All leave first, so that their flight knows whether it will be sent again.
    for (const part of waiting) part.isWaiting = false;
    for (const part of waiting) {
      if (part.carrier?.leave(part, isOverdue)) part.inDoubt = part.writes;
      const latest = part.failure ? `; the latest failure: ${part.failure.message}` : "";
      part.fail({ ...failure, message: failure.message + latest });
    }
  }

  async #awaitTrace(trace: PromiseLike<TraceContext | undefined>): Promise<void> {
    try {
      this.#addTrace(finished(await trace));
    } catch (cause) {
      const message = "the function trace has failed";
      this.#giveUp({ code: "invalid_argument", message, details: { cause } }, false);
    }
  }

  #addTrace({ traceparent = "", tracestate = "" }: TraceContext = {}): void {
    const flags = TRACEPARENT.exec(traceparent)?.[1];
    if (flags === undefined) return;
    this.headers.traceparent = traceparent;
    if (/^[ -~]{1,512}$/.test(tracestate)) this.headers.tracestate = tracestate;
    const isSampled = (Number.parseInt(flags, 16) & 1) === 1;
    if (isSampled) this.mayShare = false;
  }
}

/** What a call knows about one of its results. */
export class Part<S = unknown> {
  isWaiting = true;
  /** An attempt may have applied it, and no remembered answer has followed. */
  inDoubt = false;
  isReplayed = false;
  attempts = 0;
  /** The latest failure. It is not final while the request may be sent again. */
  failure?: Failure;
  /** The value, or a `RingfortError`. */
  result: unknown;
  carrier?: Carrier;

  constructor(
    readonly call: Call,
    readonly subject: S,
    readonly writes: boolean,
    private readonly onEnd: () => void,
  ) {}

  note(failure: Failure): void {
    this.failure = failure;
    this.isReplayed = failure.isReplayed === true;
    const isOpen = failure.mayBeApplied === true || this.inDoubt;
    this.inDoubt = this.writes && isOpen && !isRemembered(failure);
  }

  succeed({ value, isReplayed = false }: Success): void {
    this.isReplayed = isReplayed;
    this.#finish(value);
  }

  fail({ code, message, details }: Failure): void {
    const outcome = !this.writes ? undefined : this.inDoubt ? "unknown" : "not_applied";
    this.#finish(new RingfortError(code, message, { ...details, outcome }));
  }

  /** Returns the value, or throws the error. */
  unwrap<T>(): T {
    if (this.result instanceof RingfortError) throw this.result;
    return this.result as T;
  }

  #finish(result: unknown): void {
    this.isWaiting = false;
    this.result = result;
    this.onEnd();
  }
}

function idempotencyHeader(key: string): string {
  if (typeof key !== "string" || !/^[!-~]{1,64}$/.test(key)) {
    throw invalid("an idempotency key must have 1 to 64 visible ASCII characters");
  }
  // A server would take the quotes of a key for those of the header.
  return key.startsWith('"') ? `"${key.replace(/["\\]/g, "\\$&")}"` : key;
}
