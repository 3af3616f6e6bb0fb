// The operations of batches and transactions: their checks, their JSON and their results.

import { Bytes, type Data, fromBase64, toBase64, toBytes } from "./bytes.js";
import { invalid, RingfortError } from "./errors.js";
import { fromProblem, type Result } from "./failure.js";
import * as json from "./json.js";
import { CALL, CONDITION, checkMembers, WRITE } from "./members.js";
import { duration } from "./time.js";

const KEY_BYTES_MAX = 4096;
const VALUE_BYTES_MAX = 8 << 20;

/** A write has at most one condition. If it does not hold, the code is `precondition_failed`. */
export interface Condition {
  /** The key is at this version; 0: it is absent. */
  ifVersion?: number;
  ifExists?: boolean;
  /** The key exists with this value. */
  ifValue?: Data;
}

/** A key with exactly one condition. */
export interface Check extends Condition {
  key: Data;
}

export interface Expiry {
  /** The time to live. Without one, the key or message stays. */
  ttlMs?: number;
}

export interface PutSettings extends Condition, Expiry {
  /** Leaves the deadline of the key as it is. */
  keepTtl?: boolean;
}

/** `ttlMs` applies only if the key is created. */
export interface IncrementSettings extends Condition, Expiry {
  /** 1 by default. */
  by?: bigint | number;
  /** The bounds of the result. Beyond them, the code is `precondition_failed`. */
  min?: bigint | number;
  max?: bigint | number;
}

/** In `publish` and `append`, `key` names the channel or stream. */
export type Operation =
  | { op: "get"; key: Data }
  | ({ op: "put"; key: Data; value: Data } & PutSettings)
  | ({ op: "delete"; key: Data } & Condition)
  | ({ op: "increment"; key: Data } & IncrementSettings)
  | ({ op: "expire"; key: Data; ttlMs: number | null } & Condition)
  | { op: "publish"; key: Data; value: Data }
  | ({ op: "append"; key: Data; value: Data } & Expiry);

export interface Item {
  key: Bytes;
  /** Empty with `keysOnly`. */
  value: Bytes;
  /** It rises with each change of this key. */
  version: number;
  /** What was left of the time to live. */
  ttlMs?: number;
}

/** What an operation returns: the same as the client's method of that name. */
export type Effect<O extends Operation = Operation> = {
  get: Item | undefined;
  put: number;
  delete: boolean;
  increment: bigint;
  expire: number;
  publish: number;
  append: number;
}[O["op"]];

/** An operation that was checked, and has its own copy of the bytes. */
export interface Prepared {
  op: Operation["op"];
  /** In base64. */
  key: string;
  json: string;
}

type Members = Check & PutSettings & IncrementSettings & { value: Data };

/** `own` are arguments of the single call, and `optional` are among its options. */
function settings(own: string[], optional: string[], call = WRITE) {
  return { members: ["op", "key", ...own, ...optional], options: [...optional, ...call] };
}

export const SETTINGS: Record<Operation["op"], { members: string[]; options: string[] }> = {
  get: settings([], [], [...CALL, "stale", "maxStalenessMs"]),
  put: settings(["value"], [...CONDITION, "ttlMs", "keepTtl"]),
  delete: settings([], CONDITION),
  increment: settings([], [...CONDITION, "ttlMs", "by", "min", "max"]),
  expire: settings(["ttlMs"], CONDITION),
  publish: settings(["value"], []),
  append: settings(["value"], ["ttlMs"]),
};

/** As `prepare`, for an object of the caller. */
export function prepareGiven(operation: Operation): Prepared {
  if (!Object.hasOwn(SETTINGS, operation?.op)) {
    throw invalid(`the op of an operation must be one of ${Object.keys(SETTINGS).join(", ")}`);
  }
  checkMembers(operation, SETTINGS[operation.op].members, "an operation");
  return prepare(operation);
}

