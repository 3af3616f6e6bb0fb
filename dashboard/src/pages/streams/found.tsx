// The search for a message by its id, and the card that follows the message's state in each group.

import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import { type Found, messageReader, STATES } from "../../api/queues";
import { type Bytes, fromText, showKey } from "../../bytes";
import { Field, type Fields, Form } from "../../components/forms";
import { Badge, Card, Key } from "../../components/layout";
import { Empty, Loaded } from "../../components/states";
import { usePolled } from "../../polling";
import { navigate, route } from "../../route";
import { JobActions } from "./actions";
import { Contents, JobView } from "./job";

const PAUSE_MS = 2000;
const MEANINGS: Record<string, string | undefined> = {
  finished: "The group has acknowledged or discarded this message.",
  removed: "The message was finished, has expired or was trimmed.",
  skipped: "The group starts after this message.",
};

export function FindForm(): JSX.Element {
  const { id } = route.value.parameters;
  const submit = async ({ text }: Fields): Promise<void> => {
    const wanted = text("id").trim();
    if (!/^\d+$/.test(wanted))
      throw new Error("The id of a message is a whole number, such as 42.");
    navigate({ id: fromText(wanted) });
  };
  return (
    <div class="inline">
      <Form key={id} submit="Find" onSubmit={submit}>
        <Field label="Message id" name="id" initial={id} />
      </Form>
    </div>
  );
}

export function FoundCard(props: { name: Bytes; id: Bytes; onChange(): void }): JSX.Element {
  const { name, id } = props;
  const polled = usePolled(
    id,
    useMemo(() => messageReader(name, id), [name, id]),
    PAUSE_MS,
  );
  const [outcome, setOutcome] = useState<string>();
  const onEnd = (text?: string): void => {
    setOutcome(text);
    polled.reload();
    props.onChange();
  };
  const close = (
    <button type="button" onClick={() => navigate({ id: undefined })}>
      Close
    </button>
  );
  return (
    <Card title={`Message ${showKey(id)} in each group`} actions={close}>
      <Loaded from={polled}>
        {(found) =>
          found ? (
            <InGroups key={found.generation} name={name} found={found} onEnd={onEnd} />
          ) : (
            <Empty title="The stream has no message with this id" />
          )
        }
      </Loaded>
      {outcome && (
        <p class="notice" role="status">
          {outcome}
        </p>
      )}
    </Card>
  );
}

function InGroups(props: {
  name: Bytes;
  found: Found;
  onEnd(outcome?: string): void;
}): JSX.Element {
  const { id, generation, value, groups, listedMs } = props.found;
  const stream = { name: props.name, generation };
  return (
    <>
      <Contents value={value} />
      {groups.map((job) => {
        const queue = { ...stream, group: fromText(job.name) };
        const state = STATES.find((one) => one === job.state);
        const title = (
          <>
            <Key bytes={queue.group} />{" "}
            <Badge state={job.state} tone={state === "dead" ? "bad" : "plain"} />
          </>
        );
        return (
          <JobView
            key={job.name}
            label={`Group ${showKey(queue.group)}`}
            title={title}
            job={job}
            isDead={state === "dead"}
            listedMs={listedMs}
            actions={
              state && <JobActions queue={queue} state={state} id={id} onEnd={props.onEnd} />
            }
          >
            {MEANINGS[job.state] && <p class="dim">{MEANINGS[job.state]}</p>}
          </JobView>
        );
      })}
    </>
  );
}
