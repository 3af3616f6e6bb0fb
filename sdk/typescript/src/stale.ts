import { Bytes, changesInPath, type Data, percentEncode } from "./bytes.js";
import type { CallOptions } from "./call.js";
import type { Core } from "./core.js";
import { absent } from "./errors.js";
import * as json from "./json.js";
import { checkMembers } from "./members.js";
import { type Item, keyBytes, SETTINGS } from "./operations.js";

/** A get that any replica may answer. A batch has no such operation. */
export async function getStale(
  core: Core,
  name: Data,
  options: CallOptions,
): Promise<Item | undefined> {
  checkMembers(options, SETTINGS.get.options);
  const key = new Bytes(keyBytes(name));
  const segment = percentEncode(key);
  if (changesInPath(segment, core.hasPath)) return core.operate({ op: "get", key }, options);
  const read = async (response: Response): Promise<Item> => {
    const value = new Bytes(await response.arrayBuffer());
    // A proxy that compresses makes the tag weak.
    const version = /^(?:W\/)?"(\d+)"$/.exec(response.headers.get("etag") ?? "")?.[1];
    const ttl = response.headers.get("ringfort-ttl-ms");
    const ttlMs = ttl === null ? undefined : json.number(Number(ttl));
    return { key, value, version: json.number(Number(version)), ttlMs };
  };
  const path = `/v1/kv/${segment}?consistency=stale`;
  return core.request({ method: "GET", path, read }, options).catch(absent);
}
