// The messages of a group in one state, page by page. A list with messages is read again only on request, so that no message moves away
// while the user reads it or aims at its buttons.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { type JobPage, jobs, type Queue, type State } from "../../api/queues";
import { Pager } from "../../components/pager";
import { Empty, Loaded } from "../../components/states";
import { clock } from "../../format";
import { usePolled } from "../../polling";
import { AllDeadActions, JobActions } from "./actions";
import { JobView } from "./job";

const EMPTY_PAUSE_MS = 2000;
const MEANINGS: Record<State, string> = {
  backlog: "These messages are ready, and have never been delivered.",
  delayed: "These messages will be delivered when their delay has passed.",
  pending: "Consumers are working on these messages.",
  waiting: "These messages will be delivered again.",
  dead: "All allowed deliveries of these messages have failed.",
};

function pauseAfter({ items, next_cursor }: JobPage): number {
  return items.length === 0 && !next_cursor ? EMPTY_PAUSE_MS : Infinity;
}

export function Jobs(props: {
  queue: Queue;
  state: State;
  total: number;
  onChange(): void;
}): JSX.Element {
  const { queue, state, total } = props;
  const [cursors, setCursors] = useState<string[]>([]);
  const [outcome, setOutcome] = useState<string>();
  const cursor = cursors.at(-1) ?? null;
  const polled = usePolled(cursor ?? "", () => jobs(queue, state, cursor), pauseAfter);
  const listed = polled.data?.items.length ?? 0;
  const isOutdated = !cursor && !polled.data?.next_cursor && listed > 0 && listed !== total;
  const refresh = (text?: string): void => {
    setOutcome(text);
    polled.reload();
    props.onChange();
  };
  const restart = (text?: string): void => {
    setCursors([]);
    refresh(text);
  };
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
          {state === "dead" && total > 0 && (
            <AllDeadActions queue={queue} total={total} onEnd={restart} />
          )}
        </div>
      </div>
      <Loaded from={polled}>
        {({ items, listedMs, next_cursor }) => {
          if (items.length > 0) {
            return items.map((job) => (
              <JobView
                key={job.id}
                name={queue.name}
                job={job}
                isDead={state === "dead"}
                listedMs={listedMs}
              >
                <JobActions queue={queue} state={state} id={job.id} onEnd={refresh} />
              </JobView>
            ));
          }
          if (next_cursor)
            return <Empty title="No message was found yet">“Next” continues the search.</Empty>;
          return <Empty title={`No ${cursor ? "further " : ""}message is in this state`} />;
        }}
      </Loaded>
      {isOutdated && <p class="dim">The count has changed. “Refresh” shows the present list.</p>}
      {outcome && (
        <p class="notice outcome" role="status">
          {outcome}
        </p>
      )}
      <Pager cursors={cursors} next={polled.data?.next_cursor} onChange={setCursors} />
    </>
  );
}
