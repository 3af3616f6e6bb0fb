// The global `fetch`, which a program or its framework may have replaced or configured.

import { onAbort } from "./signals.js";
import type { Connections } from "./transport.js";

/** The pool of connections behind the `fetch` of Node. */
interface Dispatcher {
  close(): Promise<void>;
}

/** The connections that the client has opened for itself end when `closing` aborts. */
export function globalFetch(closing: AbortSignal): Connections {
  let dispatcher: Dispatcher | undefined;
  // Requests that are under way go on. The promise fails only if the pool is closed already.
  const close = () => void dispatcher?.close().catch(() => {});
  onAbort(closing, close);
  return {
    fetch: (url, init) => globalThis.fetch(url, { ...init, ...(dispatcher && { dispatcher }) }),
    dropIdle() {
      close();
      dispatcher = newDispatcher();
    },
  };
}

/**
 * The global pool belongs to the whole program, so the client leaves it for an empty one with the
 * same options. Returns nothing outside Node, or if the program has installed a proxy or a mock.
 */
function newDispatcher(): Dispatcher | undefined {
  const shared = [2, 1]
    .map((version) => Reflect.get(globalThis, Symbol.for(`undici.globalDispatcher.${version}`)))
    .find(Boolean);
  if (shared?.constructor?.name !== "Agent") return undefined;
  const options = Object.getOwnPropertySymbols(shared).find((it) => it.description === "options");
  return options && new shared.constructor(shared[options]);
}