export function prepare(operation: Operation): Prepared {
  const { op } = operation;
  const members = operation as Members;
  const key = toBase64(keyBytes(members.key));
  let text = `{"op":"${op}","key_b64":"${key}"${condition(members)}`;
  if (op === "put" || op === "publish" || op === "append") {
    text += `,"value_b64":"${encodeValue(members.value)}"`;
  }
  for (const name of op === "increment" ? (["by", "min", "max"] as const) : []) {
    if (members[name] !== undefined) text += `,"${name}":"${counter(members[name], name)}"`;
  }
  const ttl = timeToLive(op, members);
  return { op, key, json: ttl === undefined ? `${text}}` : `${text},"ttl":"${ttl}"}` };
}

/** Returns the JSON of a check. */
export function prepareCheck(check: Check): string {
  checkMembers(check, ["key", ...CONDITION], "a check");
  const text = condition(check);
  if (text === "") throw invalid("a check needs ifVersion, ifExists or ifValue");
  return `{"key_b64":"${toBase64(keyBytes(check.key))}"${text}}`;
}

export function keyBytes(key: Data): Uint8Array {
  const bytes = bounded(key, "key", KEY_BYTES_MAX);
  if (bytes.length === 0) throw invalid("the key or name is empty");
  return bytes;
}

/** Reads the answer of a batch or a transaction. */
export async function readResults(operations: Prepared[], response: Response): Promise<Result[]> {
  const results = json.objects((await json.body(response)).results, operations.length);
  return results.map((result, at) => {
    const { op, key } = operations[at] as Prepared;
    if (op === "get" && result.code === "key_not_found") return { value: undefined };
    if (result.status !== 200) return fromProblem(result, response.headers);
    return { value: EFFECTS[op](result, key), isReplayed: result.replayed === true };
  });
}

export function readItem(item: json.Json, key = json.bytes(item.key_b64)): Item {
  return {
    key,
    value: json.optional(json.bytes, item.value_b64) ?? new Bytes(0),
    version: json.number(item.version),
    ttlMs: json.optional(json.number, item.ttl_ms),
  };
}

const EFFECTS: Record<Operation["op"], (result: json.Json, key: string) => Effect> = {
  get: (result, key) => readItem(result, fromBase64(key)),
  put: (result) => json.number(result.version),
  delete: (result) => json.boolean(result.deleted),
  increment: (result) => json.counter(result.value),
  expire: (result) => json.number(result.version),
  publish: (result) => json.number(result.version),
  append: (result) => json.number(result.id),
};

function condition({ ifVersion, ifExists, ifValue }: Condition): string {
  const given = [ifVersion, ifExists, ifValue].filter((member) => member !== undefined).length;
  if (given === 0) return "";
  if (given > 1) throw invalid("give only one of ifVersion, ifExists and ifValue");
  if (ifValue !== undefined) return `,"if_value_b64":"${encodeValue(ifValue)}"`;
  if (typeof ifExists === "boolean") return `,"if_exists":${ifExists}`;
  if (Number.isSafeInteger(ifVersion) && Number(ifVersion) >= 0)
    return `,"if_version":${ifVersion}`;
  throw invalid("ifVersion must be a whole number from 0, and ifExists a boolean");
}

function timeToLive(op: Operation["op"], { ttlMs, keepTtl }: PutSettings): string | undefined {
  if (keepTtl && ttlMs !== undefined) throw invalid("give only one of ttlMs and keepTtl");
  if (keepTtl) return "keep";
  if (op === "expire" && ttlMs === null) return "none";
  return op === "expire" || ttlMs !== undefined ? `${duration(ttlMs, "ttlMs")}ms` : undefined;
}

function counter(number: bigint | number, what: string): bigint {
  const exact = Number.isSafeInteger(number) ? BigInt(number) : number;
  if (typeof exact === "bigint" && BigInt.asIntN(64, exact) === exact) return exact;
  throw invalid(`${what} must be a safe integer, or a signed 64-bit bigint`);
}

function encodeValue(value: Data): string {
  return toBase64(bounded(value, "value", VALUE_BYTES_MAX));
}

function bounded(data: Data, what: string, bytesMax: number): Uint8Array {
  const bytes = toBytes(data, what);
  if (bytes.length <= bytesMax) return bytes;
  throw new RingfortError(
    "too_large",
    `the ${what} has ${bytes.length} bytes; at most ${bytesMax}`,
  );
}
