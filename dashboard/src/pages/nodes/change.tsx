// A change of the cluster. It can be confirmed only after its dry run has been shown.

import type { ComponentChildren, JSX } from "preact";
import { useState } from "preact/hooks";
import type { Change } from "../../api/documents";
import { call } from "../../api/http";
import { Opens } from "../../components/dialog";
import { type Fields, Form } from "../../components/forms";
import { Loaded, Prose } from "../../components/states";
import { count, sentence } from "../../format";
import { usePolled } from "../../polling";

interface Props {
  label: string;
  subject?: string;
  title: string;
  method: string;
  path: string;
  isDangerous?: boolean;
  /** With fields: the body of the request. */
  body?(fields: Fields): object;
  children?: ComponentChildren;
  onDone(): void;
}

export function ClusterChange(props: Props): JSX.Element {
  return (
    <Opens {...props} class="quiet">
      {(close) => <Steps change={props} close={close} />}
    </Opens>
  );
}

function Steps({ change, close }: { change: Props; close(): void }): JSX.Element {
  const [body, setBody] = useState<object>();
  const { body: toBody } = change;
  if (!toBody) return <Review change={change} back={close} close={close} />;
  const review = async (fields: Fields): Promise<void> => {
    const changed = toBody(fields);
    if (JSON.stringify(changed) === "{}") throw new Error("Nothing is changed.");
    setBody(changed);
  };
  return (
    <>
      <div hidden={body !== undefined}>
        <Form submit="Review" onSubmit={review} onCancel={close}>
          {change.children}
        </Form>
      </div>
      {body && <Review change={change} body={body} back={() => setBody(undefined)} close={close} />}
    </>
  );
}

function Review(props: { change: Props; body?: object; back(): void; close(): void }): JSX.Element {
  const { method, path, subject, isDangerous, onDone } = props.change;
  const request = { method, body: props.body };
  const tried = (): Promise<Change> => call(`${path}?dry_run=true`, { ...request, isRead: true });
  const dryRun = usePolled(path, tried, Infinity);
  const confirm = async (): Promise<void> => {
    await call(path, request);
    onDone();
    props.close();
  };
  return (
    <div class="stack">
      <Loaded from={dryRun}>
        {({ detail, under_replicated }) => (
          <Form submit="Confirm" isDangerous={isDangerous} onSubmit={confirm} onCancel={props.back}>
            <p class="dim">This is a dry run. Nothing has changed yet.</p>
            <p>
              <Prose text={sentence(detail, [subject ?? ""])} />
            </p>
            {under_replicated.length > 0 && (
              <p class="notice warn">
                {count(under_replicated.length, "shard")} will lack copies meanwhile.
              </p>
            )}
          </Form>
        )}
      </Loaded>
      {!dryRun.data && (
        <div class="actions">
          <button type="button" onClick={props.back}>
            Cancel
          </button>
        </div>
      )}
    </div>
  );
}

/** The members of `next` that differ, so that a change leaves the others to whatever they are by then. */
export function changed<T extends object>(before: T, next: Partial<T>): object {
  const differs = ([name, value]: [string, unknown]): boolean => before[name as keyof T] !== value;
  return Object.fromEntries(Object.entries(next).filter(differs));
}
