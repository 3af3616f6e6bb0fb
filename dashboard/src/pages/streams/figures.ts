// The counts and rates of a consumer group. The server keeps no history of a queue, so rates come from the counts that the tab has read.

import type { GroupInfo, StreamInfo } from "../../api/documents";
import type { State } from "../../api/queues";

const SHOWN_MS = 600_000;
/** Over a shorter time, a single message would look like a high rate. */
const STEP_MS_MIN = 1000;

export const RATES = ["added", "finished", "died"] as const;

export type Rate = (typeof RATES)[number];

export interface Sample {
  unixMs: number;
  info: StreamInfo;
}

/** Each message counts in one state, whereas the server's `backlog` includes the delayed messages. */
export function countOf(group: GroupInfo, state: State): number {
  return state === "backlog" ? group.backlog - group.delayed : group[state];
}

/** Adds a sample, and forgets the samples that are too old, in the future, or of a deleted stream. */
export function withSample(samples: Sample[], fresh: Sample): Sample[] {
  const kept = samples.filter(({ unixMs, info }) => {
    const age = fresh.unixMs - unixMs;
    return age >= STEP_MS_MIN && age <= SHOWN_MS && info.generation === fresh.info.generation;
  });
  return [...kept, fresh];
}

function groupOf({ info }: Sample, name: string): GroupInfo | undefined {
  return info.groups.find((group) => group.name === name);
}

export function counts(samples: Sample[], name: string, state: State): (number | null)[] {
  return samples.map((sample) => {
    const group = groupOf(sample, name);
    return group ? countOf(group, state) : null;
  });
}

/** Only the difference between two totals has a meaning. */
function total(sample: Sample, name: string, rate: Rate): number | undefined {
  const group = groupOf(sample, name);
  if (!group) return undefined;
  const { backlog, pending, waiting, dead, missed } = group;
  const added = sample.info.last_id;
  return { added, finished: added - backlog - pending - waiting - dead - missed, died: dead }[rate];
}

/** For each sample, the messages per second since the previous sample. */
export function rates(samples: Sample[], name: string, rate: Rate): (number | null)[] {
  return samples.map((sample, at) => {
    const previous = samples[at - 1];
    if (!previous) return null;
    const [before, now] = [total(previous, name, rate), total(sample, name, rate)];
    if (before === undefined || now === undefined) return null;
    return (Math.max(0, now - before) * 1000) / (sample.unixMs - previous.unixMs);
  });
}
