import { abandon } from "../abandon.js";
import { Bytes, toBinary, toBytes } from "../bytes.js";
import type { Core } from "../core.js";
import type { Item, Operation } from "../operations.js";
import { now } from "../time.js";

const ID_LENGTH = 32;
/** Precedes the random digits of an id, so that a node can tell a lock from other keys. */
const ID_PREFIX = "lock";

/** What a confirmed put gives its holder. The times count from before it was sent. */
export interface Tenure {
  version: number;
  /** When the next renewal is due. */
  due: number;
  /** When the holder gives up. The rest is a margin for the drift of clocks, and for stopping. */
  deadline: number;
}

/** The requests of one holder, which has a new random id. Each is sent alone. */
export class Holder {
  /** The id, and in an election a space and the candidate's value. */
  readonly value: Bytes;

  constructor(
    readonly core: Core,
    readonly key: Bytes,
    readonly ttlMs: number,
    candidate?: Bytes,
  ) {
    const random = [...crypto.getRandomValues(new Uint8Array((ID_LENGTH - ID_PREFIX.length) / 2))];
    const id = ID_PREFIX + random.map((byte) => byte.toString(16).padStart(2, "0")).join("");
    const head = toBytes(candidate ? `${id} ` : id, "id");
    this.value = new Bytes(head.length + (candidate?.length ?? 0));
    this.value.set(head);
    this.value.set(candidate ?? [], head.length);
  }

  /** Writes the value with a full time to live, if the key is at this version. */
  async put(ifVersion: number, signal?: AbortSignal): Promise<Tenure> {
    const { key, value, ttlMs } = this;
    const sent = now();
    const version = await this.#operate({ op: "put", key, value, ttlMs, ifVersion }, signal);
    return { version, due: sent + ttlMs / 3, deadline: sent + ttlMs * 0.9 };
  }

  async delete(ifVersion: number, signal?: AbortSignal): Promise<void> {
    await this.#operate({ op: "delete", key: this.key, ifVersion }, signal);
  }

  /** Tries in the background to undo a put that may have been applied. Otherwise the key expires. */
  abandon(): void {
    abandon(this.core, this.key, this.value);
  }

  /** The version of the key, if it belongs to this holder. */
  async ownVersion(signal?: AbortSignal): Promise<number | undefined> {
    const item = await this.#operate({ op: "get", key: this.key }, signal);
    return item && this.owns(item) ? item.version : undefined;
  }

  owns(item: Item): boolean {
    return toBinary(item.value) === toBinary(this.value);
  }

  #operate<O extends Operation>(operation: O, signal?: AbortSignal) {
    // A request that hangs must leave time for another one.
    const timeoutMs = Math.min(this.core.timeoutMs, this.ttlMs / 4);
    return this.core.operate(operation, { signal, timeoutMs }, true);
  }
}

/** The candidate's value in the value of a lock. It is empty for a lock without an election. */
export function candidateOf(value: Bytes): Bytes {
  return new Bytes(value.subarray(ID_LENGTH + 1));
}
