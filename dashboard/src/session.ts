// Who the user is. A token stays in the tab's storage. A password stays only in memory, to renew the token.

import { signal } from "@preact/signals";
import { readiness } from "./api/cluster";
import type { Identity, Readiness } from "./api/documents";
import { ApiError, call, setToken } from "./api/http";
import { fromText } from "./bytes";
import { repeat } from "./polling";
import { load, store } from "./storage";

const PAUSE_MS = 4000;
/** After so many in a row, the rights of a user are too old for a page to stay. */
const FAILURES_MAX = 3;

export type Session =
  | { state: "loading" }
  | { state: "signed out"; reason?: string }
  | { state: "signed in"; identity: Identity }
  /** No credentials are accepted at present. */
  | { state: "outage"; error: Error; readiness?: Readiness };

export const session = signal<Session>({ state: "loading" });

let token = load("sessionStorage", "token");
let renewal: { basic: string; due: number } | undefined;
/** Counts sign-ins and sign-outs, so that an answer for earlier credentials is dropped. */
let generation = 0;
let failures = 0;

function keep(text: string | undefined): void {
  token = text;
  setToken(text);
  store("sessionStorage", "token", text);
}

async function issue(basic: string): Promise<void> {
  const asked = generation;
  const options = { method: "POST", authorization: basic, isRead: true };
  const issued = await call<{ token: string; expires_in: number }>("v1/auth/token", options);
  if (asked !== generation) return;
  keep(issued.token);
  renewal = { basic, due: Date.now() + issued.expires_in * 500 };
}

async function outage(error: Error): Promise<Session | undefined> {
  const checked = await readiness().catch(() => undefined);
  // After a short failure, the open page stays, and shows its own error.
  const now = session.value;
  const isOpen =
    now.state === "signed in" && (now.identity.kind === "none" || failures < FAILURES_MAX);
  return isOpen && checked?.ready !== false
    ? undefined
    : { state: "outage", error, readiness: checked };
}

async function refresh(): Promise<void> {
  const asked = generation;
  let next: Session | undefined;
  try {
    if (renewal && Date.now() > renewal.due) await issue(renewal.basic);
    next = {
      state: "signed in",
      identity: await call<Identity>("v1/auth/whoami"),
    };
    failures = 0;
  } catch (error) {
    failures++;
    const { code } = error instanceof ApiError ? error.problem : {};
    // A conflict means that authentication was turned off.
    if (asked === generation && code === "conflict" && token) return signOut();
    if (code !== "unauthenticated") next = await outage(error as Error);
    else if (asked === generation) {
      next = { state: "signed out", reason: token && "Your sign-in has ended." };
      renewal = undefined;
      keep(undefined);
    }
  }
  const isNews = JSON.stringify(next) !== JSON.stringify(session.value);
  if (next && isNews && asked === generation) session.value = next;
}

export function followSession(): void {
  setToken(token);
  repeat(async () => {
    // Each refusal would be a line in the audit log.
    if (session.value.state !== "signed out") await refresh();
    return PAUSE_MS;
  }, true);
}

export async function signInWithPassword(user: string, password: string): Promise<void> {
  generation++;
  await issue(`Basic ${btoa(fromText(`${user}:${password}`))}`);
  await refresh();
}

export async function signInWithToken(text: string): Promise<void> {
  const bare = text.trim().replace(/^Bearer\s+/i, "");
  if (!/^[!-~]+$/.test(bare)) throw new Error("A token is one word of ASCII.");
  const found = await call<Identity>("v1/auth/whoami", { authorization: `Bearer ${bare}` });
  generation++;
  keep(bare);
  session.value = { state: "signed in", identity: found };
}

export function identity(): Identity | undefined {
  return session.value.state === "signed in" ? session.value.identity : undefined;
}

export function hasToken(): boolean {
  return token !== undefined;
}

export async function signOut(): Promise<void> {
  generation++;
  renewal = undefined;
  keep(undefined);
  session.value = { state: "loading" };
  await refresh();
}
