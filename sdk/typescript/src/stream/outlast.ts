import { isTransient } from "../errors.js";
import { jittered, sleep } from "../time.js";

const PAUSE_MS = 500;

/** Repeats a call during an outage. Returns nothing if the signal ends that. */
export async function outlast<T>(
  call: () => Promise<T>,
  signal: AbortSignal,
): Promise<T | undefined> {
  do {
    try {
      return await call();
    } catch (error) {
      if (!signal.aborted && !isTransient(error)) throw error;
    }
    await sleep(jittered(PAUSE_MS), signal);
  } while (!signal.aborted);
  return undefined;
}
