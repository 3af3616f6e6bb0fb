// Keys travel in bodies and queries, where neither browsers nor proxies rewrite them.

import { type Bytes, fromBase64, toPercent } from "../bytes";
import { ApiError, call, type Problem } from "./http";

export const PAGE_ENTRIES = 200;

export interface Item {
  key: Bytes;
  value: Bytes;
  version: number;
  /** By the browser's clock. */
  expiresAt?: number;
}

export interface Entry {
  path: Bytes;
  isFolder: boolean;
}

interface Result extends Problem {
  status: number;
  version: number;
  value_b64?: string;
  ttl_ms?: number;
}

interface Listing {
  items: { key_b64: string }[];
  prefixes_b64?: string[];
  next_cursor: string | null;
}

async function execute(op: string, key: Bytes, members: object = {}): Promise<Result> {
  const { results } = await call<{ results: [Result] }>("v1/batch?encoding=base64", {
    method: "POST",
    body: { ops: [{ op, key_b64: btoa(key), ...members }] },
    isRead: op === "get",
  });
  const [result] = results;
  if (result.status === 200 || (op === "get" && result.status === 404)) return result;
  throw new ApiError(result.status, result);
}

export async function get(key: Bytes): Promise<Item | null> {
  const { status, version, value_b64, ttl_ms } = await execute("get", key);
  const expiresAt = ttl_ms === undefined ? undefined : Date.now() + ttl_ms;
  return status === 404 ? null : { key, value: fromBase64(value_b64 ?? ""), version, expiresAt };
}

/** Each write has a version as its condition; 0 means absent. */
export async function put(key: Bytes, value: Bytes, version: number, ttl?: string): Promise<void> {
  await execute("put", key, { value_b64: btoa(value), if_version: version, ttl });
}

export async function expire({ key, version }: Item, ttl: string): Promise<void> {
  await execute("expire", key, { if_version: version, ttl });
}

export async function remove({ key, version }: Item): Promise<void> {
  await execute("delete", key, { if_version: version });
}

/** The prefix of a Redis database's pages and scripts, if the key is one of them. Such keys mean nothing to people. */
export function internalPrefix(key: string): string | undefined {
  return /^\{redis(1?[1-9]?\d|10\d|2[0-4]\d|25[0-5])\}~/.exec(key)?.[0];
}

/**
 * All entries from `start` on and before `next`, without internal keys. `next` is `null` at the end of the listing. A cursor of the API would
 * not say where the range ends, and so whether the range has to contain a key that is written later.
 */
export async function list(
  prefix: Bytes,
  delimiter: Bytes,
  start: Bytes,
  count = PAGE_ENTRIES,
): Promise<{ entries: Entry[]; next: Bytes | null }> {
  const entries: Entry[] = [];
  const query = `prefix=${toPercent(prefix)}&delimiter=${toPercent(delimiter)}&limit=${count + 1}&keys_only=true&encoding=base64`;
  let cursor: string | null = "";
  // A page may be short or empty, and the last entry becomes `next`.
  while (entries.length < 2 && cursor !== null) {
    const page: Listing = await call(`v1/kv?${query}&start=${toPercent(start)}&cursor=${cursor}`);
    const keys = page.items.map((item) => ({ path: fromBase64(item.key_b64), isFolder: false }));
    const folders = page.prefixes_b64?.map((path) => ({ path: fromBase64(path), isFolder: true }));
    const all = [...keys, ...(folders ?? [])].sort((a, b) => (a.path < b.path ? -1 : 1));
    entries.push(...all.filter(({ path }) => !internalPrefix(path)));
    cursor = page.next_cursor;
    // A database may have millions of pages, so the listing continues after all of them.
    const after = internalPrefix(all.at(-1)?.path ?? "")?.replace("~", "\x7f");
    if (cursor && after) [start, cursor] = [after as Bytes, ""];
  }
  return { entries, next: cursor === null ? null : (entries.pop()?.path ?? null) };
}
