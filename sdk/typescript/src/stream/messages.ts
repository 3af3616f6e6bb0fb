// Reads of a stream, without a group.

import { type Bytes, toBinary, toBytes } from "../bytes.js";
import type { CallOptions } from "../call.js";
import { type ErrorDetails, hasCode, RingfortError, withKey } from "../errors.js";
import * as json from "../json.js";
import { CALL, checkMembers, refuseMissing, whole } from "../members.js";
import { duration, now } from "../time.js";
import { type Route, reading } from "./route.js";

const WAIT_MAX_MS = 60_000;
const POSITIONS_MAX = 1024;

export interface Message {
  id: number;
  value: Bytes;
}

export interface Page {
  messages: Message[];
  firstId: number;
  lastId: number;
  /** It changes when the stream is created again or restored. Store it with a position. */
  generation: number;
}

export interface WaitOptions extends CallOptions {
  /** The most messages, up to 1,000. By default a read takes 100, and a claim 1. */
  limit?: number;
  /** How long to wait for a message, up to 60,000, besides the timeout. By default not at all. */
  waitMs?: number;
}

export interface ReadOptions extends WaitOptions {
  /** The id of the last message that is not returned. */
  after?: number;
  /**
   * The generation to which `after` belongs. By default that of the previous read. With 0, the read
   * looks up an id in the stream as it is now, and does not affect other reads.
   */
  generation?: number;
}

/** What a read has shown of its stream. */
interface Position {
  generation: number;
  last?: { id: number; checksum: number };
  /** The `after` of a read that was refused. It stays refused when the stream grows beyond it. */
  refused?: number;
}

const UNKNOWN: Position = { generation: 0 };

/** The positions of the streams that a client has read last. */
export class Positions {
  /** The oldest read is first. */
  readonly #byName = new Map<string, Position>();

  get(name: string): Position {
    return this.#byName.get(name) ?? UNKNOWN;
  }

  set(name: string, position: Position): void {
    this.#byName.delete(name);
    this.#byName.set(name, position);
    const [oldest = name] = this.#byName.keys();
    if (this.#byName.size > POSITIONS_MAX) this.#byName.delete(oldest);
  }
}

/** Reads pages, and notices if the stream's history changes between two of them. */
export class Reader {
  readonly #route: Route;
  readonly #positions: Positions;
  #position?: Position;

  constructor(route: Route, positions: Positions) {
    this.#route = route;
    this.#positions = positions;
  }

  async read(options: ReadOptions): Promise<Page> {
    checkMembers(options, [...CALL, "limit", "waitMs", "after", "generation"]);
    refuseMissing(options, ["after"], "pass an id, or write after: 0 to read from the beginning");
    const name = toBinary(toBytes(this.#route.stream, "key"));
    this.#position ??= this.#positions.get(name);
    const known = this.#position;
    const after = Number(options.after ?? 0);
    const isImplied = after > 0 && options.generation === undefined;
    const isLookUp = after > 0 && options.generation === 0;
    if (isImplied && after === known.refused) throw replaced(this.#route);
    try {
      const from = after === 0 || isLookUp ? UNKNOWN : known;
      const { page, position } = await this.#continue(from, after, options);
      if (!isLookUp || known === UNKNOWN) {
        this.#position = position;
        this.#positions.set(name, position);
      }
      return page;
    } catch (error) {
      if (isImplied && hasCode(error, "history_gone")) {
        this.#position = { ...known, refused: after };
        // Another reader may have begun again, and this refusal does not concern it.
        if (this.#positions.get(name) === known) this.#positions.set(name, this.#position);
      }
      throw error;
    }
  }

  async #continue(
    known: Position,
    after: number,
    options: ReadOptions,
  ): Promise<{ page: Page; position: Position }> {
    const { generation = known.generation } = options;
    const request = { ...options, after, generation: whole(generation, "generation") };
    const page = await readPage(this.#route, request);
    const newest = page.messages.at(-1);
    const last = known.generation === generation ? known.last : undefined;
    if (newest && last?.id === after) {
      // A rollback to earlier disks keeps the generation, and gives the lost ids to other messages.
      const again = await readPage(this.#route, {
        ...request,
        after: after - 1,
        limit: 1,
        waitMs: 0,
      });
      const differs = ({ id, value }: Message) => id === after && checksum(value) !== last.checksum;
      if (again.messages.some(differs)) throw replaced(this.#route);
    }
    const position = {
      generation: page.generation,
      last: newest ? { id: newest.id, checksum: checksum(newest.value) } : last,
    };
    return { page, position };
  }
}

async function readPage(
  route: Route,
  options: WaitOptions & { after: number; generation: number },
): Promise<Page> {
  const { after, generation } = options;
  const { query, waitsUntil } = waiting(options);
  const read = reading((page) => ({
    messages: json.objects(page.items).map(readMessage),
    firstId: json.number(page.first_id),
    lastId: json.number(page.last_id),
    generation: json.number(page.generation),
  }));
  // A stream that does not exist has the generation 0, and its creation is no loss of history.
  const condition = generation === 0 ? "" : `generation=${generation}&`;
  const target = route.to("read", `?after=${after}&${condition}${query}`);
  const sent = route.core.request({ ...target, method: "GET", waitsUntil, read }, options);
  const page = await sent.catch((error) => {
    const { code, causeName, requestId } = error as RingfortError;
    throw code === "history_gone" ? replaced(route, { causeName, requestId, cause: error }) : error;
  });
  if (page.lastId >= after) return page;
  throw replaced(route);
}

function replaced(route: Route, details?: ErrorDetails): RingfortError {
  const message =
    "the stream was deleted, created again or restored, or has never reached this position; start " +
    "again with after: 0, or pass generation: 0 to read after this id in the stream as it is now";
  return withKey(new RingfortError("history_gone", message, details), route.to("read").key?.());
}

/** FNV-1a. A client keeps no copy of a message, which may have megabytes. */
function checksum(bytes: Uint8Array): number {
  return bytes.reduce((hash, byte) => Math.imul(hash ^ byte, 0x01000193), 0x811c9dc5);
}

/** The end of the query of a request that may wait for messages. */
export function waiting({ limit, waitMs = 0 }: WaitOptions) {
  return {
    query: `${limit === undefined ? "" : `limit=${Number(limit)}&`}encoding=base64`,
    waitsUntil: now() + duration(waitMs, "waitMs", 0, WAIT_MAX_MS),
  };
}

export function readMessage(item: json.Json): Message {
  return { id: json.number(item.id), value: json.bytes(item.value_b64) };
}
