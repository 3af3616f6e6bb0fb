// Reads the members of an answer. Each function throws `Malformed` for a value of another type.

import { Malformed, readText } from "./body.js";
import { type Bytes, fromBase64 } from "./bytes.js";

export type Json = Record<string, unknown>;

export { Malformed };

export function parse(text: string): Json {
  try {
    return object(JSON.parse(text));
  } catch {
    throw new Malformed("it is not a JSON object");
  }
}

export async function body(response: Response): Promise<Json> {
  const text = await readText(response);
  if (text === undefined) throw new Malformed("it is not UTF-8");
  return parse(text);
}

export function object(value: unknown): Json {
  return expect(typeof value === "object" && value !== null, value, "an object");
}

export function objects(value: unknown, length?: number): Json[] {
  const list = expect<unknown[]>(Array.isArray(value), value, "a list");
  return expect(list.length === (length ?? list.length), list.map(object), "a result");
}

export function number(value: unknown): number {
  return expect(Number.isSafeInteger(value), value, "a number");
}

export function boolean(value: unknown): boolean {
  return expect(typeof value === "boolean", value, "a boolean");
}

export function string(value: unknown): string {
  return expect(typeof value === "string", value, "a string");
}

export function date(value: unknown): Date {
  const time = new Date(string(value));
  return expect(!Number.isNaN(time.getTime()), time, "a time");
}

export function counter(value: unknown): bigint {
  return BigInt(expect<string>(/^-?\d+$/.test(string(value)), value, "a counter"));
}

export function bytes(value: unknown): Bytes {
  const text = string(value);
  return fromBase64(expect(text.length % 4 === 0 && !/[^\w+/=]|_/.test(text), text, "base64"));
}

export function optional<T>(read: (value: unknown) => T, value: unknown): T | undefined {
  return value === undefined || value === null ? undefined : read(value);
}

/** Leaves out the optional members that an answer lacks. */
export function present<T extends object>(members: T): T {
  return Object.fromEntries(Object.entries(members).filter(([, it]) => it !== undefined)) as T;
}

function expect<T>(holds: boolean, value: unknown, what: string): T {
  if (!holds) throw new Malformed(`${what} is missing`);
  return value as T;
}
