// A change of the cluster. It can be confirmed only after its dry run has been shown, and only while a new dry run says the same.

import type { ComponentChildren, JSX } from "preact";
import { useState } from "preact/hooks";
import type { Change } from "../../api/documents";
import { ApiError, call, type Options } from "../../api/http";
import { Opens } from "../../components/dialog";
import { Check, type Fields, Form } from "../../components/forms";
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

const ACCEPT_RISK = "accept_zone_risk=true";

interface Plan extends Change {
  /** The cluster would no longer survive the loss of a zone. */
  isRisky: boolean;
}

async function plan(path: string, request: Options): Promise<Plan> {
  const tried = (query: string): Promise<Change> =>
    call(`${path}?${query}`, { ...request, isRead: true });
  try {
    return { ...(await tried("dry_run=true")), isRisky: false };
  } catch (error) {
    if (!(error instanceof ApiError && error.problem.cause === "needs_confirmation")) throw error;
    return { ...(await tried(`dry_run=true&${ACCEPT_RISK}`)), isRisky: true };
  }
}

/** What the dialog says about a plan. */
function shown(of?: Plan): string {
  return JSON.stringify([of?.detail, of?.under_replicated.length, of?.isRisky]);
}

function Review(props: { change: Props; body?: object; back(): void; close(): void }): JSX.Element {
  const { method, path, subject, isDangerous, onDone } = props.change;
  const request = { method, body: props.body };
  const dryRun = usePolled(path, () => plan(path, request), Infinity);
  const confirm = async ({ has }: Fields): Promise<void> => {
    if (dryRun.data?.isRisky && !has("risk")) throw new Error("Accept the risk first, or cancel.");
    if (shown(await plan(path, request).finally(dryRun.reload)) !== shown(dryRun.data)) {
      throw new Error(
        "The cluster has changed since the dry run, so nothing was done. Check the new dry run, and confirm again.",
      );
    }
    await call(has("risk") ? `${path}?${ACCEPT_RISK}` : path, request);
    onDone();
    props.close();
  };
  return (
    <div class="stack">
      <Loaded from={dryRun}>
        {({ detail, under_replicated, isRisky }) => (
          <Form
            submit="Confirm"
            isDangerous={isDangerous || isRisky}
            onSubmit={confirm}
            onCancel={props.back}
          >
            <p class="dim">This is a dry run. Nothing has changed yet.</p>
            <p>
              <Prose text={sentence(detail, [subject ?? ""])} />
            </p>
            {under_replicated.length > 0 && (
              <p class="notice warn">
                {count(under_replicated.length, "shard")} will lack copies meanwhile.
              </p>
            )}
            {isRisky && (
              <Check label="Accept that the loss of a zone stops the cluster" name="risk" />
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
