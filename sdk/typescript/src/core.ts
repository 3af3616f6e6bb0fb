// What all abilities of a client share: it turns requests and operations into calls and flights.

import { Budget } from "./budget.js";
import type { Bytes, Data } from "./bytes.js";
import {
  Call,
  type CallContext,
  type CallReport,
  type Part,
  type TraceFunction,
  type WriteOptions,
} from "./call.js";
import { Credentials, type TokenFunction } from "./credentials.js";
import { hasCode, invalid, RingfortError, unsent, withKey } from "./errors.js";
import {
  Flight,
  type FlightContext,
  LARGE_BYTES,
  type Plan,
  type Safety,
  type Supervisor,
} from "./flight.js";
import { Queue } from "./gathering.js";
import { globalFetch } from "./global-fetch.js";
import { checkMembers } from "./members.js";
import { nodeFetch } from "./node-fetch.js";
import {
  type Effect,
  keyOf,
  type Operation,
  type Prepared,
  prepare,
  readResults,
  SETTINGS,
} from "./operations.js";
import { Prefix, prefixOf } from "./prefix.js";
import { Sessions } from "./sessions.js";
import { readSettings, TIMEOUT_MAX_MS } from "./settings.js";
import { duration } from "./time.js";
import { type Fetch, type Request, Transport, waitLeftMs } from "./transport.js";

export interface ClientOptions {
  /** The limit of a call with all its attempts, up to 60,000. It replaces the URL's `timeout`. */
  timeoutMs?: number;
  /** Is called before the first request, when its token is a minute old, and after a 401. */
  token?: TokenFunction;
  /** Returns the caller's trace context. It is called when a call begins. */
  trace?: TraceFunction;
  /** Replaces the global `fetch`. It excludes `ca`, `cert` and `key`. */
  fetch?: Fetch;
  /** Is put before each key and each name of a stream, channel or lock, and removed from results. */
  prefix?: Data;
  /** Is told of each call that has ended, for your metrics or logs. */
  onCall?: (report: CallReport) => unknown;
}

/** A request that is a call of its own. */
export interface Command<T> extends Request<T> {
  /** Its name for `onCall`. */
  operation: string;
  /** The key or name that it concerns, or that an error concerns. */
  key?: (error?: RingfortError) => Bytes | undefined;
  /** `key_not_found` is no error, and gives `undefined`. */
  mayBeAbsent?: boolean;
  /** With a supervisor, the call outlasts `close` while work of `stayConnected` is left. */
  supervisor?: Supervisor;
}

export const BATCH_PATH = "/v1/batch?encoding=base64";

/** A batch that is not atomic. */
export const BATCH: Plan<Prepared> = {
  safety: "numbered",
  request: (operations) => ({
    method: "POST",
    path: BATCH_PATH,
    body: `{"ops":[${operations.map((operation) => operation.json)}]}`,
    read: (response) => readResults(operations, response),
  }),
};

export class Core implements CallContext, FlightContext {
  readonly #closer = new AbortController();
  readonly closing: AbortSignal = this.#closer.signal;
  readonly #disconnecter = new AbortController();
  /** Aborts after `closing`, once no work of `stayConnected` is left. */
  readonly disconnecting: AbortSignal = this.#disconnecter.signal;
  #stayers = 0;
  readonly timeoutMs: number;
  /** Whether the URL has a path. */
  readonly hasPath: boolean;
  readonly trace?: TraceFunction;
  readonly onCall?: (report: CallReport) => unknown;
  readonly prefix: Prefix;
  readonly transport: Transport;
  readonly credentials: Credentials;
  readonly sessions: Sessions;
  readonly budget = new Budget();
  readonly #gets = this.#queue();
  readonly #writes = this.#queue();

  constructor(url: string | undefined, options: ClientOptions) {
    checkMembers(options, ["timeoutMs", "token", "trace", "fetch", "prefix", "onCall"]);
    const { timeoutMs, token, trace, fetch } = options;
    const settings = readSettings(url, token !== undefined);
    this.timeoutMs = duration(timeoutMs ?? settings.timeoutMs, "timeoutMs", 1, TIMEOUT_MAX_MS);
    this.hasPath = settings.endpoints.some((endpoint) => endpoint.split("/").length > 3);
    this.trace = trace;
    this.onCall = options.onCall;
    this.prefix = new Prefix(prefixOf(options));
    if (fetch && (settings.ca ?? settings.cert)) {
      throw invalid(
        "the option `fetch` excludes ca, cert and key: configure them in that function",
      );
    }
    const connections = fetch ? { fetch } : nodeFetch(settings, this.disconnecting);
    this.transport = new Transport(settings.endpoints, connections ?? globalFetch());
    this.credentials = new Credentials(
      { ...settings, timeoutMs: this.timeoutMs },
      token,
      this.disconnecting,
    );
    this.sessions = new Sessions(this.transport);
  }

