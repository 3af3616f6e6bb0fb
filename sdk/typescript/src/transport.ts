// One attempt at one endpoint.

import { Malformed, readText } from "./body.js";
import { fromException, fromRefusal, type Result } from "./failure.js";
import { isBrowser } from "./runtime.js";
import { onAbort } from "./signals.js";
import { now } from "./time.js";

/** The part of `fetch` that the client uses. It must follow no redirect, and repeat no request. */
export type Fetch = (
  url: string,
  init: {
    method: string;
    headers: Record<string, string>;
    body?: string;
    signal: AbortSignal;
    redirect: "manual";
    cache?: "no-store";
  },
) => Promise<Response>;

export interface Connections {
  fetch: Fetch;
  /** Lets later requests open new connections. */
  dropIdle?(): void;
}

export interface Request<T> {
  method: "GET" | "POST" | "PUT" | "PATCH" | "DELETE";
  path: string;
  body?: string;
  /** Until when the server may wait for messages. The path must have a query then. */
  waitsUntil?: number;
  /** Reads an answer with status 200. `abort` ends its connection, also after the return. */
  read(response: Response, abort: () => void): Promise<T>;
}

export interface Attempt {
  /** Its position. */
  endpoint: number;
  headers: Record<string, string>;
  /** The limit for the head of the answer, besides the request's wait. */
  timeoutMs: number;
  /** The limit for the whole answer. */
  deadline: number;
  signal: AbortSignal;
}

/** Rounding up could turn the longest wait into one that is refused. */
export function waitLeftMs({ waitsUntil }: Pick<Request<unknown>, "waitsUntil">): number {
  return waitsUntil === undefined ? 0 : Math.max(0, Math.round(waitsUntil - now()));
}

export class Transport {
  readonly endpoints: readonly string[];
  readonly #connections: Connections;
  #droppedAt = Number.NEGATIVE_INFINITY;
  #current: number;

  constructor(endpoints: string[], connections: Connections) {
    this.endpoints = endpoints;
    this.#connections = connections;
    this.#current = Math.floor(Math.random() * endpoints.length);
  }

  /** The position of the endpoint at which the client stays. */
  get current(): number {
    return this.#current;
  }

  /** Moves on from the endpoint of a failure. Concurrent failures move only once. */
  leave(endpoint: number | undefined, next = this.#current + 1): void {
    if (endpoint === this.#current) this.#current = next % this.endpoints.length;
  }

  /** Never throws. The result names the endpoint that was used. */
  async send<T>(request: Request<T>, attempt: Attempt): Promise<Result<T> & { endpoint: number }> {
    const { endpoint } = attempt;
    const result = await this.#exchange(this.endpoints[endpoint] as string, request, attempt);
    return { ...result, endpoint, authorization: attempt.headers.authorization };
  }

  async #exchange<T>(base: string, request: Request<T>, attempt: Attempt): Promise<Result<T>> {
    const { method, path, body } = request;
    const { timeoutMs } = attempt;
    const waitMs = waitLeftMs(request);
    const serverMs = Math.max(1, Math.floor(timeoutMs - Math.min(timeoutMs / 10, 100)));
    const headers = { ...attempt.headers };
    headers["ringfort-timeout-ms"] = String(serverMs);
    if (method !== "GET" && method !== "DELETE") headers["content-type"] = "application/json";

    const controller = new AbortController();
    const { signal } = controller;
    const abort = () => controller.abort();
    const detach = onAbort(attempt.signal, abort);
    let timer = setTimeout(abort, Math.ceil(timeoutMs + waitMs));
    const startedAt = now();
    let response: Response | undefined;
    try {
      const url = base + path + (waitMs > 0 ? `&wait=${waitMs}ms` : "");
      const init = {
        method,
        headers,
        body,
        signal,
        redirect: "manual",
        // Next.js also caches a POST. A browser does not, and this mode would cost it a preflight.
        cache: method === "GET" || !isBrowser() ? "no-store" : undefined,
      } as const;
      // A browser's `fetch` refuses to be called as a method of another object.
      const { fetch } = this.#connections;
      response = await fetch(url, init);
      clearTimeout(timer);
      timer = setTimeout(abort, Math.max(1, Math.ceil(attempt.deadline - now())));
      if (response.status !== 200) {
        return fromRefusal(response, (await readText(response)) ?? "", base);
      }
      return { value: await request.read(response, abort) };
    } catch (error) {
      if (signal.aborted) {
        // The deadline of the call may end a silent attempt before the attempt's own timer does.
        if (now() - startedAt >= waitMs + timeoutMs / 2) this.#noteSilence(startedAt);
        return { code: "timeout", message: `${base} has not answered in time`, mayBeApplied: true };
      }
      abort();
      if (!(error instanceof Malformed)) return fromException(error, base, response !== undefined);
      const message = `the answer of ${base} is not one of Ringfort: ${error.message}`;
      return { code: "invalid_response", message, mayBeApplied: true };
    } finally {
      clearTimeout(timer);
      detach();
    }
  }

  /** A firewall that has forgotten one connection has probably forgotten the idle ones too. */
  #noteSilence(since: number): void {
    if (since < this.#droppedAt) return;
    this.#droppedAt = now();
    this.#connections.dropIdle?.();
  }
}
