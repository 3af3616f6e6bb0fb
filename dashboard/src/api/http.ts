// Requests to the node or router that has served the page, with the user's credentials.

import { sentence } from "../format";

/** The server answers within 5 s by itself. The rest is for large values on slow links. */
const TIMEOUT_MS = 60_000;

export interface Problem {
  code?: string;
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

/** Returns an answer that is a success. `path` is relative to the API's root. */
export async function send(path: string, options: Options = {}): Promise<Response> {
  const { method = "GET", body, signal = AbortSignal.timeout(TIMEOUT_MS) } = options;
  // With this header, a 401 does not make the browser ask for a password.
  const headers = new Headers({ "X-Requested-With": "dashboard" });
  const credentials = options.authorization ?? authorization;
  if (credentials) headers.set("Authorization", credentials);
  if (method === "POST" || body !== undefined) headers.set("Content-Type", "application/json");
  const doubt: Problem = method === "GET" || options.isRead ? {} : { outcome: "unknown" };
  const request: RequestInit = { method, headers, signal, body: JSON.stringify(body) };
  // A base may have a user and a password, which fetch refuses.
  const url = new URL(`../${path}`, location.origin + location.pathname);
  const response = await fetch(url, { ...request, cache: "no-store" }).catch(() => {
    throw new ApiError(0, { detail: `${location.host} does not answer`, ...doubt });
  });
  if (response.ok) return response;
  const ofProxy = response.status >= 500 ? doubt : {};
  throw new ApiError(response.status, await response.json().catch(() => ofProxy));
}

export async function call<T>(path: string, options: Options = {}): Promise<T> {
  return (await send(path, options)).json();
}

/** A name as one segment of a path. */
export function segment(encoded: string): string {
  if (/^\.\.?$/.test(encoded)) {
    throw new Error(`Browsers cannot send the name “${encoded}”. Use the command line for it.`);
  }
  return encoded;
}
