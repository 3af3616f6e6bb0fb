import type { JSX } from "preact";
import type { GroupInfo, StreamInfo } from "../../api/documents";
import { call } from "../../api/http";
import { STATES, type State } from "../../api/queues";
import { refuseStale } from "../../api/stale";
import { pathOf } from "../../api/streams";
import { type Bytes, EMPTY, fromBase64, fromText, parseKey, showKey, toPercent } from "../../bytes";
import { Action } from "../../components/dialog";
import { Field, type Fields, Form } from "../../components/forms";
import { Card, type Column, Facts, Key, PageHead, Table } from "../../components/layout";
import { Pager } from "../../components/pager";
import { Empty, Loaded } from "../../components/states";
import { number, size, span } from "../../format";
import { usePolled } from "../../polling";
import { may } from "../../rights";
import { route } from "../../route";
import { GroupName } from "./actions";
import { countOf } from "./figures";
import { LatestMessages } from "./latest";
import { moveTo, position } from "./position";
import { QueuePage, queueLink, stateTitle } from "./queue";

const PAGE_STREAMS = 20;

interface Listing {
  streams: (StreamInfo & { name_b64: string })[];
  next_cursor: string | null;
}

interface StreamProps {
  name: Bytes;
  info: StreamInfo;
  reload(): void;
}

export function StreamsPage(): JSX.Element {
  const { prefix = EMPTY, name } = route.value.parameters;
  if (name) return <QueuePage key={name} name={name} />;
  const list = async ({ text }: Fields): Promise<void> => {
    moveTo([], { prefix: parseKey(text("prefix")) });
  };
  const filter = (
    <div class="inline">
      <Form key={prefix} submit="List" onSubmit={list}>
        <Field label="Prefix" name="prefix" initial={showKey(prefix)} />
      </Form>
    </div>
  );
  return (
    <>
      <PageHead title="Streams" actions={filter} />
      <Streams key={prefix} prefix={prefix} />
    </>
  );
}

function Streams({ prefix }: { prefix: Bytes }): JSX.Element {
  const cursors = position();
  const range = `prefix=${toPercent(prefix)}&cursor=${encodeURIComponent(cursors.at(-1) ?? "")}`;
  const path = `v1/streams?${range}&limit=${PAGE_STREAMS}&encoding=base64`;
  const polled = usePolled(path, () => call<Listing>(path), 5000);
  const next = polled.data?.next_cursor;
  return (
    <>
      <Loaded from={polled}>
        {({ streams }) => (
          <>
            {streams.length === 0 && (
              <div class="card">
                <Empty title={prefix === "" ? "There are no streams" : "No stream has this prefix"}>
                  The first message creates one: <code>ringfort stream add jobs hello</code>
                </Empty>
              </div>
            )}
            {streams.map((info) => {
              const name = fromBase64(info.name_b64);
              return <Stream key={name} name={name} info={info} reload={polled.reload} />;
            })}
          </>
        )}
      </Loaded>
      <Pager cursors={cursors} next={next} onChange={moveTo} />
    </>
  );
}

function Stream(props: StreamProps): JSX.Element {
  const { name, info } = props;
  const actions = (
    <>
      <LatestMessages name={name} />
      <Removal {...props} />
    </>
  );
  return (
    <Card
      title={
        <a href={queueLink(name)}>
          <Key bytes={name} />
        </a>
      }
      actions={actions}
    >
      <Facts
        of={{
          Messages: number(info.messages),
          Size: size(info.bytes),
          "Last id": info.last_id,
          Groups: info.groups.length,
          Delayed: info.delayed ? number(info.delayed) : undefined,
          Keeps: `${info.retain} messages`,
        }}
      />
      {info.groups.length > 0 && <Groups {...props} />}
    </Card>
  );
}

function Groups({ name, info, reload }: StreamProps): JSX.Element {
  const counted = (state: State): Column<GroupInfo> => ({
    title: stateTitle(state),
    kind: "number",
    cell: (group) => {
      const total = countOf(group, state);
      return total ? <a href={queueLink(name, group, state)}>{number(total)}</a> : 0;
    },
  });
  return (
    <Table
      label={`Groups of ${showKey(name)}`}
      rows={info.groups}
      id={(group) => group.name}
      columns={[
        {
          title: "Group",
          cell: (group) => (
            <a href={queueLink(name, group)}>
              <Key bytes={fromText(group.name)} />
            </a>
          ),
        },
        ...STATES.map(counted),
        { title: "Missed", kind: "number", cell: (group) => number(group.missed) },
        {
          title: "Longest wait",
          kind: "number",
          cell: ({ oldest_waiting_ms: ms }) => (ms ? span(ms) : "–"),
        },
        {
          title: "Actions",
          kind: "actions",
          cell: (group) => (
            <Removal name={name} info={info} group={fromText(group.name)} reload={reload} />
          ),
        },
      ]}
    />
  );
}

function settingsOf({ groups }: StreamInfo, name: Bytes): unknown {
  const group = groups.find((one) => fromText(one.name) === name);
  return group && [group.max_deliveries, group.backoff_ms, group.jitter];
}

/**
 * Deletes a stream, or one of its groups, if the stream still has the generation that was shown. A group has no generation of its own,
 * so its settings are compared too.
 */
function Removal({
  name,
  info,
  group,
  reload,
}: StreamProps & { group?: Bytes }): JSX.Element | null {
  if (!may("write", name)) return null;
  const remove = async (): Promise<void> => {
    if (group) {
      const present = await call<StreamInfo>(`${pathOf(name)}/info`);
      refuseStale(settingsOf(info, group), settingsOf(present, group));
    }
    await call(`${pathOf(name, group)}?if_generation=${info.generation}`, { method: "DELETE" });
  };
  return (
    <Action
      label="Delete"
      subject={showKey(group ?? name)}
      title={group ? "Delete the group" : "Delete the stream"}
      class="quiet"
      submit="Delete"
      isDangerous
      onSubmit={() => remove().finally(reload)}
    >
      {group ? (
        <p>
          This deletes the <GroupName name={name} group={group} />. The group's consumers end with
          an error. A consumer that starts later creates the group again, and gets all messages once
          more.
        </p>
      ) : (
        <p>
          This deletes the stream <Key bytes={name} /> with all its groups and messages, including
          those that arrive before you confirm.
        </p>
      )}
    </Action>
  );
}
