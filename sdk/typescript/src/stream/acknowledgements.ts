import type { RingfortError } from "../errors.js";
import type { Group } from "./group.js";
import { outlast } from "./outlast.js";

/** `unknown`: an earlier attempt may have been accepted, or the consumer has stopped in an outage. */
type Verdict = "accepted" | "refused" | "unknown";

/** Sends the acknowledgements of a consumer. Those that arrive during a request share the next one. */
export class Acknowledgements {
  readonly #group: Group;
  readonly #timeoutMs?: number;
  readonly #stopping: AbortSignal;
  /** The request that has not begun. It has at most one receipt for each handler. */
  #next?: { receipts: string[]; verdicts: Promise<Verdict[]> };
  #latest: Promise<unknown> = Promise.resolve();

  constructor(group: Group, timeoutMs: number | undefined, stopping: AbortSignal) {
    this.#group = group;
    this.#timeoutMs = timeoutMs;
    this.#stopping = stopping;
  }

  async add(receipt: string): Promise<Verdict> {
    if (!this.#next) {
      const receipts: string[] = [];
      const send = () => {
        this.#next = undefined;
        return this.#send(receipts);
      };
      // The callers of the request before have got its error.
      const verdicts = this.#latest.then(send, send);
      [this.#next, this.#latest] = [{ receipts, verdicts }, verdicts];
    }
    const at = this.#next.receipts.push(receipt) - 1;
    return (await this.#next.verdicts)[at] ?? "unknown";
  }

  /** Work that is done is acknowledged, also if the consumer is stopping. */
  async #send(receipts: string[]): Promise<Verdict[]> {
    let isInDoubt = false;
    const ack = () =>
      this.#group.ack(receipts, { timeoutMs: this.#timeoutMs }).catch((error: RingfortError) => {
        isInDoubt ||= error.outcome === "unknown";
        throw error;
      });
    const answer = await outlast(ack, this.#stopping);
    const otherwise = isInDoubt || answer?.wasInDoubt ? "unknown" : "refused";
    return answer?.value.map((isAccepted) => (isAccepted ? "accepted" : otherwise)) ?? [];
  }
}
