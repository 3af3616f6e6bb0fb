// The Redis databases, and the keys of one of them.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { databases, keys, type Position, type RedisKey } from "../../api/redis";
import { type Bytes, EMPTY, fromText, parseKey, showKey } from "../../bytes";
import { Field, type Fields, Form } from "../../components/forms";
import { Badge, Choice, Key, PageHead, Table } from "../../components/layout";
import { Pager } from "../../components/pager";
import { Empty, Failure, Loaded } from "../../components/states";
import { Countdown } from "../../components/time";
import { usePolled } from "../../polling";
import { navigate, route } from "../../route";
import { OpenKey, type Reading, readingOf, storedSize } from "./contents";

export function RedisPage(): JSX.Element {
  const found = usePolled("databases", databases, 10_000);
  const database = Number(route.value.parameters.database ?? found.data?.[0]);
  const choose = (chosen: string): void =>
    navigate({ database: fromText(chosen), pattern: undefined, key: undefined });
  return (
    <>
      <PageHead title="Redis" />
      <Loaded from={found}>
        {(numbers) =>
          numbers.length === 0 ? (
            <div class="card">
              <Empty title="There are no Redis keys">
                Set <code>listen.redis</code> to serve Redis clients, or copy a server with{" "}
                <code>ringfort redis import</code>.
              </Empty>
            </div>
          ) : (
            <>
              <div class="actions databases">
                Database
                <Choice
                  label="Database"
                  options={numbers.map(String)}
                  value={`${database}`}
                  onChoose={choose}
                />
              </div>
              <Database key={database} database={database} />
            </>
          )
        }
      </Loaded>
    </>
  );
}

function Database({ database }: { database: number }): JSX.Element {
  const { pattern = EMPTY, key } = route.value.parameters;
  const [round, setRound] = useState(0);
  const [readings, setReadings] = useState(new Map<Bytes, Reading>());
  const learn = (reading: Reading): void =>
    setReadings((old) => new Map(old).set(reading.name, reading));
  const list = async ({ text }: Fields): Promise<void> => {
    navigate({ database: fromText(`${database}`), pattern: parseKey(text("pattern")) });
    setReadings(new Map());
    setRound(round + 1);
  };
  return (
    <div class="columns browser redis">
      <section class="card inline" aria-label="Keys of the database">
        <Form key={pattern} submit="Search" onSubmit={list}>
          <Field
            label="Pattern"
            name="pattern"
            placeholder="for example user:*"
            initial={showKey(pattern)}
          />
        </Form>
        <Keys
          key={`${round} ${pattern}`}
          database={database}
          pattern={pattern}
          readings={readings}
          onRead={learn}
        />
      </section>
      <div class="stack">
        {key === undefined ? (
          <div class="card wide-only">
            <Empty title="No key is open">Choose a key to see its contents.</Empty>
          </div>
        ) : (
          <OpenKey key={`${round} ${key}`} database={database} name={key} onRead={learn} />
        )}
      </div>
    </div>
  );
}

/** A search may examine the whole database, so it runs only on request. Later `readings` of single keys correct its rows. */
function Keys(props: {
  database: number;
  pattern: Bytes;
  readings: Map<Bytes, Reading>;
  onRead(reading: Reading): void;
}): JSX.Element {
  const { database, pattern, readings, onRead } = props;
  const [cursors, setCursors] = useState<Position[]>([]);
  const cursor = cursors.at(-1);
  const page = usePolled(`${cursors.length}`, () => keys(database, pattern, cursor), Infinity);
  const [error, setError] = useState<Error>();
  useEffect(() => setError(undefined), [page.data]);
  const rows = (page.data?.keys ?? []).flatMap((listed) => {
    const later = readings.get(listed.name);
    return later && later.readMs >= (page.readMs ?? 0) ? (later.found ?? []) : listed;
  });
  const expiry = ({ name, expiresAt }: RedisKey): JSX.Element => (
    <Countdown until={expiresAt} onEnd={() => readingOf(database, name).then(onRead, setError)} />
  );
  const opener = ({ name }: RedisKey): JSX.Element => (
    <button
      type="button"
      class="link"
      onClick={() => navigate({ database: fromText(`${database}`), key: name })}
    >
      {name === "" ? "(empty name)" : <Key bytes={name} />}
    </button>
  );
  return (
    <>
      {error && !page.error && <Failure error={error} retry={page.reload} />}
      <Loaded from={page}>
        {(found) =>
          rows.length === 0 ? (
            <NoKeys isFirst={cursor?.after === undefined} isLast={found.next === null} />
          ) : (
            <Table
              label="Redis keys"
              rows={rows}
              id={({ name }) => name}
              columns={[
                { title: "Key", cell: opener },
                { title: "Type", cell: ({ type }) => <Badge state={type} /> },
                { title: "Size", kind: "number", cell: storedSize },
                { title: "Expires", cell: expiry },
              ]}
            />
          )
        }
      </Loaded>
      <Pager cursors={cursors} next={page.data?.next} onChange={setCursors} />
    </>
  );
}

function NoKeys({ isFirst, isLast }: { isFirst: boolean; isLast: boolean }): JSX.Element {
  if (!isLast) return <Empty title="No key was found yet">“Next” continues the search.</Empty>;
  return (
    <Empty title={`No ${isFirst ? "" : "further "}key matches`}>
      A pattern must match the whole name, as <code>user:*</code> matches <code>user:17</code>.
    </Empty>
  );
}
