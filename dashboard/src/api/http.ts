// Requests to the node or router that has served the page, with the user's credentials.

import { sentence } from "../format";

/** A server that runs answers within 5 s. */
const ANSWER_MS = 10_000;
/** Large values may have a slow link. */
const TRANSFER_MS = 60_000;

export interface Problem {
  code?: string;
  cause?: string;
  detail?: string;
  outcome?: "not_applied" | "unknown";
  current_version?: number;
}

export class ApiError extends Error {
  /** 0: there is no answer. */
  readonly status: number;
  readonly problem: Problem;

  constructor(status: number, problem: Problem) {
    const detail = problem.detail ?? `a proxy has answered with the status ${status}`;
    const doubt = " The change may have been made all the same: look before you repeat it.";
    super(sentence(detail) + (problem.outcome === "unknown" ? doubt : ""));
    this.status = status;
    this.problem = problem;
  }
}

export interface Options {
  method?: string;
  /** It is sent as JSON, unless it is a `Blob`. */
  body?: unknown;
  authorization?: string;
  signal?: AbortSignal;
  /** A POST that changes nothing. */
  isRead?: boolean;
}

let authorization: string | undefined;

export function setToken(token: string | undefined): void {
  authorization = token && `Bearer ${token}`;
}

/** What is known of a request that has no answer of Ringfort. */
function doubtOf({ method = "GET", isRead }: Options): Problem {
  return method === "GET" || isRead ? {} : { outcome: "unknown" };
}

/** Returns an answer that is a success. `path` is relative to the API's root. */
export async function send(path: string, options: Options = {}): Promise<Response> {
  const { method = "GET", body } = options;
  const silence = new AbortController();
  const signal = AbortSignal.any([
    silence.signal,
    options.signal ?? AbortSignal.timeout(TRANSFER_MS),
  ]);
  const timer = setTimeout(() => silence.abort(), body === undefined ? ANSWER_MS : TRANSFER_MS);
  // With this header, a 401 does not make the browser ask for a password.
  const headers = new Headers({ "X-Requested-With": "dashboard" });
  const credentials = options.authorization ?? authorization;
  if (credentials) headers.set("Authorization", credentials);
  const [type, content] =
    body instanceof Blob ? [body.type, body] : ["application/json", JSON.stringify(body)];
  if (method === "POST" || body !== undefined) headers.set("Content-Type", type);
  const doubt = doubtOf(options);
  const request: RequestInit = { method, headers, signal, body: content };
  // A base may have a user and a password, which fetch refuses.
  const url = new URL(`../${path}`, location.origin + location.pathname);
  const response = await fetch(url, { ...request, cache: "no-store" })
    .catch(() => {
      throw new ApiError(0, { detail: `${location.host} does not answer`, ...doubt });
    })
    .finally(() => clearTimeout(timer));
  if (response.ok) return response;
  const ofProxy = response.status >= 500 ? doubt : {};
  const problem: Problem = await response.json().catch(() => ofProxy);
  throw new ApiError(
    response.status,
    options.isRead ? { ...problem, outcome: undefined } : problem,
  );
}

export async function call<T>(path: string, options: Options = {}): Promise<T> {
  const detail =
    "the answer is cut off, or comes from a proxy. If that has a login, reload the page";
  return (await send(path, options)).json().catch(() => {
    throw new ApiError(0, { detail, ...doubtOf(options) });
  });
}

/** Behind a load balancer, an older node may answer during a rolling upgrade. `command` shows what that answer lacks. */
export function olderNode(command: string): Error {
  return new Error(
    `A node of an older version has answered, which cannot fill this page. Until all nodes are upgraded, use \`${command}\`.`,
  );
}

/** A name as one segment of a path. */
export function segment(encoded: string): string {
  if (/^\.\.?$/.test(encoded)) {
    throw new Error(`Browsers cannot send the name “${encoded}”. Use the command line for it.`);
  }
  return encoded;
}
