// The messages of a group in one state, page by page.

import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import { pageReader, type Queue, type State } from "../../api/queues";
import { fromText } from "../../bytes";
import { Pager } from "../../components/pager";
import { Empty, Loaded } from "../../components/states";
import { clock } from "../../format";
import { usePolled } from "../../polling";
import { AllDeadActions, JobActions } from "./actions";
import { JobView, ListedContents } from "./job";
import { moveTo, position } from "./position";

const PAUSE_MS = 2000;
const OUTDATED = "The list has changed. “Refresh” shows the present list.";
const MEANINGS: Record<State, string> = {
  backlog: "These messages are ready, and have never been delivered.",
  delayed: "These messages will be delivered when their delay has passed.",
  pending: "Consumers are working on these messages.",
  waiting: "These messages will be delivered again.",
  dead: "All allowed deliveries of these messages have failed.",
};

export function Jobs(props: {
  queue: Queue;
  state: State;
  total: number;
  onChange(): void;
}): JSX.Element {
  const { queue, state, total } = props;
  const [outcome, setOutcome] = useState<string>();
  const [round, setRound] = useState(0);
  const cursors = position();
  const cursor = cursors.at(-1);
  const read = useMemo(() => pageReader(queue, state, cursor), [cursor, round]);
  const polled = usePolled(cursor ?? "", read, PAUSE_MS);
  // Without these parameters, a reload would choose the group and the state again.
  const move = (to: string[]): void => moveTo(to, { group: queue.group, state: fromText(state) });
  const refresh = (text?: string): void => {
    setOutcome(text);
    setRound((old) => old + 1);
    polled.reload();
    props.onChange();
  };
  const restart = (text?: string): void => {
    // A navigation would close the dialog that shows a failure.
    if (cursor && text) move([]);
    refresh(text);
  };
  const notice = [outcome, polled.data?.isOutdated && OUTDATED].filter(Boolean).join(" ");
  return (
    <>
      <div class="head">
        <p class="dim">
          {MEANINGS[state]} {polled.data && `Listed at ${clock(polled.data.listedMs)} UTC.`}
        </p>
        <div class="actions">
          <button type="button" onClick={() => refresh()}>
            Refresh
          </button>
          {state === "dead" && total > 0 && <AllDeadActions queue={queue} onEnd={restart} />}
        </div>
      </div>
      <Loaded from={polled}>
        {({ items, listedMs, next_cursor, generation }) => {
          const listed = { ...queue, generation };
          if (items.length > 0) {
            return items.map((job) => (
              <JobView
                key={job.id}
                label={`Message ${job.id}`}
                job={job}
                isDead={state === "dead"}
                listedMs={listedMs}
                actions={<JobActions queue={listed} state={state} id={job.id} onEnd={refresh} />}
              >
                <ListedContents stream={listed} job={job} />
              </JobView>
            ));
          }
          if (next_cursor)
            return <Empty title="No message was found yet">“Next” continues the search.</Empty>;
          return <Empty title={`No ${cursor ? "further " : ""}message is in this state`} />;
        }}
      </Loaded>
      {notice && (
        <p class="notice outcome" role="status">
          {notice}
        </p>
      )}
      <Pager cursors={cursors} next={polled.data?.next_cursor} onChange={move} />
    </>
  );
}
