// The tree of keys. Only the rows in view exist in the document, and a folder is listed further as its end comes into view.

import type { JSX } from "preact";
import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import type { Bytes } from "../../bytes";
import { Icon } from "../../components/icons";
import { Key } from "../../components/layout";
import { Failure } from "../../components/states";
import { ReadAt } from "../../components/time";
import type { Folders, Row } from "./folders";

const ROW_PIXELS = 32;
/** Rows that are drawn before and behind the first one in view. */
const [BEFORE, BEHIND] = [10, 70];

interface Props {
  folders: Folders;
  selected?: Bytes;
  onSelect(key: Bytes): void;
  empty: JSX.Element;
}

/** Says how current the tree is. */
export function Listed({
  folders,
  isWatched,
}: {
  folders: Folders;
  isWatched: boolean;
}): JSX.Element {
  const [readMs, error] = useMemo(
    () => [folders.readMs(), folders.error()] as const,
    [folders, folders.revision.value],
  );
  return (
    <>
      {error && <Failure error={error} note="A folder that is shown may be gone." />}
      <ReadAt readMs={readMs} isWatched={isWatched && !error} reload={() => folders.refresh()} />
    </>
  );
}

export function Tree({ folders, selected, onSelect, empty }: Props): JSX.Element {
  const rows = useMemo(() => folders.rows(), [folders, folders.revision.value]);
  const [top, setTop] = useState(0);
  const [wanted, setActive] = useState(0);
  const tree = useRef<HTMLDivElement>(null);
  const active = Math.min(wanted, rows.length - 1);
  const first = Math.max(0, Math.min(top, rows.length) - BEFORE);
  const drawn = rows.slice(first, top + BEHIND);
  const failed = drawn.find((row) => row.error);
  useEffect(() => {
    for (const row of drawn) if (row.kind === "rest" && !row.error) void folders.extend(row.path);
  });
  const activate = (row: Row): void => {
    if (row.kind === "key") onSelect(row.path);
    else if (row.kind !== "rest") folders.toggle(row.path);
  };
  const move = (to: number): void => {
    const at = Math.max(0, Math.min(to, rows.length - 1));
    setActive(at);
    const { scrollTop = 0, clientHeight = 0 } = tree.current ?? {};
    const lowest = Math.max(scrollTop, (at + 1) * ROW_PIXELS - clientHeight);
    tree.current?.scrollTo(0, Math.min(lowest, at * ROW_PIXELS));
  };
  const press = (event: KeyboardEvent): void => {
    const row = rows[active];
    if (!row || event.altKey || event.ctrlKey || event.metaKey) return;
    const parent = (): number =>
      rows.findLastIndex((it, at) => at < active && it.depth < row.depth);
    const handlers: Record<string, (() => void) | undefined> = {
      ArrowDown: () => move(active + 1),
      ArrowUp: () => move(active - 1),
      PageDown: () => move(active + 15),
      PageUp: () => move(active - 15),
      Home: () => move(0),
      End: () => move(rows.length),
      ArrowRight: () => (row.kind === "closed" ? activate(row) : move(active + 1)),
      ArrowLeft: () => (row.kind === "open" ? activate(row) : row.depth > 0 && move(parent())),
      Enter: () => activate(row),
      " ": () => activate(row),
    };
    if (handlers[event.key]) event.preventDefault();
    handlers[event.key]?.();
  };
  if (rows.length === 0) return empty;
  return (
    <>
      {failed?.error && <Failure error={failed.error} retry={() => folders.extend(failed.path)} />}
      <div
        ref={tree}
        class="tree"
        role="tree"
        aria-label="Keys"
        aria-activedescendant={drawn[active - first] && `row-${active}`}
        tabIndex={0}
        onKeyDown={press}
        onScroll={(event) => setTop(Math.floor(event.currentTarget.scrollTop / ROW_PIXELS))}
      >
        <div style={{ height: `${rows.length * ROW_PIXELS}px` }} role="presentation">
          {drawn.map((row, offset) => (
            <TreeRow
              key={row.kind === "rest" || row.kind === "key" ? row.kind + row.path : `/${row.path}`}
              row={row}
              at={first + offset}
              isActive={first + offset === active}
              isSelected={row.kind === "key" && row.path === selected}
              onClick={() => {
                setActive(first + offset);
                activate(row);
              }}
            />
          ))}
        </div>
      </div>
    </>
  );
}

function TreeRow(props: {
  row: Row;
  at: number;
  isActive: boolean;
  isSelected: boolean;
  onClick(): void;
}): JSX.Element {
  const { kind, name, depth, error } = props.row;
  const isFolder = kind === "open" || kind === "closed";
  const indent = Math.min(depth, 12) * 16 + (isFolder ? 6 : 26);
  return (
    // biome-ignore lint/a11y/useKeyWithClickEvents lint/a11y/useFocusableInteractive: the tree has the focus
    <div
      id={`row-${props.at}`}
      role="treeitem"
      class={props.isActive ? "active" : undefined}
      aria-level={depth + 1}
      aria-expanded={isFolder ? kind === "open" : undefined}
      aria-selected={props.isSelected}
      style={{ top: `${props.at * ROW_PIXELS}px`, paddingLeft: `${indent}px` }}
      onClick={props.onClick}
    >
      {isFolder && <Icon name={kind} />}
      {kind === "rest" ? <small>{error ? "Not listed" : "Loading…"}</small> : <Key bytes={name} />}
    </div>
  );
}
