import { RingfortError } from "./errors.js";

// Many calls may share a signal, and Node warns of more than ten listeners. So they share one.
const listeners = new WeakMap<AbortSignal, Set<() => void>>();

function dispatch(this: AbortSignal): void {
  for (const listener of listeners.get(this) ?? []) listener();
}

/** Calls `listener` at the abort, or at once if that has happened. The result removes it. */
export function onAbort(signal: AbortSignal | undefined, listener: () => void): () => void {
  if (signal?.aborted) listener();
  if (!signal || signal.aborted) return () => {};
  const all = listeners.get(signal) ?? new Set();
  if (all.size === 0) {
    listeners.set(signal, all);
    signal.addEventListener("abort", dispatch);
  }
  all.add(listener);
  return () => {
    if (all.delete(listener) && all.size === 0) signal.removeEventListener("abort", dispatch);
  };
}

/** A signal that follows its parents. It must be closed, which aborts it and detaches it. */
export class Scope {
  readonly #controller = new AbortController();
  readonly signal: AbortSignal = this.#controller.signal;

  constructor(...parents: (AbortSignal | undefined)[]) {
    for (const parent of parents) {
      onAbort(
        this.signal,
        onAbort(parent, () => this.#controller.abort(parent?.reason)),
      );
    }
  }

  close(): void {
    this.#controller.abort();
  }
}

export function cancelled(signal: AbortSignal): RingfortError {
  return new RingfortError("cancelled", "the call was cancelled", { cause: signal.reason });
}
