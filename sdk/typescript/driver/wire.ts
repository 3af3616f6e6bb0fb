// The JSON of the driver's protocol: see sdk/conformance.md.

import {
  BatchError,
  type Condition,
  type Effect,
  type Item,
  type Operation,
  RingfortError,
} from "ringfort";

// biome-ignore lint/suspicious/noExplicitAny: the suite is trusted, and each command has other members.
export type Json = Record<string, any>;

export function decode(base64: string): Uint8Array {
  const binary = atob(base64);
  return new Uint8Array(binary.length).map((_, at) => binary.charCodeAt(at));
}

export function decodeOptional(base64: string | undefined): Uint8Array | undefined {
  return base64 === undefined ? undefined : decode(base64);
}

export function encode(bytes: Uint8Array): string {
  let binary = "";
  for (let at = 0; at < bytes.length; at += 8192) {
    binary += String.fromCharCode(...bytes.subarray(at, at + 8192));
  }
  return btoa(binary);
}

/** A condition that is `null` is passed on as `undefined`. */
export function toCheck(check: Json): Condition & { key: Uint8Array } {
  return {
    key: decode(check.key),
    ...("if_version" in check && { ifVersion: check.if_version ?? undefined }),
    ...("if_exists" in check && { ifExists: check.if_exists ?? undefined }),
    ...("if_value" in check && { ifValue: decodeOptional(check.if_value ?? undefined) }),
  };
}

export function toOperation(op: Json): Operation {
  const [by, min, max] = [op.by, op.min, op.max].map((text) => text && BigInt(text));
  const ttlMs = op.ttl_ms ?? (op.op === "expire" ? null : undefined);
  const value = decodeOptional(op.value);
  const settings = { value, ttlMs, keepTtl: op.keep_ttl, delayMs: op.delay_ms, by, min, max };
  return { op: op.op, ...toCheck(op), ...defined(settings) };
}

/** The client refuses a member that a call does not take, also without a value. */
export function defined(members: Json): Json {
  return Object.fromEntries(Object.entries(members).filter(([, value]) => value !== undefined));
}

export function fromItem({ key, value, version, ttlMs }: Item): Json {
  return { key: encode(key), value: encode(value), version, ttl_ms: ttlMs };
}

export function fromEffect({ op }: Json, effect: Effect | RingfortError): Json | null {
  if (effect instanceof RingfortError) return { error: fromError(effect) };
  if (effect === undefined) return null;
  if (typeof effect === "object") return { ...fromItem(effect), key: undefined };
  if (typeof effect === "bigint") return { number: String(effect) };
  if (typeof effect === "boolean") return { deleted: effect };
  return op === "append" ? { id: effect } : { version: effect };
}

export function fromEffects(ops: Json[], effects: (Effect | RingfortError)[]): (Json | null)[] {
  return ops.map((op, at) => fromEffect(op, effects[at]));
}

/** `ops` are those of the command. */
export function fromError(error: unknown, ops: Json[] = []): Json {
  if (!(error instanceof RingfortError)) return { code: "driver", message: String(error) };
  return {
    code: error.code,
    cause_name: error.causeName,
    message: error.message,
    outcome: error.outcome,
    key: error.key && encode(error.key),
    current_version: error.currentVersion,
    failed_op: error.failedOp,
    failed_check: error.failedCheck,
    results: error instanceof BatchError ? fromEffects(ops, error.results) : undefined,
  };
}
