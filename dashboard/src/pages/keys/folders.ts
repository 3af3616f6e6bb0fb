// The open folders of the tree. Each is listed by itself, so its entries are complete however many keys lie below them.

import { signal } from "@preact/signals";
import { type Entry, list } from "../../api/keys";
import { type Bytes, slice } from "../../bytes";

/** Changes add no entry to a folder of this size. */
const ENTRIES_MAX = 10_000;

interface Folder {
  entries: Entry[];
  /** `null`: it is complete. */
  cursor: string | null;
  isLoading?: boolean;
  error?: Error;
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
    this.#open.set(prefix, { entries: [], cursor: "" });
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
      if (folder.cursor === null) return;
      rows.push({ kind: "rest", path: parent, name: parent, depth, error: folder.error });
    };
    const root = this.#open.get(this.#prefix);
    if (root) add(this.#prefix, root, 0);
    return rows;
  }

  toggle(path: Bytes): void {
    if (!this.#open.delete(path)) this.#open.set(path, { entries: [], cursor: "" });
    this.revision.value++;
  }

  /** Lists the next page of an open folder. */
  async extend(path: Bytes): Promise<void> {
    const folder = this.#open.get(path);
    if (!folder || folder.cursor === null || folder.isLoading) return;
    folder.isLoading = true;
    try {
      const page = await list(path, this.#delimiter, folder.cursor);
      folder.entries.push(...page.entries);
      folder.cursor = page.cursor;
      folder.error = undefined;
    } catch (error) {
      folder.error = error as Error;
    }
    folder.isLoading = false;
    this.revision.value++;
  }

  /** Lists the open folders anew. */
  refresh(): void {
    for (const path of this.#open.keys()) this.#open.set(path, { entries: [], cursor: "" });
    this.revision.value++;
  }

  /** Opens the folders above a key. */
  reveal(key: Bytes): void {
    for (const [parent] of this.#steps(key)) if (!this.#open.has(parent)) this.toggle(parent);
  }

  /** Notes that a key exists. */
  insert(key: Bytes): void {
    for (const [parent, entry] of this.#steps(key)) {
      const folder = this.#open.get(parent);
      if (!folder || folder.entries.length >= ENTRIES_MAX) return;
      const at = folder.entries.findIndex(({ path }) => path >= entry.path);
      // Behind the last entry of an incomplete folder, a later page has it.
      if (at < 0 ? folder.cursor !== null : folder.entries[at]?.path === entry.path) continue;
      folder.entries.splice(at < 0 ? folder.entries.length : at, 0, entry);
      this.revision.value++;
    }
  }

  /** Notes that a key is gone, and with it the open folders that had nothing else. */
  remove(key: Bytes): void {
    for (const [parent, entry] of this.#steps(key).reverse()) {
      const folder = this.#open.get(parent);
      const at = folder?.entries.findIndex(({ path }) => path === entry.path) ?? -1;
      if (!folder || at < 0) return;
      folder.entries.splice(at, 1);
      this.revision.value++;
      if (folder.entries.length > 0 || folder.cursor !== null) return;
    }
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
