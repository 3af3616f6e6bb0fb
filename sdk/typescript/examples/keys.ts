import { type Client, RingfortError } from "ringfort";

type Session = { user: string; theme?: string };

function isRefusal(error: unknown, code: string): boolean {
  return error instanceof RingfortError && error.code === code;
}

/** A session ends 30 minutes after its latest visit. */
export async function session(client: Client): Promise<string> {
  const [key, ttlMs] = ["session/7f3a", 30 * 60_000];
  const visit = async () => {
    try {
      await client.expire(key, ttlMs);
    } catch (error) {
      if (isRefusal(error, "key_not_found")) return undefined;
      throw error;
    }
    return client.get(key);
  };

  await client.putJson(key, { user: "ada" }, { ttlMs });
  const item = await visit();
  if (!item) return "the session has ended";
  // `ifUnchanged` keeps an update from undoing another one, or from bringing an ended session back.
  const changed = { ...item.value.json<Session>(), theme: "dark" };
  await client.putJson(key, changed, { keepTtl: true, ifUnchanged: item });
  const data = (await visit())?.value.json<Session>();
  await client.delete(key);
  return `${data?.user} has the theme ${data?.theme}, then it ${(await visit()) ? "lasts" : "has ended"}`;
}

/** With an idempotency key, even a repetition by the program counts once. */
export async function counter(client: Client): Promise<string> {
  await client.increment("visits", { idempotencyKey: "visit-7f3a" });
  const visits = await client.increment("visits", { idempotencyKey: "visit-7f3a" });
  return `${visits} after a repeated increment`;
}

/** Allows two calls a minute. The first call opens the window. */
export async function rateLimiter(client: Client): Promise<string> {
  const admit = async (user: string) => {
    try {
      await client.increment(`limit/${user}`, { max: 2, ttlMs: 60_000 });
      return "allowed";
    } catch (error) {
      if (isRefusal(error, "precondition_failed")) return "refused";
      throw error;
    }
  };
  return [await admit("ada"), await admit("ada"), await admit("ada")].join(", ");
}

/** An instance keeps its key alive. One that dies disappears within 30 s. */
export async function serviceRegistry(client: Client): Promise<string> {
  await using _entry = await client.keepAlive("services/api/1", "10.0.0.7:8080", 30_000);
  const addresses = [];
  for await (const { value } of client.scan({ prefix: "services/api/" })) {
    addresses.push(value.text());
  }
  return addresses.join(", ");
}

/** The function runs again if another client has changed a balance meanwhile. */
export async function transfer(client: Client): Promise<string> {
  await Promise.all([client.put("account/1", "100"), client.put("account/2", "0")]);
  await client.transact(async (txn) => {
    const balance = async (key: string) => BigInt((await txn.get(key))?.text() ?? 0);
    const [from, to] = await Promise.all([balance("account/1"), balance("account/2")]);
    if (from < 30n) throw new Error("the balance is too low");
    txn.put("account/1", String(from - 30n));
    txn.put("account/2", String(to + 30n));
  });
  const [from, to] = await client.txn({
    ops: [
      { op: "get", key: "account/1" },
      { op: "get", key: "account/2" },
    ],
  });
  return `${from?.value.text()} and ${to?.value.text()}`;
}
