// The messages of streams.

import { type Bytes, toPercent } from "../bytes";
import { ApiError, call, segment } from "./http";

export interface Message {
  id: number;
  value_b64: string;
}

export function pathOf(name: Bytes, group?: Bytes): string {
  const path = `v1/streams/${segment(toPercent(name))}`;
  return group === undefined ? path : `${path}/groups/${segment(toPercent(group))}`;
}

/** A stream that no longer has this generation has none of the messages. */
export async function read(
  name: Bytes,
  after: number,
  limit: number,
  generation: number,
): Promise<Message[]> {
  const query = `after=${after}&limit=${limit}&generation=${generation}&encoding=base64`;
  try {
    return (await call<{ items: Message[] }>(`${pathOf(name)}?${query}`)).items;
  } catch (error) {
    if (error instanceof ApiError && error.problem.code === "history_gone") return [];
    throw error;
  }
}
