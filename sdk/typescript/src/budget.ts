import { now } from "./time.js";

const TOKENS_MAX = 256;
const TOKENS_PER_CALL = 0.2;
const TOKENS_PER_MS = 0.01;

/** Limits the retries of a client, so that they cannot overload a cluster. */
export class Budget {
  /** Negative while retries wait for tokens that are promised to them. */
  #tokens = TOKENS_MAX;
  #countedAt = now();

  addCall(): void {
    this.#tokens = Math.min(TOKENS_MAX, this.#tokens + TOKENS_PER_CALL);
  }

  /** Takes a token, and returns the wait for it. Takes none if that would exceed `waitMaxMs`. */
  take(waitMaxMs: number): number | undefined {
    const time = now();
    this.#tokens = Math.min(TOKENS_MAX, this.#tokens + (time - this.#countedAt) * TOKENS_PER_MS);
    this.#countedAt = time;
    const waitMs = Math.max(0, (1 - this.#tokens) / TOKENS_PER_MS);
    if (waitMs > waitMaxMs) return undefined;
    this.#tokens -= 1;
    return waitMs;
  }
}
