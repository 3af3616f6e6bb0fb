// Numbers the writes of a client, so that the servers apply each once.

import type { Result } from "./failure.js";
import * as json from "./json.js";
import { now } from "./time.js";
import type { Attempt, Request, Transport } from "./transport.js";

const WINDOW = 1024;
const IDLE_MAX_MS = 5 * 60_000;

const OPEN: Request<string> = {
  method: "POST",
  path: "/v1/sessions",
  async read(response) {
    const id = json.string((await json.body(response)).session);
    if (!/^[!-~]+$/.test(id)) throw new json.Malformed("the id of the session is malformed");
    return id;
  },
};

/** The number of one request. */
export interface Ticket {
  /** The endpoint that has opened the session. */
  readonly home: number;
  /** The value of `Ringfort-Session` for the next attempt. */
  header(): string;
  /** The servers no longer know the session. */
  expire(): void;
  /** The request will not be sent again. */
  close(): void;
}

class Session {
  readonly #id: string;
  readonly #home: number;
  /** In ascending order. */
  readonly #open = new Set<number>();
  #next = 1;
  #usedAt = now();
  #isExpired = false;

  constructor(id: string, home: number) {
    this.#id = id;
    this.#home = home;
  }

  take(): Ticket | undefined {
    const isFull = this.#next - this.#lowestOpen() >= WINDOW;
    if (this.#isExpired || isFull || now() - this.#usedAt >= IDLE_MAX_MS) return undefined;
    const number = this.#next++;
    this.#open.add(number);
    this.#usedAt = now();
    return {
      home: this.#home,
      header: () => `${this.#id}, ${number}, ${this.#lowestOpen()}`,
      expire: () => {
        this.#isExpired = true;
      },
      close: () => void this.#open.delete(number),
    };
  }

  #lowestOpen(): number {
    return this.#open.values().next().value ?? this.#next;
  }
}

/** Each endpoint has its own session, because a client cannot tell which are of one cluster. */
export class Sessions {
  readonly #transport: Transport;
  readonly #sessions: (Session | undefined)[] = [];
  readonly #openings: (Promise<Result> | undefined)[] = [];

  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** Makes or joins one attempt to open a session, if that is needed. The caller repeats it. */
  async take(endpoint: number, attempt: () => Attempt): Promise<Result<Ticket>> {
    for (;;) {
      const ticket = this.#sessions[endpoint]?.take();
      if (ticket) return { value: ticket };
      this.#openings[endpoint] ??= this.#open(attempt());
      const opened = await this.#openings[endpoint];
      if ("code" in opened) return { ...opened, mayBeApplied: false };
    }
  }

  async #open(attempt: Attempt): Promise<Result> {
    const result = await this.#transport.send(OPEN, attempt);
    const { endpoint } = attempt;
    if ("value" in result) this.#sessions[endpoint] = new Session(result.value, endpoint);
    this.#openings[endpoint] = undefined;
    return result;
  }
}
