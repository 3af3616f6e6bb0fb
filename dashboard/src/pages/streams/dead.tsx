// The dead messages of a group, page by page.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { type DeadMessage, dead, settle } from "../../api/streams";
import type { Bytes } from "../../bytes";
import { Form } from "../../components/forms";
import { Empty, Failure, Loaded } from "../../components/states";
import { Value } from "../../components/value";
import { number } from "../../format";
import { usePolled } from "../../polling";
import { may } from "../../rights";

const PAGE_MESSAGES = 5;

interface Props {
  name: Bytes;
  group: Bytes;
  onChange(): void;
}

export function Dead({ close, ...props }: Props & { close(): void }): JSX.Element {
  const [cursors, setCursors] = useState<string[]>([]);
  const read = () => dead(props.name, props.group, PAGE_MESSAGES, cursors.at(-1));
  const polled = usePolled(cursors.join(), read, Infinity);
  const next = polled.data?.next_cursor;
  const onChange = (): void => {
    polled.reload();
    props.onChange();
  };
  return (
    <div class="stack">
      <Loaded from={polled}>
        {({ items }) =>
          items.length === 0 ? (
            <Empty title={`There are no ${cursors.length > 0 ? "further " : ""}dead messages`} />
          ) : (
            items.map((it) => <One key={it.id} {...props} message={it} onChange={onChange} />)
          )
        }
      </Loaded>
      <div class="actions">
        {cursors.length > 0 && (
          <button type="button" onClick={() => setCursors(cursors.slice(0, -1))}>
            Previous
          </button>
        )}
        {next && (
          <button type="button" onClick={() => setCursors([...cursors, next])}>
            Next
          </button>
        )}
        <button type="button" onClick={close}>
          Close
        </button>
      </div>
    </div>
  );
}

function One({ name, group, message, onChange }: Props & { message: DeadMessage }): JSX.Element {
  const { id, deliveries, value } = message;
  const [state, setState] = useState<"shown" | "retrying" | "discarding">("shown");
  const [error, setError] = useState<Error>();
  const run = (step: "retry" | "discard"): Promise<void> =>
    settle(name, group, step, [id]).finally(onChange);
  const retry = async (): Promise<void> => {
    if (state === "retrying") return;
    setState("retrying");
    setError(undefined);
    await run("retry").catch(setError);
    setState("shown");
  };
  const actions =
    state === "discarding" ? (
      <Form
        submit="Discard"
        isDangerous
        onSubmit={() => run("discard")}
        onCancel={() => setState("shown")}
      >
        <p>The group will never receive this message again.</p>
      </Form>
    ) : (
      <div class="actions">
        <button
          type="button"
          aria-label={`Retry message ${id}`}
          aria-busy={state === "retrying"}
          onClick={retry}
        >
          Retry
        </button>
        <button
          type="button"
          aria-label={`Discard message ${id}`}
          onClick={() => setState("discarding")}
        >
          Discard
        </button>
      </div>
    );
  return (
    <div class="stack tight">
      <h3>
        Message {id}, after {number(deliveries)} {deliveries === 1 ? "delivery" : "deliveries"}
      </h3>
      {value === undefined ? (
        <p class="dim">The message has expired or was trimmed.</p>
      ) : (
        <Value value={value} />
      )}
      {error && <Failure error={error} />}
      {may("write", name) && actions}
    </div>
  );
}