  close(): void {
    this.#closer.abort();
    if (this.#stayers === 0) this.#disconnecter.abort();
  }

  /** Keeps the connections until `work` has ended, even if the client is closed meanwhile. */
  async stayConnected<T>(work: () => Promise<T>): Promise<T> {
    this.#stayers += 1;
    try {
      return await work();
    } finally {
      this.#stayers -= 1;
      if (this.closing.aborted) this.close();
    }
  }

  /** Executes a write that `close` does not cancel. Returns its result or its error. */
  async cleanUp(operation: Operation, timeoutMs: number): Promise<unknown> {
    const call = new Call({ timeoutMs, closing: this.disconnecting }, {});
    const part = call.add(prepare(operation, this.prefix), true);
    await call.run(() => void this.fly(BATCH, [part]));
    return part.result;
  }

  /** Begins a call. Only a write takes an idempotency key. */
  call(options: WriteOptions, writes: boolean, waitMs?: number, context: CallContext = this): Call {
    this.budget.addCall();
    return new Call(context, writes ? options : { ...options, idempotencyKey: undefined }, waitMs);
  }

  fly<S>(plan: Plan<S>, parts: Part<S>[]): Promise<void> {
    return new Flight(this, plan, parts).run();
  }

  /** Executes one operation, in a batch with those of other calls unless `isAlone`. */
  async operate<O extends Operation>(
    operation: O,
    options: WriteOptions,
    isAlone = false,
  ): Promise<Effect<O>> {
    const writes = operation.op !== "get";
    try {
      checkMembers(options, SETTINGS[operation.op].options);
      const prepared = prepare(operation, this.prefix);
      const call = this.call(options, writes);
      const part = call.add(prepared, writes);
      await call.run(() => {
        if (isAlone || !call.mayShare || prepared.json.length >= LARGE_BYTES) {
          void this.fly(BATCH, [part]);
        } else {
          (writes ? this.#writes : this.#gets).add(part);
        }
      });
      if (part.result instanceof RingfortError) withKey(part.result, keyOf(prepared));
      call.report(operation.op, () => keyOf(prepared), part.result);
      return part.unwrap();
    } catch (error) {
      throw writes ? unsent(error) : error;
    }
  }

  /** Executes a request that has one result. Without a `safety`, it is a read. */
  async request<T>(request: Command<T>, options: WriteOptions, safety?: Safety): Promise<T> {
    return (await this.send(request, options, safety)).value;
  }

  /** As `request`. `wasInDoubt`: an attempt before the one that was answered may have been applied. */
  async send<T>(
    request: Command<T>,
    options: WriteOptions,
    safety?: Safety,
  ): Promise<{ value: T; wasInDoubt: boolean }> {
    const { supervisor } = request;
    const { timeoutMs, trace, onCall } = this;
    const context = supervisor && { timeoutMs, trace, onCall, closing: this.disconnecting };
    const call = this.call(options, safety !== undefined, waitLeftMs(request), context);
    const part = call.add(undefined, safety !== undefined);
    const read = async (response: Response, abort: () => void) => [
      { value: await request.read(response, abort) },
    ];
    const plan = {
      safety: safety ?? "idempotent",
      supervisor,
      request: () => ({ ...request, read }),
    };
    await call.run(() => void this.fly(plan, [part]));
    if (request.mayBeAbsent && hasCode(part.result, "key_not_found")) part.result = undefined;
    if (part.result instanceof RingfortError) withKey(part.result, request.key?.(part.result));
    call.report(request.operation, () => request.key?.(), part.result);
    return { value: part.unwrap(), wasInDoubt: part.inDoubt };
  }

  #queue(): Queue {
    return new Queue((parts) => this.fly({ ...BATCH, isGathered: true }, parts));
  }
}
