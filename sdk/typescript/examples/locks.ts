import type { Client } from "ringfort";

/** The check keeps out the late write of a holder that has lost its lock. */
export async function lock(client: Client): Promise<string> {
  await using held = await client.lock("locks/report");
  await client.txn(
    { checks: [held.check], ops: [{ op: "put", key: "report", value: "done" }] },
    { signal: held.signal },
  );
  return `the report is ${(await client.get("report"))?.value.text()}`;
}

/** A leader serves until `signal` of its lock aborts. The next candidate follows when it ends. */
export async function leaderElection(client: Client): Promise<string> {
  const key = "scheduler/leader";
  await using first = await client.elect(key, "host-a:8080");
  const before = await client.leader(key);

  const [next] = await Promise.all([client.elect(key, "host-b:8080"), first.release()]);
  await using _second = next;
  return `${before?.text()}, then ${(await client.leader(key))?.text()}`;
}
