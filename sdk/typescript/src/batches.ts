// The caller's own batches, and transactions of one request.

import type { Part, WriteOptions } from "./call.js";
import { BATCH, BATCH_PATH, type Core } from "./core.js";
import { type Outcome, RingfortError, withKey } from "./errors.js";
import { Malformed } from "./json.js";
import {
  type Effect,
  keyOf,
  type Prepared,
  type PreparedCheck,
  readResults,
} from "./operations.js";

const OPERATIONS_MAX = 1000;
/** Far above the largest request that a server can take, and below the longest string. */
const BODY_BYTES_MAX = 64 << 20;
const BRAND = Symbol.for("ringfort.batch-error");

type Results = (Effect | RingfortError)[];

/**
 * An operation of a batch has failed for another reason than its condition. The code, the cause and
 * the key are those of the first such failure. The outcome is `not_applied` only if no write of the
 * batch can have happened.
 */
export class BatchError extends RingfortError {
  /** A result or an error for each operation, in their order. */
  declare readonly results: Results;

  /** @internal */
  constructor(first: RingfortError, outcome: Outcome, results: Results) {
    const { code, causeName, key, primary, requestId, cause } = first;
    const failed = results.filter((result) => result instanceof RingfortError).length;
    const others =
      outcome === "unknown" && first.outcome !== "unknown"
        ? " (other writes of the batch were or may have been applied)"
        : "";
    const message = `${failed} of ${results.length} operations of the batch have failed: ${first.message}${others}`;
    super(code, message, { causeName, key, primary, requestId, cause, outcome });
    // The member is not enumerable, so that a log of the error does not show the values of gets.
    Object.defineProperty(this, "results", { value: results });
  }

  /** A program may load this package twice. */
  static override [Symbol.hasInstance](value: unknown): boolean {
    return value instanceof RingfortError && BRAND in value;
  }

  /** @internal */
  get [BRAND](): true {
    return true;
  }
}

/**
 * Returns a result or an error for each operation. Throws if no operation has got its own, and with
 * `isStrict` also if an operation has failed for another reason than its condition.
 */
export async function batch(
  core: Core,
  operations: Prepared[],
  options: WriteOptions,
  isStrict = false,
): Promise<Results> {
  if (operations.length === 0) return [];
  if (operations.length > OPERATIONS_MAX) {
    throw new RingfortError("too_large", `a batch has at most ${OPERATIONS_MAX} operations`);
  }
  checkSize(operations);
  const call = core.call(options, operations.some(isWrite));
  const parts = operations.map((operation) => call.add(operation, isWrite(operation)));
  await call.run(() => void core.fly({ ...BATCH, isOrdered: isOrdered(operations) }, parts));
  let error = failureOfWhole(parts);
  const results = error ? [] : resultsOf(parts);
  if (isStrict) error ??= failureOfPart(operations, results);
  call.report("batch", () => undefined, error);
  if (error) throw error;
  return results;
}

function failureOfWhole(parts: Part<Prepared>[]): RingfortError | undefined {
  const hasFailed = parts.every(
    (it) => it.result instanceof RingfortError && !it.failure?.isPartial,
  );
  const worst = parts.find((part) => part.inDoubt) ?? parts.find((part) => part.writes) ?? parts[0];
  return hasFailed ? (worst?.result as RingfortError) : undefined;
}

function resultsOf(parts: Part<Prepared>[]): Results {
  failOvertakenGets(parts);
  return parts.map(({ result, subject }) =>
    result instanceof RingfortError ? withKey(result, keyOf(subject)) : (result as Effect),
  );
}

function failureOfPart(operations: Prepared[], results: Results): BatchError | undefined {
  const errors = results.map((result) => (result instanceof RingfortError ? result : undefined));
  const first = errors.find((error) => error && error.code !== "precondition_failed");
  const mayHaveWritten = operations.some(
    (operation, at) => isWrite(operation) && errors[at]?.outcome !== "not_applied",
  );
  return first && new BatchError(first, mayHaveWritten ? "unknown" : "not_applied", results);
}

/** Sends an atomic batch, or with `checks` a transaction. */
export async function atomic(
  core: Core,
  checks: PreparedCheck[] | undefined,
  operations: Prepared[],
  options: WriteOptions,
): Promise<Effect[]> {
  if (operations.length === 0 && !checks?.length) return [];
  checkSize(operations, checks);
  const ops = `"ops":[${operations.map((operation) => operation.json)}]`;
  const read = async (response: Response) =>
    (await readResults(operations, response)).map((result) => {
      if ("code" in result) throw new Malformed("a part of an atomic request has failed");
      return result.value as Effect;
    });
  const target = checks
    ? {
        operation: "txn",
        path: "/v1/txn?encoding=base64",
        body: `{"checks":[${checks.map((check) => check.json)}],${ops}}`,
      }
    : { operation: "batch", path: BATCH_PATH, body: `{"atomic":true,${ops}}` };
  const key = (error?: RingfortError) => {
    const failed = checks?.[error?.failedCheck ?? -1] ?? operations[error?.failedOp ?? -1];
    return failed && keyOf(failed);
  };
  const safety = operations.some(isWrite) ? "numbered" : undefined;
  return core.request({ method: "POST", ...target, key, read }, options, safety);
}

function checkSize(operations: Prepared[], checks: PreparedCheck[] = []): void {
  const bytes = [...checks, ...operations].reduce((sum, { json }) => sum + json.length, 0);
  if (bytes > BODY_BYTES_MAX) {
    throw new RingfortError("too_large", `no server takes a request of ${bytes} bytes`);
  }
}

function isWrite({ op }: Prepared): boolean {
  return op !== "get";
}

/** Whether the batch writes a key that it names twice. */
function isOrdered(operations: Prepared[]): boolean {
  const counts = new Map<string, number>();
  for (const { key } of operations) counts.set(key, (counts.get(key) ?? 0) + 1);
  return operations.some((operation) => isWrite(operation) && counts.get(operation.key) !== 1);
}

/** A repeated get may have seen a later write of its own batch, from an earlier attempt. */
function failOvertakenGets(parts: Part<Prepared>[]): void {
  const written = new Set<string>();
  for (const part of parts.toReversed()) {
    const { op, key } = part.subject;
    const isUnknown = part.result instanceof RingfortError && part.result.outcome === "unknown";
    if (op === "get" && written.has(key)) {
      const message = "the get may have seen a later write of its batch; read the key again";
      part.result = new RingfortError("unavailable", message);
    } else if (op !== "publish" && op !== "append" && (part.isReplayed || isUnknown)) {
      written.add(key);
    }
  }
}
