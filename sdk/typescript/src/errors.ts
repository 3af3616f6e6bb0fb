/** The cause of an error. A later server may have further codes. */
export type ErrorCode =
  | "cancelled"
  | "conflict"
  | "cross_shard"
  | "history_gone"
  | "idempotency_mismatch"
  | "internal"
  | "invalid_argument"
  | "invalid_response"
  | "key_not_found"
  | "lock_held"
  | "lock_lost"
  | "lock_refused"
  | "method_not_allowed"
  | "misdirected"
  | "not_primary"
  | "overloaded"
  | "permission_denied"
  | "precondition_failed"
  | "route_not_found"
  | "session_expired"
  | "storage_full"
  | "timeout"
  | "tls"
  | "too_large"
  | "unauthenticated"
  | "unavailable"
  | "unsupported_media_type"
  | (string & {});

/** `not_applied`: the write has not happened, and never will. `unknown`: it may have, or still may. */
export type Outcome = "not_applied" | "unknown";

export interface ErrorDetails {
  outcome?: Outcome;
  currentVersion?: number;
  failedOp?: number;
  failedCheck?: number;
  primary?: string;
  requestId?: string;
  cause?: unknown;
}

/** The error of every call. */
export class RingfortError extends Error {
  override readonly name = "RingfortError";
  readonly code: ErrorCode;
  /** Present if the call was a write. It covers all attempts. */
  declare readonly outcome?: Outcome;
  /** The version of the key whose condition has failed; 0 if the key is absent. */
  declare readonly currentVersion?: number;
  /** The position of the operation that has failed a transaction or an atomic batch. */
  declare readonly failedOp?: number;
  /** The position of the check that has failed a transaction. */
  declare readonly failedCheck?: number;
  /** A URL of the primary, if a mirror has refused. The client goes only to its own endpoints. */
  declare readonly primary?: string;
  /** Identifies the latest request in the servers' logs. */
  declare readonly requestId?: string;

  constructor(code: ErrorCode, message: string, { cause, ...details }: ErrorDetails = {}) {
    super(message, cause === undefined ? undefined : { cause });
    this.code = code;
    const present = Object.entries(details).filter(([, value]) => value !== undefined);
    Object.assign(this, Object.fromEntries(present));
  }
}

export function invalid(message: string, cause?: unknown): RingfortError {
  return new RingfortError("invalid_argument", message, { cause });
}

export function hasCode(error: unknown, code: ErrorCode): error is RingfortError {
  return error instanceof RingfortError && error.code === code;
}

const TRANSIENT: readonly ErrorCode[] = ["unavailable", "timeout", "internal", "overloaded"];

/** Whether another attempt may succeed without any action of the user. */
export function isTransientCode(code: ErrorCode): boolean {
  return TRANSIENT.includes(code);
}

export function isTransient(error: unknown): boolean {
  return error instanceof RingfortError && isTransientCode(error.code);
}

/** Marks an error from before a write was sent. An error that has an outcome keeps it. */
export function unsent(error: unknown): unknown {
  const lacksOutcome = error instanceof RingfortError && error.outcome === undefined;
  return lacksOutcome ? Object.assign(error, { outcome: "not_applied" }) : error;
}

/** Turns the refusal of a read of something absent into `undefined`. */
export function absent(error: unknown): undefined {
  if (!hasCode(error, "key_not_found")) throw error;
}
