// What the client tells a program outside of results and errors.

const given = new Set<string>();

export function warn(message: string, ...causes: unknown[]): void {
  console.warn("ringfort: %s", message, ...causes);
}

/** The message must be a constant. */
export function warnOnce(message: string): void {
  if (!given.has(message)) warn(message);
  given.add(message);
}

/** Calls a function of the program that only observes. Its failure is logged, and affects nothing. */
export function notify(name: string, observer: () => unknown): void {
  (async () => observer())().catch((error) => warn(`the function ${name} has failed:`, error));
}
