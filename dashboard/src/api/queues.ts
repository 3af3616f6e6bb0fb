// The messages of a consumer group by their state, and what an operator can do with them.

import { type Bytes, fromBase64 } from "../bytes";
import { ApiError, call, segment } from "./http";
import { pathOf, read } from "./streams";

export const STATES = ["backlog", "delayed", "pending", "waiting", "dead"] as const;

const PAGE_JOBS = 10;
/** A page reads no further values after it has this many bytes. */
const PAGE_BYTES = 1 << 20;
/** The server may return empty pages while it skips messages. So many are followed for one click. */
const EMPTY_PAGES_MAX = 100;
/** The most ids of one request. */
const IDS_MAX = 1000;

export type State = (typeof STATES)[number];
export type Step = "retry" | "discard";

/** A stream as it was read. The ids of another generation mean other messages. */
export interface Stream {
  name: Bytes;
  generation: number;
}

export interface Queue extends Stream {
  group: Bytes;
}

export interface Job {
  id: number;
  deliveries: number;
  error?: string | null;
  failed_at?: string | null;
  /** What was left of the delay or the lease at the time of the listing. */
  delay_ms?: number;
  lease_ms?: number;
  /** Absent if the value was not read, and null if the stream no longer has the message. */
  value?: Bytes | null;
}

interface Listing {
  items: Job[];
  next_cursor: string | null;
  generation: number;
}

export interface JobPage extends Listing {
  /** By the browser's clock. */
  listedMs: number;
  /** A later listing had other messages. */
  isOutdated?: boolean;
}

/** A message with its state in each group. */
export interface Found {
  id: number;
  generation: number;
  stored: boolean;
  /** Null if the stream no longer has the message. */
  value: Bytes | null;
  groups: (Job & { name: string; state: string })[];
  listedMs: number;
}

interface Result {
  status: number;
  detail?: string;
}

async function list(
  queue: Queue,
  state: State,
  limit: number,
  cursor?: string | null,
): Promise<Listing> {
  const query = `limit=${limit}${cursor ? `&cursor=${encodeURIComponent(cursor)}` : ""}`;
  const page = await call<Listing>(`${pathOf(queue.name, queue.group)}/${state}?${query}`);
  // Version 0.4.0 names no generation. The one that was read earlier is safe, because the server refuses it if it is outdated.
  return { ...page, generation: page.generation ?? queue.generation };
}

async function listPage(queue: Queue, state: State, cursor?: string): Promise<JobPage> {
  let page = await list(queue, state, PAGE_JOBS, cursor);
  for (let pages = 1; pages < EMPTY_PAGES_MAX; pages++) {
    if (page.items.length > 0 || !page.next_cursor) break;
    page = await list(queue, state, PAGE_JOBS, page.next_cursor);
  }
  return { ...page, listedMs: Date.now() };
}

function signature({ generation, items }: Listing): string {
  return `${generation} ${items.map(({ id }) => id)}`;
}

/**
 * Returns a function that reads one page of a listing again and again, with as many values as `PAGE_BYTES` allows. If a page has got other
 * messages, the function keeps the old page and marks it, so that no message moves away while the user reads it or aims at its buttons.
 */
export function pageReader(queue: Queue, state: State, cursor?: string): () => Promise<JobPage> {
  let shown: JobPage | undefined;
  return async () => {
    const page = await listPage(queue, state, cursor);
    if (shown?.items.length) {
      if (signature(page) !== signature(shown)) return { ...shown, isOutdated: true };
      for (const [at, job] of page.items.entries()) job.value = shown.items[at]?.value;
    } else {
      await addValues({ name: queue.name, generation: page.generation }, page.items);
    }
    shown = page;
    return page;
  };
}

async function addValues(stream: Stream, jobs: Job[]): Promise<void> {
  let bytes = 0;
  for (const job of jobs) {
    job.value = await readValue(stream, job.id);
    bytes += job.value?.length ?? 0;
    if (bytes >= PAGE_BYTES) break;
  }
}

export async function readValue({ name, generation }: Stream, id: number): Promise<Bytes | null> {
  const [found] = await read(name, id - 1, 1, generation);
  return found?.id === id ? fromBase64(found.value_b64) : null;
}

/**
 * Returns a function that looks a message up again and again, and gives null while the stream has not reached this id. A value never
 * changes, so it is read once for each generation.
 */
export function messageReader(name: Bytes, id: string): () => Promise<Found | null> {
  let known: Found | undefined;
  return async () => {
    const path = `${pathOf(name)}/messages/${segment(encodeURIComponent(id))}`;
    const found = await call<Omit<Found, "value" | "listedMs">>(path).catch((error) => {
      if (error instanceof ApiError && error.problem.code === "key_not_found") return null;
      throw error;
    });
    if (!found) return null;
    const { generation, stored } = found;
    const listedMs = Date.now();
    const earlier = known?.generation === generation ? known.value : null;
    const value = stored ? (earlier ?? (await readValue({ name, generation }, found.id))) : null;
    known = { ...found, value, listedMs };
    return known;
  };
}

/** The server changes only the messages that are still in this state, and fails if the stream has another generation. */
export async function settle(
  queue: Queue,
  step: Step,
  state: State,
  ids: number[],
): Promise<Result[]> {
  const body = { ids, if_state: state, if_generation: queue.generation };
  const path = `${pathOf(queue.name, queue.group)}/${step}`;
  return (await call<{ results: Result[] }>(path, { method: "POST", body })).results;
}

/**
 * Retries or discards all dead messages, and returns their number. The listing ascends by id, so a message that dies again is not retried twice.
 * Unlike `{"all":true}`, each request is short, so a long list cannot make it time out and begin again.
 */
export async function settleAll(queue: Queue, step: Step): Promise<number> {
  let count = 0;
  let cursor: string | null = null;
  do {
    const page: Listing = await list(queue, "dead", IDS_MAX, cursor);
    const ids = page.items.map(({ id }) => id);
    const results = ids.length > 0 ? await settle(queue, step, "dead", ids) : [];
    count += results.filter(({ status }) => status === 200).length;
    cursor = page.next_cursor;
  } while (cursor);
  return count;
}
