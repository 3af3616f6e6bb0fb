import { toBinary } from "./bytes.js";
import type { Item } from "./operations.js";
import { now } from "./time.js";

/** Versions are kept at least this long, and until the token has changed twice. No repeat is older. */
const REMEMBERED_MS = 10_000;
/** The limit of each of the three sets. Beyond it, a repeat may reach the program. */
const BYTES_MAX = 32 << 20;
const ENTRY_BYTES = 80;

/** Recognizes the changes that a watch gets again after it has reconnected. */
export class Repeats {
  #recent = new Versions();
  #earlier = new Versions();
  /** From before the latest reconnection. A shard that lags may repeat these at any time. */
  #held = new Versions();
  #rotatedAt = now();
  #rotationsSinceResume = 0;
  /** When the watch has reconnected, as long as repeats may come. */
  #resumedAt?: number;

  constructor(private readonly bytesMax = BYTES_MAX) {}

  /** Remembers a change, and returns whether it is new. */
  admit({ key, version }: Item): boolean {
    const name = toBinary(key);
    const known = this.#recent.get(name) ?? this.#earlier.get(name) ?? this.#held.get(name) ?? 0;
    if (known >= version) return false;
    if (this.#recent.bytes >= this.bytesMax) this.#rotate();
    this.#recent.add(name, version);
    return true;
  }

  noteResume(): void {
    for (const [name, version] of [...this.#earlier, ...this.#recent])
      this.#held.add(name, version);
    this.#held.shrink(this.bytesMax);
    [this.#earlier, this.#recent] = [new Versions(), new Versions()];
    [this.#resumedAt, this.#rotationsSinceResume] = [now(), 0];
  }

  noteProgress(behindMs: number): void {
    // A line may have waited in the socket, so `behindMs` alone does not show that it is recent.
    const isLate = now() - (this.#resumedAt ?? 0) > REMEMBERED_MS / 4;
    if (isLate && behindMs < REMEMBERED_MS / 4) this.#resumedAt = undefined;
  }

  noteNewToken(): void {
    if (now() - this.#rotatedAt < REMEMBERED_MS) return;
    this.#rotate();
    if (++this.#rotationsSinceResume >= 2 && this.#resumedAt === undefined) {
      this.#held = new Versions();
    }
  }

  #rotate(): void {
    [this.#earlier, this.#recent, this.#rotatedAt] = [this.#recent, new Versions(), now()];
  }
}

/** The version of each key, with the oldest change first. */
class Versions extends Map<string, number> {
  bytes = 0;

  add(name: string, version: number): void {
    if (!this.delete(name)) this.bytes += name.length + ENTRY_BYTES;
    this.set(name, version);
  }

  /** Forgets the oldest changes until the rest is within the limit. */
  shrink(bytesMax: number): void {
    for (const name of this.keys()) {
      if (this.bytes <= bytesMax) return;
      this.delete(name);
      this.bytes -= name.length + ENTRY_BYTES;
    }
  }
}
