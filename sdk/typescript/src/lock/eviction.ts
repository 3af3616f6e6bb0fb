// Locks are refused where a node evicts: their deadlines are the earliest, so they would go first.

import type { CallOptions } from "../call.js";
import type { Core } from "../core.js";
import { RingfortError } from "../errors.js";
import * as json from "../json.js";

/** A node has not said whether it evicts. That passes if it has just started. */
export class EvictionUnknown extends RingfortError {}

/** Throws `lock_refused` unless it is known that no node evicts. */
export async function checkEviction(core: Core, options: CallOptions): Promise<void> {
  const read = async (response: Response) => json.objects((await json.body(response)).nodes);
  const path = "/v1/cluster/nodes";
  const nodes = await core.request({ operation: "nodes", method: "GET", path, read }, options);
  const evicting = nodes.find((node) => node.evicts === true);
  if (evicting) {
    throw new RingfortError(
      "lock_refused",
      `node ${evicting.id} evicts keys when it is full, and locks would go first: set ` +
        'storage.when_full to "refuse" on all nodes, or keep locks in another cluster',
    );
  }
  // A node that is down evicts nothing, and must not block all locks.
  const isReported = nodes.some((node) => node.evicts === false);
  const silent = nodes.find((it) => it.evicts !== false && (it.state === "active" || !isReported));
  if (silent) {
    throw new EvictionUnknown(
      "lock_refused",
      `it is not known whether node ${silent.id} evicts keys, which would remove locks: ` +
        "try again, because the node may have just started",
    );
  }
}
