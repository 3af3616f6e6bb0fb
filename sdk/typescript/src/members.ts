// Plain JavaScript has no compiler that finds a misplaced argument or a misspelled option.

import { invalid, type Outcome, RingfortError } from "./errors.js";

export const CALL = ["signal", "timeoutMs"];
export const WRITE = [...CALL, "idempotencyKey"];
export const CONDITION = ["ifUnchanged", "ifVersion", "ifExists", "ifValue"];
/** The truth of another value than a boolean would mislead, as that of the string "false" does. */
const FLAGS = "ifExists keepTtl stale atomic keysOnly reverse jitter unstarted".split(" ");

/** Throws `invalid_argument` unless this is a plain object that has no members but these. */
export function checkMembers(given: unknown, names: readonly string[], what = "the options"): void {
  const isObject = typeof given === "object" && given !== null;
  // A comparison with `Object.prototype` would refuse the objects of another realm.
  const prototype = isObject && Object.getPrototypeOf(given);
  if (!isObject || (prototype && Object.getPrototypeOf(prototype))) {
    throw invalid(`${what} must be a plain object; its members can be ${names.join(", ")}`);
  }
  for (const name of Object.keys(given)) {
    if (!names.includes(name)) {
      throw invalid(`unknown member "${name}" in ${what}; known are ${names.join(", ")}`);
    }
    if (FLAGS.includes(name) && typeof (Reflect.get(given, name) ?? false) !== "boolean") {
      throw invalid(`${name} must be true or false`);
    }
  }
}

/** Refuses a member that is named but `undefined` or `null`, where its omission would do harm. */
export function refuseMissing(given: object, names: readonly string[], advice: string): void {
  for (const name of names) {
    const value: unknown = Reflect.get(given, name);
    if (name in given && (value === undefined || value === null)) {
      throw invalid(`${name} is ${value}; ${advice}`);
    }
  }
}

/** Whether a function of the program has returned a promise, which may be of another realm. */
export function isThenable(result: unknown): result is PromiseLike<unknown> {
  return typeof (result as PromiseLike<unknown> | undefined)?.then === "function";
}

/** The result of a function of the program. A generator has not done its work. */
export function finished<T>(result: T, outcome?: Outcome): T {
  if (!/^\[object (Async)?Generator]$/.test(Object.prototype.toString.call(result))) return result;
  const message =
    "the function has returned a generator, which nothing runs; write it without * and yield, or return an array";
  throw new RingfortError("invalid_argument", message, { outcome });
}

/** Checks a count or an id of the caller. */
export function whole(given: unknown, what: string, min = 0, max = 2 ** 53 - 1): number {
  if (Number.isInteger(given) && Number(given) >= min && Number(given) <= max) return Number(given);
  throw invalid(`${what} must be a whole number from ${min} to ${max}`);
}
