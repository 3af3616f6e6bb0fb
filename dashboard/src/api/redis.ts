// Redis databases: their keys, and the commands that read their contents.

import { type Bytes, EMPTY, fromArray, fromText, slice, toArray } from "../bytes";
import { ApiError, send } from "./http";
import { list } from "./keys";

export const PREFIX = fromText("{redis");
const DATABASES = 256;
const PAGE_KEYS = 50;
/** How many keys one `SCAN` examines, and how long the search for one page may take. */
const SCAN_KEYS = 1000;
const SEARCH_MS = 3000;
const PAGE_ELEMENTS = 50;
/** Each value that is not a plain string begins with these bytes. A zero byte follows in an escaped string. */
const MARKER = "\xf5RF\0";

type Reply = Bytes | number | null | ApiError | Reply[];

export interface RedisKey {
  name: Bytes;
  /** As `TYPE` names it, or `damaged`. */
  type: string;
  /** By the browser's clock. */
  expiresAt?: number;
  /** As `MEMORY USAGE` estimates it. A damaged key may have no size. */
  bytes?: number;
}

export interface Elements {
  length: number;
  titles: string[];
  rows: Bytes[][];
  /** Where the next page begins. */
  next: string | null;
}

/** The Ringfort key of a Redis key. */
export function keyOf(database: number, name: string): Bytes {
  return `${PREFIX}${database}}/${name}` as Bytes;
}

/** The database whose keys are exactly the keys with this prefix. */
export function databaseOf(prefix: Bytes): number | undefined {
  const database = Number.parseInt(prefix.slice(PREFIX.length), 10);
  const exists = database >= 0 && database < DATABASES;
  return exists && prefix === keyOf(database, "") ? database : undefined;
}

/** The database and the name of a Ringfort key, if the key holds a collection. */
export function collectionOf(key: Bytes, value: Bytes): Record<string, Bytes> | undefined {
  const [prefix, database] = /^\{redis(0|[1-9]\d*)\}\//.exec(key) ?? [];
  if (!prefix || !value.startsWith(MARKER) || value.startsWith(`${MARKER}\0`)) return undefined;
  return { database: database as Bytes, key: slice(key, prefix.length) };
}

/** The databases in which the user may read something. */
export async function databases(): Promise<number[]> {
  const { entries } = await list(PREFIX, fromText("}"), EMPTY, 3 * DATABASES);
  const numbers = entries.map(({ path }) => Number(/^\{redis(0|[1-9]\d*)\}$/.exec(path)?.[1]));
  return numbers.filter((number) => number < DATABASES).sort((a, b) => a - b);
}

/** Where a page of keys begins. */
export interface Position {
  cursor: string;
  /** The last name of the earlier pages. `SCAN` returns names in order, but repeats them when it has forgotten a cursor. */
  after?: Bytes;
}

/** One page of the keys that match a pattern. If the search takes too long, the page is short or empty although it has a `next`. */
export async function keys(
  database: number,
  pattern: Bytes,
  { cursor, after }: Position = { cursor: "0" },
): Promise<{ keys: RedisKey[]; next: Position | null }> {
  const names: Bytes[] = [];
  const page = async (next: Position | null) => ({ keys: await describe(database, names), next });
  const end = performance.now() + SEARCH_MS;
  do {
    const scan = ["SCAN", cursor, "MATCH", pattern || "*", "COUNT", `${SCAN_KEYS}`];
    const [[next, found]] = succeeded<[[Bytes, Bytes[]]]>(await run(database, [scan]));
    for (const name of found) {
      if (after !== undefined && name <= after) continue;
      if (names.length === PAGE_KEYS) return page({ cursor, after });
      names.push(name);
      after = name;
    }
    cursor = next;
  } while (cursor !== "0" && performance.now() < end);
  return page(cursor === "0" ? null : { cursor, after });
}

/** Leaves out the keys that do not exist. */
export async function describe(database: number, names: Bytes[]): Promise<RedisKey[]> {
  if (names.length === 0) return [];
  const commands = names.flatMap((name) => [
    ["TYPE", name],
    ["PTTL", name],
    ["MEMORY", "USAGE", name],
  ]);
  const replies = await run(database, commands);
  const described = names.map((name, at) => {
    const [type, ttl, bytes] = replies.slice(3 * at);
    return {
      name,
      type: typeof type === "string" ? type : "damaged",
      expiresAt: Number(ttl) >= 0 ? Date.now() + Number(ttl) : undefined,
      bytes: typeof bytes === "number" ? bytes : undefined,
    };
  });
  return described.filter(({ type }) => type !== "none");
}

/** The value of a string, or `null` if the key is no longer a string. */
export async function text(database: number, key: RedisKey): Promise<Bytes | null> {
  return (await readKey<[Bytes]>(database, key, ["GET", key.name]))?.[0] ?? null;
}

