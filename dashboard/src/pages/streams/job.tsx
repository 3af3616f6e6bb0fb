// One message in one group: its times, its last error and its contents.

import type { ComponentChildren, JSX } from "preact";
import { useState } from "preact/hooks";
import { type Job, readValue, type Stream } from "../../api/queues";
import { type Bytes, visibleValue } from "../../bytes";
import { Facts } from "../../components/layout";
import { Loaded } from "../../components/states";
import { Value } from "../../components/value";
import { ago, dateTime, number, size, span } from "../../format";
import { usePolled } from "../../polling";

function deadline(listedMs: number, leftMs: number | undefined): string | undefined {
  if (leftMs === undefined) return undefined;
  if (leftMs === 0) return "now";
  const unixMs = listedMs + leftMs;
  const aheadMs = unixMs - Date.now();
  return dateTime(unixMs) + (aheadMs > 0 ? `, in ${span(aheadMs)}` : "");
}

/** The children follow the error. */
export function JobView(props: {
  label: string;
  title?: ComponentChildren;
  job: Job;
  isDead: boolean;
  listedMs: number;
  actions: ComponentChildren;
  children: ComponentChildren;
}): JSX.Element {
  const { label, job, listedMs } = props;
  const failedMs = job.failed_at ? Date.parse(job.failed_at) : undefined;
  return (
    <article class="job stack tight" aria-label={label}>
      <div class="head">
        <h2>{props.title ?? label}</h2>
        <Facts
          of={{
            Deliveries: job.deliveries > 0 ? number(job.deliveries) : undefined,
            Failed: failedMs && `${dateTime(failedMs)}, ${ago(failedMs)}`,
            Due: deadline(listedMs, job.delay_ms),
            "Lease ends": deadline(listedMs, job.lease_ms),
            Size: job.value ? size(job.value.length) : undefined,
          }}
        />
        <div class="actions">{props.actions}</div>
      </div>
      {job.error ? (
        <pre class="notice bad wraps">{visibleValue(job.error)}</pre>
      ) : (
        props.isDead && <p class="dim">No error was recorded.</p>
      )}
      {props.children}
    </article>
  );
}

/** A value that the list has not read is read on request. */
export function ListedContents({ stream, job }: { stream: Stream; job: Job }): JSX.Element {
  const [isAsked, setAsked] = useState(false);
  if (job.value !== undefined) return <Contents value={job.value} />;
  if (isAsked) return <ReadContents stream={stream} id={job.id} />;
  return (
    <p>
      <button
        type="button"
        aria-label={`Show contents of message ${job.id}`}
        onClick={() => setAsked(true)}
      >
        Show contents
      </button>
    </p>
  );
}

function ReadContents({ stream, id }: { stream: Stream; id: number }): JSX.Element {
  const polled = usePolled(`${stream.generation} ${id}`, () => readValue(stream, id), Infinity);
  return <Loaded from={polled}>{(value) => <Contents value={value} />}</Loaded>;
}

export function Contents({ value }: { value: Bytes | null }): JSX.Element {
  if (value === null) return <p class="dim">The message has expired or was removed.</p>;
  return <Value value={value} />;
}
