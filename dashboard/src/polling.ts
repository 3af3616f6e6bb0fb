// Data that is read again and again, while the page is visible.

import { useCallback, useEffect, useState } from "preact/hooks";
import { ApiError } from "./api/http";

const PAUSE_AFTER_ERROR_MS = 3000;
/** The same request would be refused again. */
const FINAL_STATUSES = [400, 403, 404, 409, 413];

export interface Polled<T> {
  /** The latest answer. It stays after an error that may pass. */
  data?: T;
  error?: Error;
  reload(): void;
}

/** Runs a step now, and after each pause that it returns. Returns a function that ends this. */
export function repeat(step: () => Promise<number>, whileHidden = false): () => void {
  let isEnded = false;
  let isRunning = false;
  let timer: ReturnType<typeof setTimeout> | undefined;
  const run = async (): Promise<void> => {
    if (isEnded || isRunning || (document.hidden && !whileHidden)) return;
    clearTimeout(timer);
    isRunning = true;
    const pause = await step();
    isRunning = false;
    if (Number.isFinite(pause)) timer = setTimeout(run, pause);
    else end();
  };
  const end = (): void => {
    isEnded = true;
    clearTimeout(timer);
    document.removeEventListener("visibilitychange", run);
  };
  document.addEventListener("visibilitychange", run);
  void run();
  return end;
}

/** Reads again whenever `key` changes. With an infinite pause, it reads until the first success. */
export function usePolled<T>(
  key: string,
  read: () => Promise<T>,
  pause: number | ((data: T) => number),
): Polled<T> {
  const [state, setState] = useState<{ key: string; data?: T; error?: Error }>({ key });
  const [round, setRound] = useState(0);
  useEffect(() => {
    let isCurrent = true;
    const end = repeat(async () => {
      try {
        const data = await read();
        if (isCurrent) setState({ key, data });
        return typeof pause === "number" ? pause : pause(data);
      } catch (error) {
        const isFinal = error instanceof ApiError && FINAL_STATUSES.includes(error.status);
        const keep = (old: typeof state): T | undefined =>
          old.key === key && !isFinal ? old.data : undefined;
        if (isCurrent) setState((old) => ({ key, data: keep(old), error: error as Error }));
        return isFinal ? Infinity : PAUSE_AFTER_ERROR_MS;
      }
    });
    return () => {
      isCurrent = false;
      end();
    };
  }, [key, round]);
  const reload = useCallback(() => setRound((old) => old + 1), []);
  return state.key === key ? { ...state, reload } : { reload };
}
