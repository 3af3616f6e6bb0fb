// The messages of a consumer group by their state, and what an operator can do with them.

import { type Bytes, fromBase64 } from "../bytes";
import { call } from "./http";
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

export interface Queue {
  name: Bytes;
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
}

export interface JobPage extends Listing {
  /** By the browser's clock. */
  listedMs: number;
}

function list(queue: Queue, state: State, limit: number, cursor: string | null): Promise<Listing> {
  const query = `limit=${limit}${cursor ? `&cursor=${encodeURIComponent(cursor)}` : ""}`;
  return call(`${pathOf(queue.name, queue.group)}/${state}?${query}`);
}

/** One page of the messages in a state, with as many values as `PAGE_BYTES` allows. */
export async function jobs(queue: Queue, state: State, cursor: string | null): Promise<JobPage> {
  let page: Listing = { items: [], next_cursor: cursor };
  for (let pages = 0; pages < EMPTY_PAGES_MAX; pages++) {
    page = await list(queue, state, PAGE_JOBS, page.next_cursor);
    if (page.items.length > 0 || !page.next_cursor) break;
  }
  const listedMs = Date.now();
  let bytes = 0;
  for (const job of page.items) {
    job.value = await readValue(queue.name, job.id);
    bytes += job.value?.length ?? 0;
    if (bytes >= PAGE_BYTES) break;
  }
  return { ...page, listedMs };
}

export async function readValue(name: Bytes, id: number): Promise<Bytes | null> {
  const [found] = await read(name, id - 1, 1);
  return found?.id === id ? fromBase64(found.value_b64) : null;
}

/** Whether a message is still in the state in which it was listed, as far as the two listings that are sorted by id can tell. */
export async function isStill(queue: Queue, state: State, id: number): Promise<boolean> {
  const listing = state === "dead" ? "dead" : "pending";
  const { items } = await list(queue, listing, 1, String(id - 1));
  return (items[0]?.id === id) === (listing === state);
}

/** Returns how many of the messages were in a state that allows the step. */
export async function settle(queue: Queue, step: Step, ids: number[]): Promise<number> {
  const path = `${pathOf(queue.name, queue.group)}/${step}`;
  const { results } = await call<{ results: { status: number }[] }>(path, {
    method: "POST",
    body: { ids },
  });
  return results.filter(({ status }) => status === 200).length;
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
    if (ids.length > 0) count += await settle(queue, step, ids);
    cursor = page.next_cursor;
  } while (cursor);
  return count;
}
