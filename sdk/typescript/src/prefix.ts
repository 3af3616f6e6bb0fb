import { Bytes, type Data, toBytes } from "./bytes.js";
import { invalid, RingfortError } from "./errors.js";
import { refuseMissing } from "./members.js";

const KEY_BYTES_MAX = 4096;

/** The option `prefix`. An unset variable must not stand for all names. */
export function prefixOf(options: { prefix?: Data }): Data {
  refuseMissing(options, ["prefix"], 'if you want no prefix, leave it out or write ""');
  return options.prefix ?? "";
}

/** The prefix of a client, which may be empty. Servers see names with it, and callers without it. */
export class Prefix {
  readonly #bytes: Bytes;

  constructor(prefix: Data) {
    this.#bytes = new Bytes(toBytes(prefix, "prefix"));
  }

  get isEmpty(): boolean {
    return this.#bytes.length === 0;
  }

  /** The server's name for a key, stream or channel of the caller. */
  name(name: Data): Uint8Array {
    const bytes = this.add(name, "key");
    if (bytes.length === this.#bytes.length) throw invalid("the key or name is empty");
    if (bytes.length <= KEY_BYTES_MAX) return bytes;
    const message = `the key has ${bytes.length} bytes; at most ${KEY_BYTES_MAX}`;
    throw new RingfortError("too_large", message);
  }

  /** As `name`, for the bound of a range, which may be empty. `what` names it in errors. */
  add(data: Data, what: string): Uint8Array {
    const bytes = toBytes(data, what);
    if (this.#bytes.length === 0) return bytes;
    const joined = new Uint8Array(this.#bytes.length + bytes.length);
    joined.set(this.#bytes);
    joined.set(bytes, this.#bytes.length);
    return joined;
  }

  /** The caller's name for a name in an answer. */
  strip(name: Bytes): Bytes {
    return this.#bytes.length === 0 ? name : new Bytes(name.subarray(this.#bytes.length));
  }
}
