// The messages of streams, and the dead messages of their groups.

import { type Bytes, fromBase64, toPercent } from "../bytes";
import { call, segment } from "./http";

/** The most ids of one request. */
const IDS_MAX = 1000;

export interface Message {
  id: number;
  value_b64: string;
}

export interface DeadMessage {
  id: number;
  deliveries: number;
  /** Absent if the message has expired or was trimmed. */
  value?: Bytes;
}

export interface DeadPage {
  items: DeadMessage[];
  next_cursor: string | null;
}

export function pathOf(name: Bytes, group?: Bytes): string {
  const path = `v1/streams/${segment(toPercent(name))}`;
  return group === undefined ? path : `${path}/groups/${segment(toPercent(group))}`;
}

export async function read(name: Bytes, after: number, limit: number): Promise<Message[]> {
  const query = `after=${after}&limit=${limit}&encoding=base64`;
  return (await call<{ items: Message[] }>(`${pathOf(name)}?${query}`)).items;
}

function deadIds(name: Bytes, group: Bytes, limit: number, cursor?: string): Promise<DeadPage> {
  return call(`${pathOf(name, group)}/dead?limit=${limit}${cursor ? `&cursor=${cursor}` : ""}`);
}

/** One page of dead messages, with their values. */
export async function dead(
  name: Bytes,
  group: Bytes,
  limit: number,
  cursor?: string,
): Promise<DeadPage> {
  const page = await deadIds(name, group, limit, cursor);
  const withValue = async (item: DeadMessage): Promise<DeadMessage> => {
    const [found] = await read(name, item.id - 1, 1);
    return found?.id === item.id ? { ...item, value: fromBase64(found.value_b64) } : item;
  };
  return { ...page, items: await Promise.all(page.items.map(withValue)) };
}

/** A message that is no longer dead gets a 404 in its result. That is no error, because the next listing leaves the message out. */
export async function settle(
  name: Bytes,
  group: Bytes,
  step: "retry" | "discard",
  ids: number[],
): Promise<void> {
  await call(`${pathOf(name, group)}/${step}`, { method: "POST", body: { ids } });
}

/** Retries each dead message once, even if it dies again in the meantime. */
export async function retryAll(name: Bytes, group: Bytes): Promise<void> {
  let cursor: string | undefined;
  do {
    const page = await deadIds(name, group, IDS_MAX, cursor);
    const ids = page.items.map((item) => item.id);
    if (ids.length > 0) await settle(name, group, "retry", ids);
    cursor = page.next_cursor ?? undefined;
  } while (cursor);
}
