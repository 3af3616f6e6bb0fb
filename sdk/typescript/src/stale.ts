import { readBytes } from "./body.js";
import { Bytes, changesInPath, type Data, percentEncode, toBytes } from "./bytes.js";
import type { CallOptions } from "./call.js";
import type { Core } from "./core.js";
import { invalid } from "./errors.js";
import * as json from "./json.js";
import { checkMembers } from "./members.js";
import { type Item, SETTINGS } from "./operations.js";
import { duration } from "./time.js";

export interface GetOptions extends CallOptions {
  /** Lets any replica answer from its own state. */
  stale?: boolean;
  /** Limits the age of that state. If no replica qualifies, the call is `unavailable`. */
  maxStalenessMs?: number;
}

/** The parameters of a read. They are empty unless it is stale. */
export function consistency({ stale, maxStalenessMs }: GetOptions): string {
  if (maxStalenessMs === undefined) return stale ? "consistency=stale" : "";
  if (!stale) throw invalid("maxStalenessMs needs stale");
  return `consistency=stale&max_staleness=${duration(maxStalenessMs, "maxStalenessMs")}ms`;
}

/** A get that any replica may answer. A batch has no such operation. */
export async function getStale(
  core: Core,
  name: Data,
  options: GetOptions,
): Promise<Item | undefined> {
  checkMembers(options, SETTINGS.get.options);
  const query = consistency(options);
  const key = new Bytes(toBytes(name, "key"));
  const segment = percentEncode(core.prefix.name(key));
  if (changesInPath(segment, core.hasPath)) return core.operate({ op: "get", key }, options);
  const read = async (response: Response): Promise<Item> => {
    const value = new Bytes(await readBytes(response));
    // A proxy that compresses makes the tag weak.
    const version = /^(?:W\/)?"(\d+)"$/.exec(response.headers.get("etag") ?? "")?.[1];
    const ttl = response.headers.get("ringfort-ttl-ms");
    const ttlMs = ttl === null ? undefined : json.number(Number(ttl));
    return { key, value, version: json.number(Number(version)), ttlMs };
  };
  const path = `/v1/kv/${segment}?${query}`;
  const about = { operation: "get", key: () => key, mayBeAbsent: true };
  return core.request({ ...about, method: "GET", path, read }, options);
}
