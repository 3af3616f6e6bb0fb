// The contents of one Redis key. A collection is shown page by page. The key's type, size and expiry are read again and again, and so are
// contents that are small and fit on one page.

import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { describe, type Elements, elements, keyOf, type RedisKey, text } from "../../api/redis";
import { type Bytes, EMPTY, slice } from "../../bytes";
import { Opens } from "../../components/dialog";
import { Card, Facts, Key, Table } from "../../components/layout";
import { Pager } from "../../components/pager";
import { Empty, Loaded, Loading } from "../../components/states";
import { Countdown, ReadAt } from "../../components/time";
import { Value } from "../../components/value";
import { number, size } from "../../format";
import { FOLLOWED_BYTES_MAX, usePolled } from "../../polling";
import { may } from "../../rights";
import { link } from "../../route";

/** A cell of a table shows this much of an element. */
const CELL_BYTES = 48;
const PAUSE_MS = 2000;

/** What one read has found under a name. */
export interface Reading {
  name: Bytes;
  found?: RedisKey;
  readMs: number;
}

interface Props {
  database: number;
  found: RedisKey;
  reload(): void;
}

export function storedSize({ bytes }: RedisKey): string {
  return bytes === undefined ? "–" : size(bytes);
}

export async function readingOf(database: number, name: Bytes): Promise<Reading> {
  return { name, readMs: Date.now(), found: (await describe(database, [name]))[0] };
}

export function OpenKey(props: {
  database: number;
  name: Bytes;
  onRead(reading: Reading): void;
}): JSX.Element {
  const { database, name } = props;
  const described = usePolled(name, () => readingOf(database, name), PAUSE_MS);
  const holder = useRef<HTMLDivElement>(null);
  useEffect(() => holder.current?.scrollIntoView({ block: "nearest" }), []);
  useEffect(() => {
    if (described.data) props.onRead(described.data);
  }, [described.data]);
  const key = keyOf(database, name);
  const change = may("write", key) && described.data?.found && (
    <a href={link("keys", { key })}>Expire or delete</a>
  );
  return (
    <div ref={holder} class="stack open-key">
      <Card title={name === "" ? "(empty name)" : <Key bytes={name} />} actions={change}>
        <Loaded from={described}>
          {({ found }) => {
            if (!found) return <Empty title="This key does not exist" />;
            const Contents = found.type === "string" ? Text : Collection;
            return (
              <Contents
                key={found.type}
                database={database}
                found={found}
                reload={described.reload}
              />
            );
          }}
        </Loaded>
      </Card>
    </div>
  );
}

function KeyFacts({
  found,
  reload,
  extent,
}: Props & { extent: Record<string, string> }): JSX.Element {
  const expires = <Countdown until={found.expiresAt} onEnd={reload} />;
  return <Facts of={{ Type: found.type, ...extent, Size: storedSize(found), Expires: expires }} />;
}

function pauseFor(bytes = 0): number {
  return bytes > FOLLOWED_BYTES_MAX ? Infinity : PAUSE_MS;
}

// Contents that are `null` belong to a key that has just gone or changed its type. The card's next read shows which.

function Text(props: Props): JSX.Element {
  const { database, found } = props;
  const value = usePolled(
    found.name,
    () => text(database, found),
    (bytes) => pauseFor(bytes?.length),
  );
  return (
    <Loaded from={value}>
      {(bytes) =>
        bytes === null ? (
          <Loading />
        ) : (
          <>
            <KeyFacts {...props} extent={{ Length: size(bytes.length) }} />
            <Value value={bytes} />
          </>
        )
      }
    </Loaded>
  );
}

function Collection(props: Props): JSX.Element {
  const [cursors, setCursors] = useState<string[]>([]);
  const from = cursors.at(-1) ?? "";
  const pause = (read: Elements | null): number =>
    read && (from || read.next)
      ? Infinity
      : pauseFor(read?.rows.flat().reduce((sum, cell) => sum + cell.length, 0));
  const page = usePolled(from, () => elements(props.database, props.found, from), pause);
  return (
    <>
      <Loaded from={page}>
        {(read) =>
          read === null ? (
            <Loading />
          ) : (
            <>
              <KeyFacts {...props} extent={{ Elements: number(read.length) }} />
              <Table
                label="Elements"
                rows={[...read.rows.entries()]}
                id={([at]) => at}
                columns={read.titles.map((title, at) => ({
                  title,
                  cell: ([, row]) => (
                    <Cell
                      title={title}
                      name={props.found.name}
                      bytes={row[at] ?? EMPTY}
                      readMs={page.readMs}
                    />
                  ),
                }))}
              />
            </>
          )
        }
      </Loaded>
      <Pager cursors={cursors} next={page.data?.next} onChange={setCursors} />
    </>
  );
}

function Cell({
  title,
  name,
  bytes,
  readMs,
}: {
  title: string;
  name: Bytes;
  bytes: Bytes;
  readMs?: number;
}): JSX.Element {
  if (bytes.length <= CELL_BYTES) return <Key bytes={bytes} />;
  return (
    <>
      <Key bytes={slice(bytes, 0, CELL_BYTES)} />…{" "}
      <Opens
        label="Show all"
        title={
          <>
            {title} in <Key bytes={name} />
          </>
        }
        class="link"
      >
        {(close) => (
          <div class="stack">
            <ReadAt readMs={readMs} />
            <Value value={bytes} />
            <div class="actions">
              <button type="button" onClick={close}>
                Close
              </button>
            </div>
          </div>
        )}
      </Opens>
    </>
  );
}
