// The operations of batches and transactions: their checks, their JSON and their results.

import { Bytes, type Data, fromBase64, toBase64, toBytes } from "./bytes.js";
import { invalid, RingfortError, withKey } from "./errors.js";
import { fromProblem, type Result } from "./failure.js";
import * as json from "./json.js";
import { CALL, CONDITION, checkMembers, refuseMissing, WRITE } from "./members.js";
import type { Prefix } from "./prefix.js";
import { duration } from "./time.js";

const VALUE_BYTES_MAX = 8 << 20;
const COMPARISONS = ["ifVersion", "ifExists", "ifValue"] as const;
const NUMBERS = ["by", "min", "max"] as const;

/** A write has at most one condition. If it does not hold, the code is `precondition_failed`. */
export interface Condition {
  /** The key is as `get` has returned it. With `undefined` or `null`, the key is still absent. */
  ifUnchanged?: Pick<Item, "version"> | undefined | null;
  /** The key is at this version; 0: it is absent. */
  ifVersion?: number;
  ifExists?: boolean;
  /** The key exists with this value. */
  ifValue?: Data;
}

/**
 * Lets the compiler refuse a condition or a number of an increment that may be `undefined`, which an
 * optional member would accept. It also refuses members that `Known` lacks. Use it as the bound
 * of a type parameter: `O extends Strict<O, PutSettings>`.
 */
export type Strict<Given, Known> = Known & Demands<Given, Known>;

/** As `Strict`, for each operation or check of a list. */
export type EachStrict<List, Known> = readonly Known[] & { [At in keyof List]: Demands<List[At]> };

type Demands<Given, Known = Members & { op: unknown }> = {
  // The name is `string` if the given type is `any`.
  [Name in keyof Given]: Name extends keyof Known
    ? Demand<Name>
    : string extends Name
      ? unknown
      : never;
};

type Demand<Name> = Name extends (typeof COMPARISONS | typeof NUMBERS)[number]
  ? NonNullable<unknown>
  : unknown;

/** A key with exactly one condition. */
export interface Check extends Condition {
  key: Data;
}

export interface Expiry {
  /** The time to live. Without one, the key or message stays. */
  ttlMs?: number;
}

export interface AppendSettings extends Expiry {
  /** No group receives the message before this time has passed. Reads see the message at once. */
  delayMs?: number;
}

export interface PutSettings extends Condition, Expiry {
  /**
   * Leaves the deadline of the key as it is. Without a condition, or a check of the key in the same
   * transaction, an absent key is `key_not_found`.
   */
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
  | ({ op: "append"; key: Data; value: Data } & AppendSettings);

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
  /** In base64, and with the client's prefix. */
  key: string;
  prefix: Prefix;
  json: string;
}

export type PreparedCheck = Omit<Prepared, "op">;

type Members = Check & PutSettings & IncrementSettings & AppendSettings & { value: Data };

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
  append: settings(["value"], ["ttlMs", "delayMs"]),
};

/** As `prepare`, for an object of the caller. */
export function prepareGiven(operation: Operation, prefix: Prefix): Prepared {
  if (!Object.hasOwn(SETTINGS, operation?.op)) {
    throw invalid(`the op of an operation must be one of ${Object.keys(SETTINGS).join(", ")}`);
  }
  checkMembers(operation, SETTINGS[operation.op].members, "an operation");
  return prepare(operation, prefix);
}

export function prepare(operation: Operation, prefix: Prefix): Prepared {
  const { op } = operation;
  const key = toBase64(prefix.name(operation.key));
  try {
    const json = `{"op":"${op}","key_b64":"${key}"${otherMembers(op, operation as Members)}}`;
    return { op, key, prefix, json };
  } catch (error) {
    throw withKey(error, keyOf({ key, prefix }));
  }
}

/** The key as the caller has named it. */
export function keyOf({ key, prefix }: Pick<Prepared, "key" | "prefix">): Bytes {
  return prefix.strip(fromBase64(key));
}

