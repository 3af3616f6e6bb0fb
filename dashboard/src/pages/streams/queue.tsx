// The page of one stream as a job queue. It shows one consumer group at a time.

import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import type { GroupInfo, StreamInfo } from "../../api/documents";
import { ApiError, call } from "../../api/http";
import { STATES, type State } from "../../api/queues";
import { pathOf } from "../../api/streams";
import { type Bytes, fromText } from "../../bytes";
import { Facts, Key, PageHead } from "../../components/layout";
import { Empty, Loaded } from "../../components/states";
import { count, number, size, span } from "../../format";
import { usePolled } from "../../polling";
import { may } from "../../rights";
import { link, route } from "../../route";
import { QueueCharts } from "./charts";
import { countOf, type Sample, withSample } from "./figures";
import { FindForm, FoundCard } from "./found";
import { Jobs } from "./jobs";
import { LatestMessages } from "./latest";

const PAUSE_MS = 2000;

interface Props {
  name: Bytes;
  info: StreamInfo;
  samples: Sample[];
  reload(): void;
}

export function queueLink(name: Bytes, group?: GroupInfo, state?: State): string {
  return link("streams", {
    name,
    group: group && fromText(group.name),
    state: state && fromText(state),
  });
}

export function stateTitle(state: State): string {
  return state.charAt(0).toUpperCase() + state.slice(1);
}

export function QueuePage({ name }: { name: Bytes }): JSX.Element {
  const history = useRef<Sample[]>([]);
  const read = async (): Promise<Sample[]> => {
    try {
      const info = await call<StreamInfo>(`${pathOf(name)}/info`);
      history.current = withSample(history.current, { unixMs: Date.now(), info });
    } catch (error) {
      if (!(error instanceof ApiError && error.problem.code === "key_not_found")) throw error;
      history.current = [];
    }
    return history.current;
  };
  const polled = usePolled(name, read, PAUSE_MS);
  useEffect(() => {
    scrollTo(0, 0);
  }, []);
  const info = polled.data?.at(-1)?.info;
  const { id } = route.value.parameters;
  const mayFind = info && may("write", name);
  const actions = (
    <>
      {mayFind && <FindForm />}
      {info && <LatestMessages name={name} />}
      <a href={link("streams")}>All streams</a>
    </>
  );
  return (
    <>
      <PageHead title={<Key bytes={name} />} actions={actions}>
        {info && `${count(info.messages, "message")}, ${size(info.bytes)}`}
      </PageHead>
      {mayFind && id && <FoundCard key={id} name={name} id={id} onChange={polled.reload} />}
      <Loaded from={polled}>
        {(samples) =>
          info ? (
            <Groups
              key={info.generation}
              name={name}
              info={info}
              samples={samples}
              reload={polled.reload}
            />
          ) : (
            <div class="card">
              <Empty title="This stream does not exist" />
            </div>
          )
        }
      </Loaded>
    </>
  );
}

function Groups(props: Props): JSX.Element {
  const { name, info, samples } = props;
  // A group that is created later must not take the place of the group that is shown.
  const first = useRef<Bytes | undefined>(undefined);
  first.current ??= info.groups[0] && fromText(info.groups[0].name);
  const wanted = route.value.parameters.group ?? first.current;
  const group = info.groups.find((one) => fromText(one.name) === wanted);
  return (
    <>
      <section class="card">
        {info.groups.length > 0 && (
          <nav class="tabs" aria-label="Groups">
            <strong class="label">Group</strong>
            {info.groups.map((one) => (
              <a key={one.name} href={queueLink(name, one)} aria-current={one === group}>
                <Key bytes={fromText(one.name)} />
              </a>
            ))}
          </nav>
        )}
        {group ? (
          <GroupFacts group={group} />
        ) : (
          <Empty title={wanted ? "This group does not exist" : "This stream has no consumer group"}>
            The first consumer creates its group: <code>ringfort stream consume</code>
          </Empty>
        )}
      </section>
      {group && <QueueCharts samples={samples} group={group.name} />}
      {group && <States key={group.name} {...props} group={group} />}
    </>
  );
}

function GroupFacts({ group }: { group: GroupInfo }): JSX.Element {
  const { oldest_waiting_ms: waitMs, backoff_ms: backoffMs, jitter } = group;
  return (
    <Facts
      of={{
        "Longest wait": waitMs ? span(waitMs) : "–",
        Missed: number(group.missed),
        "Allowed deliveries": group.max_deliveries ?? "no limit",
        Backoff: backoffMs ? span(backoffMs) + (jitter ? ", with jitter" : "") : "none",
      }}
    />
  );
}

function States({ name, info, group, reload }: Props & { group: GroupInfo }): JSX.Element {
  // The last states need attention most.
  const [initial] = useState(() => STATES.findLast((one) => countOf(group, one)) ?? "dead");
  const state = STATES.find((one) => one === route.value.parameters.state) ?? initial;
  const queue = { name, generation: info.generation, group: fromText(group.name) };
  return (
    <section class="card">
      <nav class="tabs" aria-label="States">
        {STATES.map((one) => (
          <a key={one} href={queueLink(name, group, one)} aria-current={one === state}>
            {stateTitle(one)}{" "}
            <span class={`badge ${one === "dead" && group.dead ? "bad" : "plain"}`}>
              {number(countOf(group, one))}
            </span>
          </a>
        ))}
      </nav>
      {may("write", name) ? (
        <Jobs
          key={state}
          queue={queue}
          state={state}
          total={countOf(group, state)}
          onChange={reload}
        />
      ) : (
        <Empty title="Your roles do not allow these lists">
          The lists of a group need the permissions <code>read</code> and <code>write</code> on the
          stream's name.
        </Empty>
      )}
    </section>
  );
}
