import type { JSX } from "preact";
import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { get } from "../../api/keys";
import type { KeyChange, WatchState } from "../../api/watch";
import { type Bytes, EMPTY, fromText, parseKey, showKey } from "../../bytes";
import { Opens } from "../../components/dialog";
import { Field, type Fields, Form } from "../../components/forms";
import { Card, Key, PageHead } from "../../components/layout";
import { Empty, Loaded } from "../../components/states";
import { FOLLOWED_BYTES_MAX, repeat, usePolled } from "../../polling";
import { may, prefixes } from "../../rights";
import { navigate, route } from "../../route";
import { Changes } from "./changes";
import { Editor } from "./editor";
import { Folders } from "./folders";
import { ItemCard } from "./item";
import { Listed, Tree } from "./tree";

/** The open key and the folders follow live changes at most this often. */
const FOLLOW_MS = 1000;

/** Why the open key may be out of date. */
interface Change {
  /** Rises with each change. */
  round: number;
  /** The key has a new value, as opposed to none or an unknown one. */
  isPut?: boolean;
}

export function KeysPage(): JSX.Element {
  const { prefix = EMPTY, delimiter = fromText("/"), key } = route.value.parameters;
  const folders = useMemo(() => new Folders(prefix, delimiter), [prefix, delimiter]);
  const [change, setChange] = useState<Change>({ round: 0 });
  const [state, setState] = useState<WatchState>("connecting");
  const [written, setWritten] = useState<Bytes>();
  useEffect(() => {
    if (key) folders.reveal(key);
  }, [folders, key]);
  useEffect(() => repeat(() => folders.check().then(() => FOLLOW_MS)), [folders]);
  const outdate = (isPut?: boolean): void =>
    setChange(({ round }) => ({ round: round + 1, isPut }));
  const refresh = (): void => {
    folders.refresh();
    outdate();
  };
  const follow = (changes: KeyChange[]): void => {
    for (const { key, type } of changes) folders.note(key, type === "put");
    const own = changes.findLast((one) => one.key === key);
    if (own) outdate(own.type === "put");
  };
  const list = async ({ text }: Fields): Promise<void> => {
    const listed = parseKey(text("prefix"));
    // A watch of the new prefix would not follow a key outside it.
    const kept = key?.startsWith(listed) ? key : undefined;
    navigate({ prefix: listed, delimiter: parseKey(text("delimiter")), key: kept });
    refresh();
  };
  const saved = (created: Bytes): void => {
    setWritten(may("read", created) ? undefined : created);
    if (may("read", created)) navigate({ key: created });
    if (created === key) outdate();
  };
  const create = may("write") && (
    <Opens label="New key" title="New key" class="primary">
      {(close) => <Editor prefix={prefix || prefixes("write")[0]} onSaved={saved} close={close} />}
    </Opens>
  );
  const empty = (
    <Empty title={prefix === "" ? "There are no keys yet" : "No key has this prefix"}>
      {may("write") && "“New key” creates one."}
    </Empty>
  );
  return (
    <>
      <PageHead title="Keys" actions={create} />
      {written && (
        <p class="notice" role="status">
          <span>
            <Key bytes={written} /> is created. You may not read it.
          </span>
        </p>
      )}
      {may("read") ? (
        <div class="columns browser">
          <section class="card inline" aria-label="Tree of keys">
            <Form key={`${prefix} ${delimiter}`} submit="List" onSubmit={list}>
              <Field label="Prefix" name="prefix" initial={showKey(prefix)} />
              <Field label="Delimiter" name="delimiter" initial={showKey(delimiter)} />
            </Form>
            <Listed folders={folders} isWatched={state === "live"} />
            <Tree
              key={folders}
              folders={folders}
              selected={key}
              onSelect={(chosen) => navigate({ key: chosen })}
              empty={empty}
            />
          </section>
          <div class="stack">
            {key ? (
              <OpenKey
                key={key}
                name={key}
                folders={folders}
                change={change}
                isWatched={state === "live" && key.startsWith(prefix)}
              />
            ) : (
              <NoKey />
            )}
            <Changes
              prefix={prefix}
              state={state}
              onState={setState}
              onStart={refresh}
              onChanges={follow}
            />
          </div>
        </div>
      ) : (
        <Empty title="You may write keys, but not read them" />
      )}
    </>
  );
}

function NoKey(): JSX.Element {
  return (
    <div class="card wide-only">
      <Empty title="No key is open">Choose one in the tree to see its value.</Empty>
    </div>
  );
}

function OpenKey(props: {
  name: Bytes;
  folders: Folders;
  change: Change;
  isWatched: boolean;
}): JSX.Element {
  const { name, folders, change } = props;
  const item = usePolled(
    name,
    async () => ({ round: change.round, found: await get(name) }),
    Infinity,
  );
  const { data } = item;
  const holder = useRef<HTMLDivElement>(null);
  const isLoaded = data !== undefined;
  const isBehind = isLoaded && data.round !== change.round;
  const isLarge = (data?.found?.value.length ?? 0) > FOLLOWED_BYTES_MAX;
  const isDue = isBehind && !(isLarge && change.isPut);
  // The next read waits for this one, so that a busy key cannot keep a slow read from being shown.
  useEffect(() => {
    const timer = isDue ? setTimeout(item.reload, FOLLOW_MS) : undefined;
    return () => clearTimeout(timer);
  }, [isDue, data]);
  useEffect(() => {
    if (isLoaded && !isBehind) folders.note(name, data.found !== null);
    // The button that had the focus is gone with the key.
    if (data?.found === null && document.activeElement === document.body)
      document.querySelector<HTMLElement>(".tree")?.focus();
  }, [data]);
  // On a phone, it is above the tree.
  useEffect(() => holder.current?.scrollIntoView({ block: "nearest" }), [isLoaded]);
  return (
    <div ref={holder} class="stack open-key">
      <Loaded from={item} isWatched={props.isWatched && !isBehind}>
        {({ found }) =>
          found ? (
            <ItemCard item={found} reload={item.reload} />
          ) : (
            <Card title={<Key bytes={name} />}>
              <Empty title="This key does not exist">
                It may have been deleted, or have expired.
              </Empty>
            </Card>
          )
        }
      </Loaded>
    </div>
  );
}
