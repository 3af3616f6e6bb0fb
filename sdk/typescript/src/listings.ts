// Requests that go through a range, page by page. Each page has its own timeout.

import {
  type Bytes,
  type Data,
  fromBase64,
  percentEncode,
  toBase64,
  toBinary,
  toBytes,
} from "./bytes.js";
import type { CallOptions } from "./call.js";
import type { Command, Core } from "./core.js";
import { invalid, RingfortError } from "./errors.js";
import * as json from "./json.js";
import { CALL, checkMembers, whole } from "./members.js";
import { type Item, readItem } from "./operations.js";
import { prefixOf } from "./prefix.js";
import { consistency, type GetOptions } from "./stale.js";

export interface RangeOptions extends GetOptions {
  prefix?: Data;
  /** The first key. */
  start?: Data;
  /** The first key behind the range. */
  end?: Data;
}

export interface ScanOptions extends RangeOptions {
  reverse?: boolean;
  keysOnly?: boolean;
  /** The most items of a request, 1 to 10,000. 1,000 by default. */
  pageSize?: number;
}

export interface PageOptions extends Omit<ScanOptions, "pageSize"> {
  /** The most items, 1 to 10,000. 100 by default. */
  limit?: number;
  /** The `nextCursor` of the page before, which had the same range and direction. */
  cursor?: string | null;
}

export interface ItemPage {
  items: Item[];
  /** It is safe to use in a URL. The last page has none. */
  nextCursor?: string;
}

/** A listing. Its path ends with `?` or `&`. */
interface Listing<T> extends Pick<Command<T>, "operation" | "key" | "path"> {
  content(page: json.Json): T;
}

const PAGE_SIZE_MAX = 10_000;
const RANGE = [...CALL, "prefix", "start", "end", "stale", "maxStalenessMs"];

export async function* scan(core: Core, options: ScanOptions): AsyncGenerator<Item, void> {
  checkMembers(options, [...RANGE, "reverse", "keysOnly", "pageSize"]);
  const { pageSize = 1000 } = options;
  for await (const items of pages(core, itemListing(core, options, pageSize), options))
    yield* items;
}

/** A server's cursor is bound to the size of its pages, so this cursor is the page's last key. */
export async function scanPage(core: Core, options: PageOptions): Promise<ItemPage> {
  checkMembers(options, [...RANGE, "reverse", "keysOnly", "limit", "cursor"]);
  const { limit: given = 100, cursor, ...range } = options;
  const limit = whole(given, "limit", 1, PAGE_SIZE_MAX);
  const last = cursor ? fromCursor(cursor) : undefined;
  if (last) {
    // A cursor may come from a stranger, so it can only narrow the range.
    const side = range.reverse ? "end" : "start";
    const bound = range[side] === undefined ? undefined : toBinary(toBytes(range[side], side));
    const isOutside = bound && (range.reverse ? toBinary(last) > bound : toBinary(last) < bound);
    if (!isOutside) range[side] = last;
  }
  const items: Item[] = [];
  // The listing may begin with the cursor's key, and one more item shows that a page follows.
  const pageSize = Math.min(limit + 2, PAGE_SIZE_MAX);
  for await (const item of scan(core, { ...range, pageSize })) {
    if (items.length === limit) return { items, nextCursor: toCursor((items.at(-1) as Item).key) };
    if (items.length > 0 || !last || toBinary(item.key) !== toBinary(last)) items.push(item);
  }
  return { items };
}

export async function count(core: Core, options: RangeOptions): Promise<number> {
  checkMembers(options, RANGE);
  const path = `/v1/count?${rangeQuery(core, options)}`;
  const content = (page: json.Json) => json.number(page.count);
  let sum = 0;
  for await (const part of pages(core, { operation: "count", path, content }, options)) sum += part;
  return sum;
}

export async function deletePrefix(
  core: Core,
  prefix: Data,
  options: CallOptions,
): Promise<number> {
  checkMembers(options, CALL);
  if (toBytes(prefix, "prefix").length === 0)
    throw invalid("an empty prefix would delete all keys");
  const prefix_b64 = toBase64(core.prefix.add(prefix, "prefix"));
  const { signal, timeoutMs } = options;
  const read = pageReader((page) => json.number(page.deleted));
  let sum = 0;
  let cursor: string | undefined;
  try {
    do {
      const body = JSON.stringify({ prefix_b64, cursor });
      const request = {
        operation: "deletePrefix",
        method: "POST",
        path: "/v1/delete",
        body,
        read,
      } as const;
      const page = await core.request(request, { signal, timeoutMs }, "numbered");
      sum += page.content;
      cursor = page.cursor;
    } while (cursor !== undefined);
  } catch (error) {
    if (sum > 0 && error instanceof RingfortError) Object.assign(error, { outcome: "unknown" });
    throw error;
  }
  return sum;
}

export async function* pages<T>(
  core: Core,
  listing: Listing<T>,
  options: CallOptions,
): AsyncGenerator<T, void> {
  const read = pageReader(listing.content);
  for (let cursor: string | undefined = ""; cursor !== undefined;) {
    const query = cursor === "" ? "" : `cursor=${encodeURIComponent(cursor)}`;
    const path: string = (listing.path + query).replace(/[?&]$/, "");
    const page = await core.request({ ...listing, method: "GET", path, read }, options);
    yield page.content;
    cursor = page.cursor;
  }
}

function toCursor(key: Bytes): string {
  const base64 = toBase64(key).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
  return `k${base64}`;
}

function fromCursor(cursor: string): Bytes {
  if (typeof cursor !== "string" || !/^k[\w-]+$/.test(cursor) || cursor.length % 4 === 2) {
    throw invalid("the cursor is not the nextCursor of a page");
  }
  return fromBase64(cursor.slice(1).replaceAll("-", "+").replaceAll("_", "/"));
}

function itemListing(core: Core, options: ScanOptions, limit: number): Listing<Item[]> {
  let path = `/v1/kv?${rangeQuery(core, options)}encoding=base64&limit=${Number(limit)}&`;
  if (options.reverse) path += "reverse=true&";
  if (options.keysOnly) path += "keys_only=true&";
  const read = (item: json.Json) => readItem(item, core.prefix.strip(json.bytes(item.key_b64)));
  return { operation: "scan", path, content: (page) => json.objects(page.items).map(read) };
}

function pageReader<T>(content: (page: json.Json) => T) {
  return async (response: Response) => {
    const page = await json.body(response);
    const cursor = page.next_cursor === null ? undefined : json.string(page.next_cursor);
    return { content: content(page), cursor };
  };
}

/** Each parameter ends with `&`. */
function rangeQuery(core: Core, options: RangeOptions): string {
  let query = consistency(options);
  if (query !== "") query += "&";
  const prefix = prefixOf(options);
  const { start = "", end = "" } = options;
  const isEmpty = (data: Data, name: string) => toBytes(data, name).length === 0;
  // A key that equals the client's prefix has no name in this client.
  const skipsPrefix = !core.prefix.isEmpty && isEmpty(prefix, "prefix") && isEmpty(start, "start");
  for (const [name, data] of Object.entries({ prefix, start: skipsPrefix ? "\0" : start, end })) {
    if (isEmpty(data, name) && (name !== "prefix" || core.prefix.isEmpty)) continue;
    query += `${name}=${percentEncode(core.prefix.add(data, name))}&`;
  }
  return query;
}
