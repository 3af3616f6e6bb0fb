// What the user may do. The server decides; this only hides what it would refuse.

import type { Grant } from "./api/documents";
import { type Bytes, EMPTY, member } from "./bytes";
import { identity } from "./session";

export const KEY_VERBS = ["read", "write"];
export const CLUSTER_VERBS = ["cluster", "metrics", "backup", "auth"];

export function prefixOf(grant: Grant): Bytes | undefined {
  return member(grant.prefix, grant.prefix_b64);
}

/** The prefixes on which the user has a verb. */
export function prefixes(verb: string): Bytes[] {
  const grants = identity()?.grants ?? [];
  const having = grants.filter((grant) => grant.allow.includes(verb));
  return having.map((grant) => prefixOf(grant) ?? EMPTY);
}

/** Whether the user has a verb: on this key, or without one on any. */
export function may(verb: string, key?: Bytes): boolean {
  return prefixes(verb).some((prefix) => key?.startsWith(prefix) ?? true);
}

/** Whether the user has a verb on any key with this prefix. */
export function mayWithin(verb: string, prefix: string): boolean {
  return prefixes(verb).some((granted) => granted.startsWith(prefix) || prefix.startsWith(granted));
}
