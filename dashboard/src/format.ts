// Numbers, sizes and times for people.

const UNITS_MS = { d: 86_400_000, h: 3_600_000, m: 60_000, s: 1000, ms: 1 };
const SIZES = ["B", "KiB", "MiB", "GiB", "TiB"];

const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const rounded = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const short = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });

export function number(value: number): string {
  return whole.format(value);
}

export function compact(value: number): string {
  return short.format(value);
}

export function count(value: number, noun: string): string {
  return `${number(value)} ${noun}${value === 1 ? "" : "s"}`;
}

/** A size as the command line and the nodes' messages spell it: cut off after one decimal. */
export function size(bytes: number): string {
  const power = SIZES.findLastIndex((_, at) => bytes >= 1024 ** at);
  if (power < 1) return `${Math.floor(bytes)} B`;
  return `${(Math.floor((bytes * 10) / 1024 ** power) / 10).toFixed(1)} ${SIZES[power]}`;
}

export function latency(micros: number): string {
  if (micros < 1000) return `${rounded.format(micros)} µs`;
  return micros < 1e6 ? `${rounded.format(micros / 1e3)} ms` : `${rounded.format(micros / 1e6)} s`;
}

function parts(ms: number): string[] {
  let rest = ms;
  return Object.entries(UNITS_MS).flatMap(([unit, length]) => {
    const amount = Math.floor(rest / length);
    rest %= length;
    return amount > 0 ? [`${amount}${unit}`] : [];
  });
}

/** A duration in its two largest units. */
export function span(ms: number): string {
  const seconds = ms < 1000 ? ms : Math.round(ms / 1000) * 1000;
  return parts(seconds).slice(0, 2).join(" ") || "0s";
}

/** A duration as `parseDuration` reads it. */
export function exactSpan(ms: number): string {
  return parts(ms).join("");
}

export function parseDuration(text: string, field: string): number {
  let ms = 0;
  const rest = text.toLowerCase().replace(/(\d+(?:\.\d+)?)\s*(ms|[dhms])/g, (_, amount, unit) => {
    ms += Number(amount) * UNITS_MS[unit as keyof typeof UNITS_MS];
    return "";
  });
  if (rest.trim() !== "" || ms < 1) throw new Error(`${field} looks like 30s, 10m or 1h30m.`);
  // A larger number would not be sent as an integer.
  return Math.min(Math.round(ms), Number.MAX_SAFE_INTEGER);
}

export function parseCount(text: string, field: string): number {
  if (!/^\d{1,9}$/.test(text.trim())) throw new Error(`${field} is a whole number, such as 7.`);
  return Number(text);
}

export function ago(unixMs: number, nowMs: number = Date.now()): string {
  return unixMs ? `${span(Math.max(1000, nowMs - unixMs))} ago` : "at an unknown time";
}

/** The time of day in UTC. The dashboard shows every time in UTC, as the nodes' messages do. */
export function clock(unixMs: number): string {
  return new Date(unixMs).toISOString().slice(11, 19);
}

export function dateTime(unixMs: number): string {
  return `${new Date(unixMs).toISOString().slice(0, 10)} ${clock(unixMs)} UTC`;
}

/** A node's state and its duration, followed by the reason, which may end with a remedy. */
export function stateNote(state: string, reason: string, forMs?: number): string {
  return forMs === undefined ? reason : `${state} for ${span(Math.max(1000, forMs))}: ${reason}`;
}

/** A text of a server as a sentence. It may begin with a name, whose letter case must stay. */
export function sentence(text: string, names = ["a"]): string {
  const first = text.split(/[ :,]/, 1)[0] ?? "";
  const isWord = /^[a-z]+$/.test(first) && !names.includes(first);
  const start = isWord ? text.charAt(0).toUpperCase() + text.slice(1) : text;
  return /[.!?]$/.test(start) ? start : `${start}.`;
}
