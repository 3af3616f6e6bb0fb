// Data that is read again and again, while the page is visible. Each answer has the time of its read, and a time until which it counts as
// current. `Loaded` shows the time of the read with every answer that is not current.

import { useCallback, useEffect, useState } from "preact/hooks";
import { ApiError } from "./api/http";

const PAUSE_AFTER_ERROR_MS = 3000;
/** An answer is current during its pause, and for this long while the next answer is on its way. */
const GRACE_MS = 5000;
/** The same request would be refused again. */
const FINAL_STATUSES = [400, 403, 404, 409, 413];

/** A value or a collection above this size is read again only on request. */
export const FOLLOWED_BYTES_MAX = 256 << 10;

export interface Polled<T> {
  /** The latest answer. It stays after an error that may pass. */
  data?: T;
  /** When the read of `data` began, by the browser's clock. */
  readMs?: number;
  /** It is absent after an error, and for data that is not read again. */
  currentUntilMs?: number;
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
  const [state, setState] = useState<{ key: string } & Omit<Polled<T>, "reload">>({ key });
  const [round, setRound] = useState(0);
  useEffect(() => {
    let isCurrent = true;
    const end = repeat(async () => {
      try {
        const readMs = Date.now();
        const data = await read();
        const pauseMs = typeof pause === "number" ? pause : pause(data);
        const currentUntilMs = pauseMs < Infinity ? Date.now() + pauseMs + GRACE_MS : undefined;
        if (isCurrent) setState({ key, data, readMs, currentUntilMs });
        return pauseMs;
      } catch (error) {
        const isFinal = error instanceof ApiError && FINAL_STATUSES.includes(error.status);
        const keep = ({ data, readMs, key: earlier }: typeof state): Partial<typeof state> =>
          earlier === key && !isFinal ? { data, readMs } : {};
        if (isCurrent) setState((old) => ({ ...keep(old), key, error: error as Error }));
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

/** The browser's clock. It advances each second, and as soon as a hidden tab returns. */
export function useNow(): number {
  const [now, setNow] = useState(Date.now);
  const tick = async (): Promise<number> => {
    setNow(Date.now());
    return 1000;
  };
  useEffect(() => repeat(tick), []);
  return now;
}
