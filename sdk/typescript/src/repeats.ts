import { toBinary } from "./bytes.js";
import type { Item } from "./operations.js";
import { now } from "./time.js";

/** Versions are kept at least this long, and until the token has changed twice. No repeat is older. */
const REMEMBERED_MS = 10_000;

/** Recognizes the changes that a watch gets again after it has reconnected. */
export class Repeats {
  #recent = new Map<string, number>();
  #earlier = new Map<string, number>();
  #rotatedAt = now();
  /** When the watch has reconnected, as long as repeats may come. */
  #resumedAt?: number;

  /** Remembers a change, and returns whether it is new. */
  admit({ key, version }: Item): boolean {
    const name = toBinary(key);
    if ((this.#recent.get(name) ?? this.#earlier.get(name) ?? 0) >= version) return false;
    this.#recent.set(name, version);
    return true;
  }

  noteResume(): void {
    this.#resumedAt = now();
  }

  noteProgress(behindMs: number): void {
    // A line may have waited in the socket, so `behindMs` alone does not show that it is recent.
    const isLate = now() - (this.#resumedAt ?? 0) > REMEMBERED_MS / 4;
    if (isLate && behindMs < REMEMBERED_MS / 4) this.#resumedAt = undefined;
  }

  noteNewToken(): void {
    if (this.#resumedAt !== undefined || now() - this.#rotatedAt < REMEMBERED_MS) return;
    [this.#earlier, this.#recent, this.#rotatedAt] = [this.#recent, new Map(), now()];
  }
}