/**
 * One page of a collection. The first page is `from` the empty string. Large elements make a page shorter.
 * It is `null` if the key no longer has its type.
 */
export async function elements(
  database: number,
  key: RedisKey,
  from: string,
  count = PAGE_ELEMENTS,
): Promise<Elements | null> {
  try {
    return await readElements(database, key, from, count);
  } catch (error) {
    if (!(error instanceof ApiError && error.status === 413 && count > 1)) throw error;
    return elements(database, key, from, Math.ceil(count / 8));
  }
}

async function readElements(
  database: number,
  key: RedisKey,
  from: string,
  count: number,
): Promise<Elements | null> {
  const { name, type } = key;
  const ask = async <T>(
    size: string,
    range: string,
    words: (string | number)[],
    page: (found: T, length: number) => Omit<Elements, "length">,
  ): Promise<Elements | null> => {
    const replies = await readKey<[number, T]>(
      database,
      key,
      [size, name],
      [range, name, ...words.map(String)],
    );
    return replies && { length: replies[0], ...page(replies[1], replies[0]) };
  };
  if (type === "stream") {
    return ask<[Bytes, Bytes[]][]>(
      "XLEN",
      "XRANGE",
      [from || "-", "+", "COUNT", count + 1],
      (found) => ({
        titles: ["Id", "Field", "Value"],
        rows: found
          .slice(0, count)
          .flatMap(([id, all]) => grouped(all, 2).map((pair) => [id, ...pair])),
        next: found[count]?.[0] ?? null,
      }),
    );
  }
  if (type === "hash" || type === "set") {
    const [size, scan, ...titles]: [string, string, ...string[]] =
      type === "hash" ? ["HLEN", "HSCAN", "Field", "Value"] : ["SCARD", "SSCAN", "Member"];
    return ask<[Bytes, Bytes[]]>(size, scan, [from || 0, "COUNT", count], ([next, found]) => ({
      titles,
      rows: grouped(found, titles.length),
      next: next === "0" ? null : next,
    }));
  }
  const [first, end] = [Number(from), Number(from) + count];
  const titles = type === "list" ? ["Index", "Value"] : ["Rank", "Member", "Score"];
  const page = (found: Bytes[], length: number) => ({
    titles,
    rows: grouped(found, titles.length - 1).map((row, at) => [fromText(`${first + at}`), ...row]),
    next: end < length ? `${end}` : null,
  });
  return type === "list"
    ? ask("LLEN", "LRANGE", [first, end - 1], page)
    : ask("ZCARD", "ZRANGE", [first, end - 1, "WITHSCORES"], page);
}

function grouped(all: Bytes[], width: number): Bytes[][] {
  return Array.from({ length: all.length / width }, (_, at) =>
    all.slice(at * width, (at + 1) * width),
  );
}

/** Runs commands on a key. Returns `null` if the key is gone or has another type, because Redis answers for an absent key as for an empty one. */
async function readKey<T>(
  database: number,
  { name, type }: RedisKey,
  ...commands: string[][]
): Promise<T | null> {
  const [present, ...replies] = await run(database, [["TYPE", name], ...commands]);
  return typeof present === "string" && present !== type ? null : succeeded<T>(replies);
}

/** Throws the error of any command. */
function succeeded<T>(replies: Reply[]): T {
  for (const reply of replies) if (reply instanceof ApiError) throw reply;
  return replies as T;
}

/** Runs commands that only read, at one moment. */
async function run(database: number, commands: string[][]): Promise<Reply[]> {
  const bulk = (word: string): string => `$${word.length}\r\n${word}\r\n`;
  const encoded = commands.map((words) => `*${words.length}\r\n${words.map(bulk).join("")}`);
  const body = new Blob([toArray(encoded.join(""))], { type: "application/vnd.ringfort.resp" });
  const answer = await send(`v1/redis?database=${database}`, {
    method: "POST",
    body,
    isRead: true,
  });
  return decode(fromArray(new Uint8Array(await answer.arrayBuffer()))) as Reply[];
}

/** Reads one reply in RESP2. */
function decode(input: Bytes): Reply {
  let at = 0;
  const take = (end: number): Bytes => {
    const taken = slice(input, at, end);
    at = end + 2;
    return taken;
  };
  const next = (): Reply => {
    const kind = input[at++];
    const line = take(input.indexOf("\r\n", at));
    if (kind === "+") return line;
    if (kind === "-") return new ApiError(400, { detail: line.replace(/^ERR /, "") });
    if (kind === ":") return Number(line);
    if (line === "-1") return null;
    if (kind === "$") return take(at + Number(line));
    if (kind === "*") return Array.from({ length: Number(line) }, next);
    throw new Error("The answer comes from a proxy. If that has a login, reload the page.");
  };
  return next();
}
