// What the client tells a program outside of results and errors.

import { finished, isThenable } from "./members.js";

export function warn(message: string, ...causes: unknown[]): void {
  console.warn("ringfort: %s", message, ...causes);
}

/**
 * Calls a function of the program that only observes. Its failure is logged, and affects nothing.
 * Returns the end of the call if the function is asynchronous.
 */
export function notify(name: string, observer: () => unknown): Promise<unknown> | undefined {
  const log = (error: unknown) => warn(`the function ${name} has failed:`, error);
  try {
    const result = finished(observer());
    if (isThenable(result)) return Promise.resolve(result).then(finished).catch(log);
  } catch (error) {
    log(error);
  }
  return undefined;
}
