import { invalid } from "./errors.js";

/** A key, value or name. A string stands for its UTF-8. */
export type Data = string | Uint8Array;

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** A `Uint8Array` that can be decoded. */
export class Bytes extends Uint8Array {
  /** Decodes UTF-8, and keeps a byte-order mark. Throws a `TypeError` for invalid UTF-8. */
  text(): string {
    return decoder.decode(this);
  }

  /** Parses the text. Throws a `SyntaxError` if it is not JSON. The type is not checked. */
  json<T = unknown>(): T {
    return JSON.parse(this.text());
  }

  /** The text, for `Number(value)` and template strings. Invalid UTF-8 gives codes, as in "255,1". */
  override toString(encoding = "utf8"): string {
    if (!/^utf-?8$/i.test(encoding)) {
      throw new TypeError(
        `Bytes are decoded only as UTF-8; use Buffer.from(bytes) for ${encoding}`,
      );
    }
    try {
      return this.text();
    } catch {
      // Replacement characters would give different keys the same string.
      return super.toString();
    }
  }
}

/** The result may share its memory with `data`. `what` names the argument in errors. */
export function toBytes(data: Data, what: string): Uint8Array {
  if (typeof data === "string") {
    if (!data.isWellFormed()) throw invalid(`the ${what} has a lone surrogate, which is not UTF-8`);
    return globalThis.Buffer?.from(data) ?? encoder.encode(data);
  }
  // `instanceof` would refuse the arrays of another realm, such as a frame or a test sandbox.
  if (data?.[Symbol.toStringTag] === "Uint8Array") return data;
  throw invalid(`the ${what} must be a string or a Uint8Array`);
}

/** A copy of a name, which the caller can no longer change. It is checked when it is used. */
export function ownName(name: Data): Data {
  return name instanceof Uint8Array ? new Bytes(name) : name;
}

/** Throws `invalid_argument` for what JSON cannot express, such as `undefined` or a `bigint`. */
export function toJson(value: unknown): string {
  let text: string | undefined;
  try {
    text = JSON.stringify(value, refuseLossy);
  } catch (error) {
    throw invalid(`the value cannot be written as JSON: ${error}`, error);
  }
  if (text === undefined) throw invalid(`a value of the type ${typeof value} is not JSON`);
  return text;
}

/** `JSON.stringify` would write these values as `null`, as `{}`, or with a member for each byte. */
function refuseLossy(_: string, value: unknown): unknown {
  if (typeof value === "number" && !Number.isFinite(value)) {
    throw new TypeError(`JSON cannot express ${value}; write null or a string instead`);
  }
  const type = (value as Partial<Promise<unknown>> | undefined)?.[Symbol.toStringTag] ?? "";
  if (!["Promise", "Map", "Set", "Uint8Array"].includes(type)) return value;
  throw new TypeError(`JSON cannot express a ${type}`);
}

/** One character for each byte. Such strings compare like the bytes, and serve as keys of maps. */
export function toBinary(bytes: Uint8Array): string {
  let binary = "";
  for (let at = 0; at < bytes.length; at += 8192) {
    // Spreading the bytes would go through their iterator, which is much slower.
    binary += Reflect.apply(String.fromCharCode, undefined, bytes.subarray(at, at + 8192));
  }
  return binary;
}

export function toBase64(bytes: Uint8Array): string {
  const buffer = globalThis.Buffer?.from(bytes.buffer, bytes.byteOffset, bytes.length);
  return buffer?.toString("base64") ?? btoa(toBinary(bytes));
}

export function fromBase64(text: string): Bytes {
  // The copy keeps the pool of Node's buffers, which holds other data, away from the caller.
  if (globalThis.Buffer) return new Bytes(globalThis.Buffer.from(text, "base64"));
  const binary = atob(text);
  return new Bytes(binary.length).map((_, at) => binary.charCodeAt(at)) as Bytes;
}

/** Encodes any bytes as a segment of a path, or as a value of a query. */
export function percentEncode(bytes: Uint8Array): string {
  const escaped = (byte: string) => `%${byte.charCodeAt(0).toString(16).padStart(2, "0")}`;
  return toBinary(bytes).replace(/[^\w.~-]/g, (byte) => escaped(byte).toUpperCase());
}

/**
 * Whether an encoded name may be changed in a path. `fetch` removes `.` and `..`. A proxy that strips
 * its own path may also decode `/`, and then remove such segments and empty ones.
 */
export function changesInPath(name: string, hasPath: boolean): boolean {
  return (hasPath ? /(^|%2F)\.{0,2}(%2F|$)/ : /^\.\.?$/).test(name);
}
