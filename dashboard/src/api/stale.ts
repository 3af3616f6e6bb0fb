/** For what the API replaces without a condition: refuses if it differs from what the user saw. */
export function refuseStale(seen: unknown, present: unknown): void {
  if (JSON.stringify(seen ?? null) === JSON.stringify(present ?? null)) return;
  if (!seen) throw new Error("It exists already, so nothing was written.");
  throw new Error("It has been changed since you opened it, so nothing was written.");
}
