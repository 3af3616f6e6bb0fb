// A watch without values, which resumes by itself.

import { type Bytes, fromBase64, toPercent } from "../bytes";
import { ApiError, send } from "./http";

const PAUSE_MS = 1000;
/** A server sends a line at least every 5 s. After this silence, the watch is not live. */
const OVERDUE_MS = 6500;
/** After this silence, the watch connects again. */
const SILENCE_MS = 15_000;
/** A watch that is further behind than this is not live. */
const BEHIND_MS_MAX = 5000;

export interface KeyChange {
  type: "put" | "delete" | "expire";
  key: Bytes;
  version: number;
}

export type WatchState = "live" | "catching up" | "connecting";

export interface Watcher {
  /** Every later change will be reported, and no earlier one. This happens first, and after each loss of history. */
  onStart(): void;
  onChanges(changes: KeyChange[]): void;
  onState(state: WatchState): void;
  /** Says why the watch is not connected. Without an error, the cause has passed. */
  onCause(error?: Error): void;
}

interface Line {
  type: KeyChange["type"] | "progress" | "end";
  key_b64?: string;
  version: number;
  token: string;
  behind_ms?: number;
  code?: string;
  detail?: string;
}

async function* lines(path: string, signal: AbortSignal): AsyncGenerator<Line[]> {
  const silence = new AbortController();
  let timer = setTimeout(() => silence.abort(), SILENCE_MS);
  try {
    const response = await send(path, { signal: AbortSignal.any([signal, silence.signal]) });
    const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (let part = await reader?.read(); part?.value; part = await reader?.read()) {
      clearTimeout(timer);
      timer = setTimeout(() => silence.abort(), SILENCE_MS);
      const whole = (rest + part.value).split("\n");
      rest = whole.pop() ?? "";
      if (whole.length > 0) yield whole.map((line) => JSON.parse(line));
    }
  } finally {
    clearTimeout(timer);
    silence.abort();
  }
}

/** Ends with the signal, or with an error that does not pass. */
export async function watch(prefix: Bytes, watcher: Watcher, signal: AbortSignal): Promise<void> {
  let from = "now";
  const onOverdue = (): void => {
    if (signal.aborted) return;
    watcher.onState("connecting");
    watcher.onCause(new ApiError(0, { detail: `${location.host} does not answer` }));
  };
  while (!signal.aborted) {
    let state: WatchState = "connecting";
    let overdue: ReturnType<typeof setTimeout> | undefined;
    const path = `v1/watch?prefix=${toPercent(prefix)}&keys_only=true&encoding=base64&from=${from}`;
    try {
      for await (const received of lines(path, signal)) {
        clearTimeout(overdue);
        overdue = setTimeout(onOverdue, OVERDUE_MS);
        if (from === "now") watcher.onStart();
        watcher.onChanges(
          received.flatMap(({ type, key_b64, version }) =>
            key_b64 ? [{ type: type as KeyChange["type"], key: fromBase64(key_b64), version }] : [],
          ),
        );
        const behindMs = received.findLast(({ type }) => type === "progress")?.behind_ms;
        if (behindMs !== undefined) state = behindMs > BEHIND_MS_MAX ? "catching up" : "live";
        watcher.onState(state);
        const last = received.at(-1);
        const detail = last?.code === "history_gone" ? undefined : last?.detail;
        watcher.onCause(detail ? new ApiError(0, { detail }) : undefined);
        from = last?.code === "history_gone" ? "now" : (last?.token ?? from);
      }
    } catch (error) {
      const status = error instanceof ApiError ? error.status : 0;
      if (status === 410) from = "now";
      else if (status >= 400 && status < 500 && status !== 429) throw error;
      else if (error instanceof ApiError) watcher.onCause(error);
    } finally {
      clearTimeout(overdue);
    }
    if (!signal.aborted) watcher.onState("connecting");
    await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
  }
}
