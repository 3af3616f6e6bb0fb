// What says how old the data of a page is, and how long a key still lives.

import type { JSX } from "preact";
import { useEffect } from "preact/hooks";
import { ago, clock, span } from "../format";
import { useNow } from "../polling";

/** Says when data was read, unless the data is current. */
export function ReadAt(props: {
  readMs?: number;
  currentUntilMs?: number;
  /** A watch proves that the data has not changed since the read. */
  isWatched?: boolean;
  reload?(): void;
}): JSX.Element | null {
  const { readMs, currentUntilMs = 0, isWatched, reload } = props;
  const now = useNow();
  if (readMs === undefined || now < currentUntilMs) return null;
  return (
    <p class="actions start read-at">
      <small>
        {isWatched
          ? "The watch keeps this current."
          : `Read at ${clock(readMs)} UTC, ${ago(readMs)}.`}
      </small>
      {reload && !isWatched && (
        <button type="button" class="link" onClick={reload}>
          Read again
        </button>
      )}
    </p>
  );
}

/** The time until a key expires. The key may have been renewed meanwhile, so `onEnd` has to read it again. */
export function Countdown({ until, onEnd }: { until?: number; onEnd(): void }): JSX.Element {
  const isOver = useNow() >= (until ?? Infinity);
  useEffect(() => {
    if (isOver) onEnd();
  }, [isOver, until]);
  if (until === undefined) return <>never</>;
  if (isOver) return <>was due at {clock(until)} UTC</>;
  return <>in {span(Math.max(1000, until - Date.now()))}</>;
}
