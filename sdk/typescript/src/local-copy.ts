import { type Bytes, type Data, toBinary, toBytes } from "./bytes.js";
import type { CallOptions } from "./call.js";
import type { Core } from "./core.js";
import { RingfortError } from "./errors.js";
import { CALL, checkMembers } from "./members.js";
import type { Item } from "./operations.js";
import { cancelled, onAbort } from "./signals.js";
import { now } from "./time.js";
import { notify } from "./warnings.js";
import { keyTarget, Watch, type WatchEvent } from "./watch.js";

export interface LocalCopyOptions extends CallOptions {
  /** Is called after each change of the complete copy. The value of a deleted key is `undefined`. */
  onChange?: (key: Bytes, value: Bytes | undefined) => unknown;
}

/** `confirmed`: it has all changes that were acknowledged at that time. */
type State = { items: Map<string, Item>; confirmed: number };

/**
 * A prefix in memory, which a watch keeps current. Its reads send no request, and go on while no
 * server answers. It may show a part of a transaction before the rest. Do not modify its bytes.
 * If its client is closed while the copy is open, reads throw `cancelled`.
 */
export class LocalCopy implements Disposable {
  readonly #waiters = new Set<() => void>();
  #shown: State = { items: new Map(), confirmed: now() };
  /** A new state replaces the shown one only when it is complete. */
  #next?: State = this.#shown;
  #isComplete = false;
  #hasEnded = false;
  #isClosed = false;
  #error?: RingfortError;
  #watch?: Watch;

  readonly #core: Core;
  readonly #signal?: AbortSignal;
  readonly #onChange: LocalCopyOptions["onChange"];

  private constructor(core: Core, { signal, onChange }: LocalCopyOptions) {
    this.#core = core;
    this.#signal = signal;
    this.#onChange = onChange;
  }

  /** @internal */
  static async open(core: Core, prefix: Data, options: LocalCopyOptions): Promise<LocalCopy> {
    checkMembers(options, [...CALL, "onChange"]);
    const copy = new LocalCopy(core, options);
    const onRefusal = (error: unknown) => {
      if (!copy.#isComplete) throw error;
      copy.#error = error as RingfortError;
      copy.#notify();
    };
    const { signal, timeoutMs } = options;
    const settings = { from: "state", signal, timeoutMs };
    copy.#watch = await Watch.open(core, keyTarget(core.prefix, { prefix }), settings, onRefusal);
    void copy.#follow(copy.#watch);
    await copy.changed();
    return copy;
  }

  get(key: Data): Bytes | undefined {
    return this.#items().get(toBinary(toBytes(key, "key")))?.value;
  }

  /** All items, in the order of their keys. */
  items(): Item[] {
    const items = this.#items();
    return [...items.keys()].sort().map((key) => items.get(key) as Item);
  }

  /** The copy has all changes that were acknowledged this long ago: normally a few seconds. */
  get stalenessMs(): number {
    return now() - this.#shown.confirmed;
  }

  /** Why the copy is not updated, if that needs an action: a permission is missing, or it was closed. */
  get error(): RingfortError | undefined {
    return this.#error;
  }

  /**
   * Waits for the next change of the items or the error, so call it before you read them.
   * Throws when the copy has ended.
   */
  async changed(options: { signal?: AbortSignal } = {}): Promise<void> {
    checkMembers(options, ["signal"]);
    const { signal } = options;
    if (!this.#hasEnded) {
      let wake = () => {};
      const woken = new Promise<void>((resolve) => {
        wake = resolve;
      });
      this.#waiters.add(wake);
      await woken.finally(onAbort(signal, wake));
      this.#waiters.delete(wake);
    }
    if (signal?.aborted) throw cancelled(signal);
    if (this.#hasEnded) throw this.#error;
  }

  /** Ends the watch. The items stay as they are. */
  close(): void {
    this.#isClosed = true;
    this.#watch?.close();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  #items(): State["items"] {
    if (this.#core.closing.aborted && !this.#isClosed && !this.#signal?.aborted) {
      const message =
        "the client of this local copy is closed; keep the client open while you use the copy, " +
        "or close the copy to read its last state";
      throw new RingfortError("cancelled", message);
    }
    return this.#shown.items;
  }

  async #follow(watch: Watch): Promise<void> {
    try {
      for await (const event of watch) {
        const hadError = this.#error !== undefined;
        this.#error = undefined;
        if (this.#apply(event) || hadError) this.#notify();
      }
      this.#error = cancelled(AbortSignal.abort());
    } catch (error) {
      this.#error = error as RingfortError;
    }
    this.#hasEnded = true;
    this.#notify();
  }

  /** Returns whether the shown items have changed. */
  #apply(event: WatchEvent): boolean {
    const state = this.#next ?? this.#shown;
    switch (event.type) {
      case "reset":
        this.#next = { items: new Map(), confirmed: now() };
        return false;
      case "current": {
        const before = this.#isComplete ? this.#shown : undefined;
        [this.#shown, this.#next, this.#isComplete] = [state, undefined, true];
        if (before && this.#onChange) this.#reportDifferences(before.items, state.items);
        return true;
      }
      case "progress":
        if (!this.#next) state.confirmed = Math.max(state.confirmed, now() - event.behindMs);
        return false;
      default: {
        const { type, key, value, version, ttlMs } = event;
        const name = toBinary(key);
        // The watch remembers only so many versions, so it may pass on a repeated change.
        if (version < (state.items.get(name)?.version ?? 0)) return false;
        if (type === "put") state.items.set(name, { key, value, version, ttlMs });
        else state.items.delete(name);
        if (!this.#next) this.#report(key, type === "put" ? value : undefined);
        return !this.#next;
      }
    }
  }

  /** Reports what has changed while the watch has missed changes. */
  #reportDifferences(before: State["items"], after: State["items"]): void {
    for (const [name, { key }] of before) if (!after.has(name)) this.#report(key, undefined);
    for (const [name, { key, value }] of after) {
      // After a restore, the same version can have another value.
      const old = before.get(name)?.value;
      if (!old || toBinary(old) !== toBinary(value)) this.#report(key, value);
    }
  }

  #report(key: Bytes, value: Bytes | undefined): void {
    const onChange = this.#onChange;
    if (onChange) void notify("onChange", () => onChange(key, value));
  }

  #notify(): void {
    for (const wake of this.#waiters) wake();
  }
}
