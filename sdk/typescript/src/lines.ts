// One connection of a watch.

import * as json from "./json.js";
import { type Item, readItem } from "./operations.js";

/** A server sends a line at least every 5 s. */
const SILENCE_MAX_MS = 15_000;
/** Servers can be set to take values of 28 MiB. This holds one in base64, and the rest of its line. */
const LINE_LENGTH_MAX = 40 << 20;

/** A change of a key, or a message. `value` is empty if the key is gone. */
export interface Change extends Item {
  type: "put" | "delete" | "expire" | "message";
  /** The id of the transaction that made it. */
  txn?: string;
}

export type Line = { token: string } & (
  | Change
  | { type: "progress"; behindMs: number }
  | { type: "current" | "end" | "unknown" }
);

export class Lines {
  readonly #reader: ReadableStreamDefaultReader<Uint8Array>;
  readonly #abort: () => void;
  readonly #decoder = new TextDecoder("utf-8", { fatal: true });
  /** The complete lines of the latest chunk, last first, and the beginning of the next line. */
  #complete: string[] = [];
  #rest = "";

  constructor(response: Response, abort: () => void) {
    if (!response.body) throw new json.Malformed("it has no body");
    this.#reader = response.body.getReader();
    this.#abort = abort;
  }

  /** Throws when the connection breaks, ends or stays silent, and for a malformed line. */
  async next(): Promise<Line> {
    while (this.#complete.length === 0) {
      const timer = setTimeout(() => this.close(), SILENCE_MAX_MS);
      const { done, value } = await this.#reader.read().finally(() => clearTimeout(timer));
      if (done) throw new Error("the watch has ended");
      const lines = this.#decode(value).split("\n");
      lines[0] = this.#rest + lines[0];
      this.#rest = lines.pop() as string;
      if (this.#rest.length > LINE_LENGTH_MAX) throw new json.Malformed("a line is too long");
      this.#complete = lines.reverse();
    }
    return parseLine(json.parse(this.#complete.pop() as string));
  }

  close(): void {
    // Cancelling a broken stream only repeats the error that its reader has got.
    this.#reader.cancel().catch(() => {});
    this.#abort();
  }

  #decode(chunk: Uint8Array): string {
    try {
      return this.#decoder.decode(chunk, { stream: true });
    } catch {
      throw new json.Malformed("it is not UTF-8");
    }
  }
}

function parseLine(line: json.Json): Line {
  const [type, token] = [json.string(line.type), json.string(line.token)];
  switch (type) {
    case "put":
    case "delete":
    case "expire":
    case "message": {
      const item = readItem(line, json.bytes(line.key_b64 ?? line.channel_b64));
      return { type, ...item, txn: json.optional(json.string, line.txn), token };
    }
    case "progress":
      return { type, behindMs: json.number(line.behind_ms), token };
    default:
      return { type: type === "current" || type === "end" ? type : "unknown", token };
  }
}
