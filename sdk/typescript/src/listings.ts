// Requests that go through a range, page by page. Each page has its own timeout.

import { type Data, percentEncode, toBase64, toBytes } from "./bytes.js";
import type { CallOptions } from "./call.js";
import type { Core } from "./core.js";
import { invalid, RingfortError } from "./errors.js";
import * as json from "./json.js";
import { CALL, checkMembers } from "./members.js";
import { type Item, readItem } from "./operations.js";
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

const RANGE = [...CALL, "prefix", "start", "end", "stale", "maxStalenessMs"];

export async function* scan(core: Core, options: ScanOptions): AsyncGenerator<Item, void> {
  checkMembers(options, [...RANGE, "reverse", "keysOnly", "pageSize"]);
  const { reverse, keysOnly, pageSize = 1000 } = options;
  let path = `/v1/kv?${rangeQuery(options)}encoding=base64&limit=${Number(pageSize)}&`;
  if (reverse) path += "reverse=true&";
  if (keysOnly) path += "keys_only=true&";
  const read = (page: json.Json) => json.objects(page.items).map((item) => readItem(item));
  for await (const items of pages(core, path, options, read)) yield* items;
}

export async function count(core: Core, options: RangeOptions): Promise<number> {
  checkMembers(options, RANGE);
  const path = `/v1/count?${rangeQuery(options)}`;
  let sum = 0;
  for await (const part of pages(core, path, options, (page) => json.number(page.count))) {
    sum += part;
  }
  return sum;
}

export async function deletePrefix(
  core: Core,
  prefix: Data,
  options: CallOptions,
): Promise<number> {
  checkMembers(options, CALL);
  const prefix_b64 = toBase64(toBytes(prefix, "prefix"));
  if (prefix_b64 === "") throw invalid("an empty prefix would delete all keys");
  const { signal, timeoutMs } = options;
  const read = pageReader((page) => json.number(page.deleted));
  let sum = 0;
  let cursor: string | undefined;
  try {
    do {
      const body = JSON.stringify({ prefix_b64, cursor });
      const request = { method: "POST", path: "/v1/delete", body, read } as const;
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

async function* pages<T>(
  core: Core,
  path: string,
  options: CallOptions,
  content: (page: json.Json) => T,
): AsyncGenerator<T, void> {
  const read = pageReader(content);
  for (let cursor: string | undefined = ""; cursor !== undefined; ) {
    const target: string = `${path}cursor=${encodeURIComponent(cursor)}`;
    const page = await core.request({ method: "GET", path: target, read }, options);
    yield page.content;
    cursor = page.cursor;
  }
}

function pageReader<T>(content: (page: json.Json) => T) {
  return async (response: Response) => {
    const page = await json.body(response);
    const cursor = page.next_cursor === null ? undefined : json.string(page.next_cursor);
    return { content: content(page), cursor };
  };
}

/** Each parameter ends with `&`. */
function rangeQuery(options: RangeOptions): string {
  let query = consistency(options);
  if (query !== "") query += "&";
  for (const name of ["prefix", "start", "end"] as const) {
    const data = options[name];
    if (data !== undefined) query += `${name}=${percentEncode(toBytes(data, name))}&`;
  }
  return query;
}
