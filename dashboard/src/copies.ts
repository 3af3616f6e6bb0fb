// A node holds at most one copy of a shard. A cluster with fewer nodes than its replication factor therefore has fewer copies than
// configured, which is no fault. The doctor follows the same rule, in `crates/status/src/health/copies.rs`.

import type { Node, Overview } from "./api/documents";

/** Whether the copies on a node in this state count as missing. An unreachable node still runs, but cannot connect. */
export function isLost(state: string): boolean {
  return state === "down" || state === "unreachable";
}

/** The copies of each key while all nodes work. */
export function expectedCopies(cluster: {
  replication_factor: number;
  nodes: Pick<Node, "state" | "replicas">[];
}): number {
  const { replication_factor: factor, nodes } = cluster;
  const members = nodes.filter(({ state }) => state !== "left" && state !== "draining").length;
  if (members >= factor) return factor;
  // The second node gets no data until there is a third node.
  const isWaiting = members === 2 && nodes.filter(({ replicas }) => replicas > 0).length === 1;
  return isWaiting ? 1 : Math.max(members, 1);
}

/** Whether some shard may lack a copy for which the cluster has a node. */
export function lacksCopies({ cluster, totals }: Overview): boolean {
  return totals.working_copies_min < expectedCopies(cluster);
}
