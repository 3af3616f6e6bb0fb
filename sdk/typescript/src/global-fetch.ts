// The global `fetch`, which a program or its framework may have replaced or configured.

import type { Connections } from "./transport.js";

export function globalFetch(): Connections {
  /** The pool of Node's `fetch`. One that is replaced ends its idle connections by itself. */
  let dispatcher: object | undefined;
  return {
    fetch: (url, init) => globalThis.fetch(url, { ...init, ...(dispatcher && { dispatcher }) }),
    dropIdle() {
      dispatcher = newDispatcher();
    },
  };
}

/**
 * The global pool belongs to the whole program, so the client leaves it for an empty one with the
 * same options. Returns nothing outside Node, or if the program has installed a proxy or a mock.
 */
function newDispatcher(): object | undefined {
  const shared = [2, 1]
    .map((version) => Reflect.get(globalThis, Symbol.for(`undici.globalDispatcher.${version}`)))
    .find(Boolean);
  if (shared?.constructor?.name !== "Agent") return undefined;
  const options = Object.getOwnPropertySymbols(shared).find((it) => it.description === "options");
  return options && new shared.constructor(shared[options]);
}
