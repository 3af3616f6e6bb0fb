// Any number of gets or puts, in one batch after the other. Each batch has its own timeout.

import { batch } from "./batches.js";
import type { Data } from "./bytes.js";
import type { CallOptions } from "./call.js";
import type { Core } from "./core.js";
import { hasCode, invalid, RingfortError } from "./errors.js";
import { CALL, checkMembers } from "./members.js";
import { type Expiry, type Item, type Prepared, prepare } from "./operations.js";

const OPERATIONS_MAX = 1000;
const BYTES_MAX = 256 << 10;

/** Pairs of a key and its value, such as a `Map` or the result of `Object.entries`. */
export type Entries = Iterable<readonly [Data, Data]>;

export async function getMany(
  core: Core,
  keys: Iterable<Data>,
  options: CallOptions,
): Promise<(Item | undefined)[]> {
  checkMembers(options, CALL);
  const gets = Array.from(iterable(keys, "keys"), (key) =>
    prepare({ op: "get", key }, core.prefix),
  );
  const items = new Map<Prepared, Item | undefined>();
  const queue = split(gets);
  for (let next = queue.pop(); next; next = queue.pop()) {
    const results = await batch(core, next, options);
    // The values of a batch share one limit, so those that did not fit are asked for again.
    const left: Prepared[] = [];
    for (const [at, get] of next.entries()) {
      const result = results[at];
      if (hasCode(result, "too_large") && next.length > 1) left.push(get);
      else if (result instanceof RingfortError) throw result;
      else items.set(get, result as Item | undefined);
    }
    const half = Math.ceil(left.length / 2);
    queue.push(...[left.slice(0, half), left.slice(half)].filter((it) => it.length > 0));
  }
  return gets.map((get) => items.get(get));
}

export async function putMany(
  core: Core,
  entries: Entries,
  options: Expiry & CallOptions,
): Promise<number[]> {
  checkMembers(options, [...CALL, "ttlMs"]);
  // Each entry is encoded before the next is taken, because a generator may reuse its buffer.
  const puts = Array.from(iterable(entries, "entries"), (entry) => {
    if (!Array.isArray(entry)) throw invalid("each entry must be a pair of a key and a value");
    return prepare(
      { op: "put", key: entry[0], value: entry[1], ttlMs: options.ttlMs },
      core.prefix,
    );
  });
  const versions: number[] = [];
  try {
    for (const next of split(puts)) {
      const results = await batch(core, next, options);
      versions.push(...results.filter((result) => typeof result === "number"));
      const errors = results.filter((result) => result instanceof RingfortError);
      if (errors[0]) throw errors.find((error) => error.outcome === "unknown") ?? errors[0];
    }
  } catch (error) {
    const isPartial = versions.length > 0 && error instanceof RingfortError;
    throw isPartial ? Object.assign(error, { outcome: "unknown" }) : error;
  }
  return versions;
}

function iterable<T>(given: Iterable<T>, what: string): Iterable<T> {
  // A string is iterable too, and would stand for its characters.
  if (typeof given === "object" && given?.[Symbol.iterator]) return given;
  throw invalid(`the ${what} must be an array or another iterable object`);
}

function split(operations: Prepared[]): Prepared[][] {
  const batches: Prepared[][] = [];
  let bytes = 0;
  for (const operation of operations) {
    const last = batches.at(-1);
    bytes += operation.json.length;
    if (last && last.length < OPERATIONS_MAX && bytes <= BYTES_MAX) {
      last.push(operation);
    } else {
      batches.push([operation]);
      bytes = operation.json.length;
    }
  }
  return batches;
}
