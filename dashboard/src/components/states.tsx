// What a page shows in place of its data.

import type { ComponentChildren, JSX } from "preact";
import type { Polled } from "../polling";
import { ReadAt } from "./time";

export function Loading(): JSX.Element {
  return (
    <p class="loading" role="status">
      Loading…
    </p>
  );
}

export function Empty(props: { title: string; children?: ComponentChildren }): JSX.Element {
  return (
    <div class="empty">
      <strong>{props.title}</strong>
      {props.children && <p>{props.children}</p>}
    </div>
  );
}

export function Failure(props: { error: Error; note?: string; retry?: () => void }): JSX.Element {
  return (
    <div class="notice bad" role="alert">
      <p>
        <Prose text={props.error.message} /> {props.note}
      </p>
      {props.retry && (
        <button type="button" onClick={props.retry}>
          Try again
        </button>
      )}
    </div>
  );
}

/** Shows data when it has arrived. Data that is not current stays, with the time of its read. */
export function Loaded<T>(props: {
  from: Polled<T>;
  isWatched?: boolean;
  children: (data: T) => ComponentChildren;
}): JSX.Element {
  const { data, readMs, currentUntilMs, error, reload } = props.from;
  const note = data === undefined ? undefined : "What follows is from before that.";
  return (
    <>
      {error && <Failure error={error} note={note} retry={reload} />}
      <ReadAt
        readMs={readMs}
        currentUntilMs={currentUntilMs}
        {...(!error && { reload, isWatched: props.isWatched })}
      />
      {data === undefined ? (
        !error && <Loading />
      ) : (
        <div class={error ? "stack old" : "stack"}>{props.children(data)}</div>
      )}
    </>
  );
}

/** A text of a server, whose commands are in backticks. */
export function Prose({ text }: { text: string }): JSX.Element {
  const parts = text.split(/`([^`]+)`/);
  return <>{parts.map((part, at) => (at % 2 === 1 ? <code key={part}>{part}</code> : part))}</>;
}
