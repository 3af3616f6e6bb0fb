import type { JSX } from "preact";
import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { get } from "../../api/keys";
import type { KeyChange } from "../../api/watch";
import { type Bytes, EMPTY, fromText, parseKey, showKey } from "../../bytes";
import { Opens } from "../../components/dialog";
import { Field, type Fields, Form } from "../../components/forms";
import { Card, Key, PageHead } from "../../components/layout";
import { Empty, Loaded } from "../../components/states";
import { usePolled } from "../../polling";
import { may, prefixes } from "../../rights";
import { navigate, route } from "../../route";
import { Changes } from "./changes";
import { Editor } from "./editor";
import { Folders } from "./folders";
import { ItemCard } from "./item";
import { Tree } from "./tree";

/** The open key follows live changes at most this often. */
const FOLLOW_MS = 1000;

export function KeysPage(): JSX.Element {
  const { prefix = EMPTY, delimiter = fromText("/"), key } = route.value.parameters;
  const folders = useMemo(() => new Folders(prefix, delimiter), [prefix, delimiter]);
  const [round, setRound] = useState(0);
  const [written, setWritten] = useState<Bytes>();
  const isDue = useRef(false);
  useEffect(() => {
    if (key) folders.reveal(key);
  }, [folders, key]);
  const follow = (changes: KeyChange[]): void => {
    for (const change of changes) folders[change.type === "put" ? "insert" : "remove"](change.key);
    if (isDue.current || !changes.some((change) => change.key === key)) return;
    isDue.current = true;
    setTimeout(() => {
      isDue.current = false;
      setRound((old) => old + 1);
    }, FOLLOW_MS);
  };
  const list = async ({ text }: Fields): Promise<void> => {
    navigate({ prefix: parseKey(text("prefix")), delimiter: parseKey(text("delimiter")) });
    folders.refresh();
    setRound((old) => old + 1);
  };
  const saved = (created: Bytes): void => {
    setWritten(may("read", created) ? undefined : created);
    if (may("read", created)) navigate({ key: created });
    setRound((old) => old + 1);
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
            <Tree
              key={folders}
              folders={folders}
              selected={key}
              onSelect={(chosen) => navigate({ key: chosen })}
              empty={empty}
            />
          </section>
          <div class="stack">
            {key ? <OpenKey key={key} name={key} folders={folders} round={round} /> : <NoKey />}
            <Changes prefix={prefix} onChanges={follow} />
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

function OpenKey(props: { name: Bytes; folders: Folders; round: number }): JSX.Element {
  const { name, folders, round } = props;
  const item = usePolled(name, () => get(name), Infinity);
  const opened = useRef(round);
  const holder = useRef<HTMLDivElement>(null);
  const isLoaded = item.data !== undefined;
  useEffect(() => {
    if (round !== opened.current) item.reload();
  }, [round]);
  useEffect(() => {
    if (isLoaded) folders[item.data ? "insert" : "remove"](name);
    // The button that had the focus is gone with the key.
    if (item.data === null && document.activeElement === document.body)
      document.querySelector<HTMLElement>(".tree")?.focus();
  }, [item.data]);
  // On a phone, it is above the tree.
  useEffect(() => holder.current?.scrollIntoView({ block: "nearest" }), [isLoaded]);
  return (
    <div ref={holder} class="stack open-key">
      <Loaded from={item}>
        {(found) =>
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
