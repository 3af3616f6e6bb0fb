import type { ComponentChildren, JSX } from "preact";
import { useState } from "preact/hooks";
import type { GroupInfo, StreamInfo } from "../../api/documents";
import { call } from "../../api/http";
import { type Message, pathOf, read, retryAll } from "../../api/streams";
import { type Bytes, EMPTY, fromBase64, fromText, parseKey, showKey, toPercent } from "../../bytes";
import { Action, Opens } from "../../components/dialog";
import { Field, type Fields, Form } from "../../components/forms";
import { Card, type Column, Facts, Key, PageHead, Table } from "../../components/layout";
import { Pager } from "../../components/pager";
import { Empty, Loaded } from "../../components/states";
import { Value } from "../../components/value";
import { count, number, size, span } from "../../format";
import { usePolled } from "../../polling";
import { may } from "../../rights";
import { navigate, route } from "../../route";
import { Dead } from "./dead";

const PAGE_STREAMS = 20;
const LATEST_MESSAGES = 5;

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
  const { prefix = EMPTY } = route.value.parameters;
  const list = async ({ text }: Fields): Promise<void> => {
    navigate({ prefix: parseKey(text("prefix")) });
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
  const [cursors, setCursors] = useState<string[]>([]);
  const range = `prefix=${toPercent(prefix)}&cursor=${cursors.at(-1) ?? ""}`;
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
      <Pager cursors={cursors} next={next} onChange={setCursors} />
    </>
  );
}

function Stream(props: StreamProps): JSX.Element {
  const { name, info, reload } = props;
  const actions = (
    <>
      <Opens label="Latest messages" subject={showKey(name)} title="Latest messages" class="quiet">
        {(close) => <Latest name={name} lastId={info.last_id} close={close} />}
      </Opens>
      <Removal name={name} reload={reload}>
        This deletes {count(info.messages, "message")}, and all groups.
      </Removal>
    </>
  );
  return (
    <Card title={<Key bytes={name} />} actions={actions}>
      <Facts
        of={{
          Messages: number(info.messages),
          Size: size(info.bytes),
          "Last id": info.last_id,
          Groups: info.groups.length,
          Delayed: info.delayed ? number(info.delayed) : undefined,
          Keeps: info.retain && `${info.retain} messages`,
        }}
      />
      {info.groups.length > 0 && <Groups {...props} />}
    </Card>
  );
}

function Groups({ name, info, reload }: StreamProps): JSX.Element {
  const counted = (
    title: string,
    of: (group: GroupInfo) => number | undefined,
  ): Column<GroupInfo> => ({
    title,
    kind: "number",
    cell: (group) => number(of(group) ?? 0),
  });
  return (
    <Table
      label={`Groups of ${showKey(name)}`}
      rows={info.groups}
      id={(group) => group.name}
      columns={[
        { title: "Group", cell: (group) => <Key bytes={fromText(group.name)} /> },
        counted("Backlog", (group) => group.backlog),
        counted("Pending", (group) => group.pending),
        counted("Waiting", (group) => group.waiting),
        counted("Dead", (group) => group.dead),
        counted("Missed", (group) => group.missed),
        {
          title: "Longest wait",
          kind: "number",
          cell: ({ oldest_waiting_ms: ms }) => (ms ? span(ms) : "–"),
        },
        {
          title: "Actions",
          kind: "actions",
          cell: (group) => <GroupActions name={name} info={group} reload={reload} />,
        },
      ]}
    />
  );
}

function GroupActions(props: { name: Bytes; info: GroupInfo; reload(): void }): JSX.Element {
  const { name, info, reload } = props;
  const [group, dead] = [fromText(info.name), info.dead ?? 0];
  const subject = showKey(group);
  return (
    <>
      {dead > 0 && (
        <Opens
          label="Dead messages"
          subject={subject}
          title={
            <>
              Dead messages of <Key bytes={group} />
            </>
          }
          class="quiet"
        >
          {(close) => <Dead name={name} group={group} onChange={reload} close={close} />}
        </Opens>
      )}
      {dead > 0 && may("write", name) && (
        <Action
          label="Retry all"
          subject={subject}
          title={
            <>
              Retry the dead messages of <Key bytes={group} />
            </>
          }
          class="quiet"
          submit="Retry all"
          onSubmit={() => retryAll(name, group).finally(reload)}
        >
          <p>
            The group receives {count(dead, "dead message")} again, with a new count of deliveries.
          </p>
        </Action>
      )}
      <Removal name={name} group={group} reload={reload}>
        Stop its consumers first: their next claim creates it again, and they get all messages once
        more.
      </Removal>
    </>
  );
}

/** Deletes a stream, or one of its groups. */
function Removal(props: {
  name: Bytes;
  group?: Bytes;
  reload(): void;
  children: ComponentChildren;
}): JSX.Element | null {
  const { name, group, reload } = props;
  if (!may("write", name)) return null;
  return (
    <Action
      label="Delete"
      subject={showKey(group ?? name)}
      title={
        <>
          Delete <Key bytes={group ?? name} />
        </>
      }
      class="quiet"
      submit="Delete"
      isDangerous
      onSubmit={async () => {
        await call(pathOf(name, group), { method: "DELETE" }).finally(reload);
      }}
    >
      <p>{props.children}</p>
    </Action>
  );
}

/** An answer ends with the message that reaches 256 KiB, so large ones take several. */
async function latest(name: Bytes, lastId: number): Promise<Message[]> {
  const messages: Message[] = [];
  for (let after = Math.max(0, lastId - LATEST_MESSAGES); after < lastId; ) {
    const items = await read(name, after, lastId - after);
    messages.push(...items);
    after = items.at(-1)?.id ?? lastId;
  }
  return messages.reverse();
}

function Latest(props: { name: Bytes; lastId: number; close(): void }): JSX.Element {
  return (
    <div class="stack">
      <Loaded from={usePolled("latest", () => latest(props.name, props.lastId), Infinity)}>
        {(messages) =>
          messages.length === 0 ? (
            <Empty title="The latest messages have expired or were removed" />
          ) : (
            messages.map(({ id, value_b64 }) => (
              <div key={id} class="stack tight">
                <h3>Message {id}</h3>
                <Value value={fromBase64(value_b64)} />
              </div>
            ))
          )
        }
      </Loaded>
      <div class="actions">
        <button type="button" onClick={props.close}>
          Close
        </button>
      </div>
    </div>
  );
}
