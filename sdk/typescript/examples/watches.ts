import type { Bytes, Client, WatchEvent } from "ringfort";

/** Reads of a local copy send no request, and go on while the cluster is away. */
export async function featureFlags(client: Client): Promise<string> {
  using flags = await client.localCopy("flags/");
  const dark = () => flags.get("flags/dark")?.text() ?? "off";
  const before = dark();
  await client.put("flags/dark", "on");
  while (dark() === before) await flags.changed();
  return `dark is ${before}, then ${dark()}`;
}

/** A watch removes changed keys from a cache. Give a real cache a limit of its size too. */
export async function cache(client: Client): Promise<string> {
  // An entry is made before its get is sent. So a change also removes a get that is under way,
  // and a slow get cannot bring an old value back.
  const entries = new Map<string, Promise<Bytes | undefined>>();
  let confirmedAt = Date.now();
  const apply = (event: WatchEvent) => {
    if (event.type === "progress") confirmedAt = Date.now() - event.behindMs;
    else if (event.type === "reset") entries.clear();
    // The events `put`, `delete` and `expire` have a key.
    else if ("key" in event) entries.delete(event.key.text());
  };
  const lookUp = async (key: string) => {
    const cached = Date.now() - confirmedAt < 10_000 ? entries.get(key) : undefined;
    const value = cached ?? client.get(key).then((item) => item?.value);
    entries.set(key, value);
    value.catch(() => entries.delete(key));
    return `${cached ? "hit" : "miss"} ${(await value)?.text()}`;
  };

  await client.put("prices/pear", "1");
  using changes = await client.watch({ prefix: "prices/" }, { keysOnly: true });
  const seen = [await lookUp("prices/pear"), await lookUp("prices/pear")];
  await client.put("prices/pear", "2");
  // A service runs this loop in the background, and never leaves it.
  for await (const event of changes) {
    apply(event);
    if (!entries.has("prices/pear")) break;
  }
  return [...seen, await lookUp("prices/pear")].join(", ");
}
