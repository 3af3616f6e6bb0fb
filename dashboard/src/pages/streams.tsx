import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { StreamInfo } from "../api/documents";
import { call, segment } from "../api/http";
import { type Bytes, EMPTY, fromBase64, fromText, parseKey, showKey, toPercent } from "../bytes";
import { Action, Opens } from "../components/dialog";
import { Field, type Fields, Form } from "../components/forms";
import { Card, Facts, Key, PageHead, Table } from "../components/layout";
import { Empty, Loaded } from "../components/states";
import { Value } from "../components/value";
import { count, number, size } from "../format";
import { usePolled } from "../polling";
import { may } from "../rights";
import { navigate, route } from "../route";

const PAGE_STREAMS = 20;
const LATEST_MESSAGES = 5;

interface Listing {
  streams: (StreamInfo & { name_b64: string })[];
  next_cursor: string | null;
}

interface Message {
  id: number;
  value_b64: string;
}

function pathOf(name: Bytes): string {
  return `v1/streams/${segment(toPercent(name))}`;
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
      </Loaded>{" "}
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
      </div>
    </>
  );
}

function Stream(props: { name: Bytes; info: StreamInfo; reload(): void }): JSX.Element {
  const { name, info, reload } = props;
  const removal = (subject: Bytes, below: () => string, effect: string): JSX.Element | false =>
    may("write", name) && (
      <Action
        label="Delete"
        subject={showKey(subject)}
        title={
          <>
            Delete <Key bytes={subject} />
          </>
        }
        class="quiet"
        submit="Delete"
        isDangerous
        onSubmit={async () => {
          await call(pathOf(name) + below(), { method: "DELETE" }).finally(reload);
        }}
      >
        <p>{effect}</p>
      </Action>
    );
  const groupRemoval = (group: Bytes): JSX.Element | false =>
    removal(
      group,
      () => `/groups/${segment(toPercent(group))}`,
      "Stop its consumers first: their next claim creates it again, and they get all messages once more.",
    );
  const actions = (
    <>
      <Opens label="Latest messages" subject={showKey(name)} title="Latest messages" class="quiet">
        {(close) => <Latest name={name} lastId={info.last_id} close={close} />}
      </Opens>
      {removal(name, () => "", `This deletes ${count(info.messages, "message")}, and all groups.`)}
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
        }}
      />
      {info.groups.length > 0 && (
        <Table
          label={`Groups of ${showKey(name)}`}
          rows={info.groups}
          id={(group) => group.name}
          columns={[
            { title: "Group", cell: (group) => <Key bytes={fromText(group.name)} /> },
            { title: "Backlog", kind: "number", cell: (group) => number(group.backlog) },
            { title: "Pending", kind: "number", cell: (group) => number(group.pending) },
            { title: "Actions", kind: "actions", cell: (it) => groupRemoval(fromText(it.name)) },
          ]}
        />
      )}
    </Card>
  );
}

/** An answer ends with the message that reaches 256 KiB, so large ones take several. */
async function latest(name: Bytes, lastId: number): Promise<Message[]> {
  const messages: Message[] = [];
  for (let after = Math.max(0, lastId - LATEST_MESSAGES); after < lastId; ) {
    const query = `after=${after}&limit=${lastId - after}&encoding=base64`;
    const { items } = await call<{ items: Message[] }>(`${pathOf(name)}?${query}`);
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
            <Empty title="The latest messages have expired" />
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