function otherMembers(op: Operation["op"], members: Members): string {
  let text = condition(members);
  if (op === "put" || op === "publish" || op === "append") {
    text += `,"value_b64":"${encodeValue(members.value)}"`;
  }
  const numbers = op === "increment" ? NUMBERS : [];
  refuseMissing(members, numbers, "give it a number, or leave it out");
  for (const name of numbers) {
    if (members[name] !== undefined) text += `,"${name}":"${counter(members[name], name)}"`;
  }
  const delayMs = duration(members.delayMs ?? 0, "delayMs", 0);
  if (delayMs > 0) text += `,"delay":"${delayMs}ms"`;
  const ttl = timeToLive(op, members);
  return ttl === undefined ? text : `${text},"ttl":"${ttl}"`;
}

/** The check of a lock keeps the prefix of the lock's client, so it also holds in other clients. */
export const prefixOfCheckKey = new WeakMap<object, Prefix>();

export function prepareCheck(check: Check, prefix: Prefix): PreparedCheck {
  checkMembers(check, ["key", ...CONDITION], "a check");
  const text = condition(check);
  if (text === "") throw invalid("a check needs ifUnchanged, ifVersion, ifExists or ifValue");
  const own = prefixOfCheckKey.get(check.key as object) ?? prefix;
  const key = toBase64(own.name(check.key));
  return { key, prefix: own, json: `{"key_b64":"${key}"${text}}` };
}

/** Reads the answer of a batch or a transaction. */
export async function readResults(operations: Prepared[], response: Response): Promise<Result[]> {
  const results = json.objects((await json.body(response)).results, operations.length);
  return results.map((result, at) => {
    const operation = operations[at] as Prepared;
    const { op } = operation;
    if (op === "get" && result.code === "key_not_found") return { value: undefined };
    if (result.status !== 200) return fromProblem(result, response.headers);
    return { value: EFFECTS[op](result, operation), isReplayed: result.replayed === true };
  });
}

export function readItem(item: json.Json, key: Bytes): Item {
  return {
    key,
    value: json.optional(json.bytes, item.value_b64) ?? new Bytes(0),
    version: json.number(item.version),
    ttlMs: json.optional(json.number, item.ttl_ms),
  };
}

const EFFECTS: Record<Operation["op"], (result: json.Json, operation: Prepared) => Effect> = {
  get: (result, operation) => readItem(result, keyOf(operation)),
  put: (result) => json.number(result.version),
  delete: (result) => json.boolean(result.deleted),
  increment: (result) => json.counter(result.value),
  expire: (result) => json.number(result.version),
  publish: (result) => json.number(result.version),
  append: (result) => json.number(result.id),
};

function condition(members: Condition): string {
  refuseMissing(
    members,
    COMPARISONS,
    "to write only if the key is as you have read it, also if it was absent, use " +
      "{ ifUnchanged: item }. To write without a condition, leave the member out",
  );
  const { ifVersion, ifExists, ifValue } = members;
  const seen = "ifUnchanged" in members ? versionOf(members.ifUnchanged) : undefined;
  const given = [seen, ifVersion, ifExists, ifValue].filter((it) => it !== undefined).length;
  if (given === 0) return "";
  if (given > 1) throw invalid("give only one of ifUnchanged, ifVersion, ifExists and ifValue");
  if (seen !== undefined) return `,"if_version":${seen}`;
  if (ifValue !== undefined) return `,"if_value_b64":"${encodeValue(ifValue)}"`;
  if (typeof ifExists === "boolean") return `,"if_exists":${ifExists}`;
  if (Number.isSafeInteger(ifVersion) && Number(ifVersion) >= 0)
    return `,"if_version":${ifVersion}`;
  throw invalid("ifVersion must be a whole number from 0, and ifExists a boolean");
}

function versionOf(item: Condition["ifUnchanged"]): number {
  if (item === undefined || item === null) return 0;
  if (Number.isSafeInteger(item.version) && item.version >= 0) return item.version;
  throw invalid("ifUnchanged must be the awaited result of get: an item, or undefined");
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
  const bytes = toBytes(value, "value");
  if (bytes.length <= VALUE_BYTES_MAX) return toBase64(bytes);
  const message = `the value has ${bytes.length} bytes; at most ${VALUE_BYTES_MAX}`;
  throw new RingfortError("too_large", message);
}
