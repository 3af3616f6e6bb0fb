// A `fetch` that records its requests, and answers as a test says.

import { Client, type ClientOptions, type Fetch } from "../src/index.js";

export interface Seen {
  method: string;
  url: URL;
  headers: Record<string, string>;
  body: string;
  ops: Record<string, unknown>[];
  /** Never answers, and fails at the abort like `fetch`. */
  hang(): Promise<Response>;
}

type Answer = (request: Seen, count: number) => Response | Promise<Response>;

/** Sessions are opened by the mock. All other requests go to `answer`, and into `seen`. */
export function mock(answer: Answer, options: ClientOptions = {}, url = "http://a") {
  const seen: Seen[] = [];
  let sessions = 0;
  const fetch: Fetch = async (target, { method, headers, body = "{}", signal }) => {
    if (target.endsWith("/v1/sessions")) return Response.json({ session: `s${++sessions}` });
    const hang = () =>
      new Promise<Response>((_, reject) => {
        signal.addEventListener("abort", () => reject(signal.reason));
      });
    const request = {
      method,
      url: new URL(target),
      headers,
      body,
      ops: JSON.parse(body).ops,
      hang,
    };
    return answer(request, seen.push(request));
  };
  return { client: new Client(url, { ...options, fetch }), seen };
}

export const OK = { status: 200, version: 1, value_b64: "" };

export function results(...list: object[]): Response {
  return Response.json({ results: list });
}

export function succeed({ ops }: Seen): Response {
  return results(...ops.map(() => OK));
}

export function refusal(code: string, status: number, outcome = "not_applied") {
  return { status, code, outcome };
}

export function refuse(code: string, status: number, outcome?: string): Response {
  return Response.json(refusal(code, status, outcome), { status });
}

/** Lets other tasks run until a condition holds. */
export async function until(holds: () => boolean): Promise<void> {
  while (!holds()) await new Promise(setImmediate);
}
