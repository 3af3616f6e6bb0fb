// What lasts beyond its command.

import type { Client, LocalCopy, Lock } from "ringfort";
import { fromError, type Json } from "./wire.js";

export type Handle = {
  stop(): unknown;
  lock?: Lock;
  copy?: LocalCopy;
  /** Ends the handler that waits for this message, if there is one. */
  finish?(message: number, fails: boolean): void;
};
export type Emit = (event: Json) => void;
export type Command = (client: Client, command: Json, emit: Emit) => unknown;

export const handles = new Map<string, Handle>();

/** Registers a loop, and reports its failure as an event. */
export function keep(name: string, loop: Promise<void>, end: () => void, emit: Emit): Handle {
  const ended = loop.catch((error) => emit({ type: "error", error: fromError(error) }));
  const stop = () => {
    end();
    return ended;
  };
  const handle = { stop };
  handles.set(name, handle);
  return handle;
}
