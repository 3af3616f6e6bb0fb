// The open folders of the tree. Each is listed by itself, so its entries are complete however many keys lie below them.
// Changes are applied to the listed entries. Only a delete inside a folder needs a further listing, which shows whether the folder remains.

import { signal } from "@preact/signals";
import { type Entry, internalPrefix, list, PAGE_ENTRIES } from "../../api/keys";
import { type Bytes, EMPTY, slice } from "../../bytes";

/** Changes do not make a folder longer than this. A new entry then pushes the last one out to the next page. */
const ENTRIES_MAX = 10_000;

interface Folder {
  entries: Entry[];
  /** Where the next page begins. `null`: the folder is complete. */
  next: Bytes | null;
  /** When its first page was read. */
  readMs?: number;
  /** The entries that are folders, and may have lost their last key. */
  doubtful: Set<Bytes>;
  /** While a listing is on its way: the latest change of each entry, which that listing may lack. */
  late?: Map<Bytes, [entry: Entry, exists: boolean]>;
  error?: Error;
}

function unlisted(): Folder {
  return { entries: [], next: EMPTY, doubtful: new Set() };
}

export interface Row {
  /** `rest` stands for the entries of a folder that are not listed yet. */
  kind: "key" | "closed" | "open" | "rest";
  path: Bytes;
  name: Bytes;
  depth: number;
  error?: Error;
}

export class Folders {
  /** Rises with each change. */
  readonly revision = signal(0);
  readonly #open = new Map<Bytes, Folder>();
  readonly #prefix: Bytes;
  readonly #delimiter: Bytes;

  constructor(prefix: Bytes, delimiter: Bytes) {
    this.#prefix = prefix;
    this.#delimiter = delimiter;
    this.#open.set(prefix, unlisted());
  }

  rows(): Row[] {
    const rows: Row[] = [];
    const add = (parent: Bytes, folder: Folder, depth: number): void => {
      for (const { path, isFolder } of folder.entries) {
        const open = isFolder ? this.#open.get(path) : undefined;
        const name = depth === 0 || path === parent ? path : slice(path, parent.length);
        rows.push({ kind: open ? "open" : isFolder ? "closed" : "key", path, name, depth });
        if (open) add(path, open, depth + 1);
      }
      if (folder.next === null) return;
      rows.push({ kind: "rest", path: parent, name: parent, depth, error: folder.error });
    };
    const root = this.#open.get(this.#prefix);
    if (root) add(this.#prefix, root, 0);
    return rows;
  }

  /** When the oldest listing was read. */
  readMs(): number | undefined {
    const times = [...this.#open.values()].flatMap(({ readMs }) => readMs ?? []);
    return times.length > 0 ? Math.min(...times) : undefined;
  }

  /** Why a listed entry could not be checked. */
  error(): Error | undefined {
    return [...this.#open.values()].find((it) => it.error && it.doubtful.size > 0)?.error;
  }

  toggle(path: Bytes): void {
    if (this.#open.has(path)) this.#close(path);
    else this.#open.set(path, unlisted());
    this.revision.value++;
  }

  /** Lists the next page of an open folder. */
  extend(path: Bytes): Promise<void> {
    return this.#read(path, async (folder) => {
      if (folder.next === null) return;
      const readMs = Date.now();
      const page = await list(path, this.#delimiter, folder.next);
      folder.entries.push(...page.entries);
      folder.next = page.next;
      folder.readMs ??= readMs;
    });
  }

  /** Removes doubtful entries that no longer exist. It lists at most one page of each open folder. */
  async check(): Promise<void> {
    for (const [parent, { doubtful }] of [...this.#open]) {
      if (doubtful.size > 0) await this.#read(parent, (folder) => this.#check(parent, folder));
    }
  }

  /** Forgets the entries of the open folders. The tree then lists those that are in view. */
  refresh(): void {
    for (const path of this.#open.keys()) this.#open.set(path, unlisted());
    this.revision.value++;
  }

  /** Opens the folders above a key. */
  reveal(key: Bytes): void {
    for (const [parent] of this.#steps(key)) if (!this.#open.has(parent)) this.toggle(parent);
  }

  /** Notes that a key exists, or that it is gone. */
  note(key: Bytes, exists: boolean): void {
    for (const [parent, entry] of internalPrefix(key) ? [] : this.#steps(key)) {
      const folder = this.#open.get(parent);
      if (folder?.late) folder.late.set(entry.path, [entry, exists]);
      else if (folder && apply(folder, entry, exists)) this.revision.value++;
    }
  }

  #close(path: Bytes): void {
    for (const open of this.#open.keys()) if (open.startsWith(path)) this.#open.delete(open);
  }

  /** Runs one listing of a folder at a time. Changes wait for its answer, which would otherwise undo them. */
  async #read(path: Bytes, read: (folder: Folder) => Promise<void>): Promise<void> {
    const folder = this.#open.get(path);
    if (!folder || folder.late) return;
    folder.late = new Map();
    try {
      await read(folder);
      folder.error = undefined;
    } catch (error) {
      folder.error = error as Error;
    }
    for (const [entry, exists] of folder.late.values()) apply(folder, entry, exists);
    folder.late = undefined;
    this.revision.value++;
  }

  /** Lists a folder from its first doubtful entry on. */
  async #check(parent: Bytes, folder: Folder): Promise<void> {
    const isDoubtful = ({ path }: Entry): boolean => folder.doubtful.has(path);
    const doubted = folder.entries.slice(
      folder.entries.findIndex(isDoubtful),
      folder.entries.findLastIndex(isDoubtful) + 1,
    );
    const count = Math.min(doubted.length, PAGE_ENTRIES);
    const { entries: found, next } = await list(
      parent,
      this.#delimiter,
      doubted[0]?.path ?? EMPTY,
      count,
    );
    const gone = new Set([...folder.doubtful].filter((path) => next === null || path < next));
    for (const path of gone) folder.doubtful.delete(path);
    for (const { path } of found) gone.delete(path);
    folder.entries = folder.entries.filter(({ path }) => !gone.has(path));
  }

  /** Each folder on the way to a key, with its entry on that way. */
  #steps(key: Bytes): [Bytes, Entry][] {
    const steps: [Bytes, Entry][] = [];
    for (let parent = this.#prefix; key.startsWith(parent);) {
      const at = this.#delimiter === "" ? -1 : key.indexOf(this.#delimiter, parent.length);
      const path = at < 0 ? key : slice(key, 0, at + this.#delimiter.length);
      steps.push([parent, { path, isFolder: at >= 0 }]);
      if (at < 0) break;
      parent = path;
    }
    return steps;
  }
}

/** Applies the change of a key to the entry that leads to the key. Returns whether the entries have changed. */
function apply(folder: Folder, entry: Entry, exists: boolean): boolean {
  const { entries, doubtful } = folder;
  const at = entries.findIndex(({ path }) => path >= entry.path);
  if (entries[at]?.path === entry.path) {
    if (exists) doubtful.delete(entry.path);
    else if (entry.isFolder) doubtful.add(entry.path);
    else entries.splice(at, 1);
    return !exists && !entry.isFolder;
  }
  const isOnLaterPage = folder.next !== null && entry.path >= folder.next;
  if (!exists || isOnLaterPage) return false;
  entries.splice(at < 0 ? entries.length : at, 0, entry);
  const last = entries.length > ENTRIES_MAX && entries.pop();
  if (last) {
    doubtful.delete(last.path);
    folder.next = last.path;
  }
  return true;
}
