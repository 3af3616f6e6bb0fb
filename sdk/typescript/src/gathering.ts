import type { Carrier, Part } from "./call.js";
import type { Prepared } from "./operations.js";

const OPERATIONS_MAX = 256;
const BYTES_MAX = 256 << 10;
const YOUNG_MS = 20;
const YOUNG_MAX = 2;
const UNDER_WAY_MAX = 32;

/**
 * Gathers single calls into batches. A lone call never waits, and a slow batch holds up no other.
 * Each part has a caller that waits for it, and leaves the queue at its deadline.
 */
export class Queue implements Carrier {
  readonly #send: (parts: Part<Prepared>[]) => Promise<void>;
  readonly #parts = new Set<Part<Prepared>>();
  #young = 0;
  #underWay = 0;
  #isScheduled = false;

  constructor(send: (parts: Part<Prepared>[]) => Promise<void>) {
    this.#send = send;
  }

  add(part: Part<Prepared>): void {
    part.carrier = this;
    this.#parts.add(part);
    if (this.#isScheduled) return;
    // The calls that the program makes in one go share a batch.
    this.#isScheduled = true;
    queueMicrotask(() => {
      this.#isScheduled = false;
      this.#flush();
    });
  }

  leave(part: Part): boolean {
    this.#parts.delete(part as Part<Prepared>);
    return false;
  }

  #flush(): void {
    while (this.#parts.size > 0 && this.#young < YOUNG_MAX && this.#underWay < UNDER_WAY_MAX) {
      void this.#launch(this.#take());
    }
  }

  #take(): Part<Prepared>[] {
    const batch: Part<Prepared>[] = [];
    let bytes = 0;
    for (const part of this.#parts) {
      bytes += part.subject.json.length + 1;
      if (batch.length === OPERATIONS_MAX || bytes > BYTES_MAX) break;
      batch.push(part);
      this.#parts.delete(part);
    }
    return batch;
  }

  async #launch(batch: Part<Prepared>[]): Promise<void> {
    let isYoung = true;
    const age = () => {
      if (isYoung) this.#young -= 1;
      isYoung = false;
      this.#flush();
    };
    this.#young += 1;
    this.#underWay += 1;
    const timer = setTimeout(age, YOUNG_MS);
    await this.#send(batch);
    clearTimeout(timer);
    this.#underWay -= 1;
    age();
  }
}
