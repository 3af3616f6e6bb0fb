// The page and its parameters are in the fragment of the URL, so the dashboard works below any path.

import { signal } from "@preact/signals";
import { type Bytes, fromPercent, toPercent } from "./bytes";

export interface Route {
  page: string;
  parameters: Record<string, Bytes | undefined>;
}

function current(): Route {
  const [page = "", query = ""] = location.hash.replace(/^#\/?/, "").split("?");
  const pairs = query.split("&").map((pair) => pair.split("="));
  const parameters = pairs.map(([name, value]) => [name, fromPercent(value ?? "")]);
  return { page, parameters: Object.fromEntries(parameters) };
}

export const route = signal(current());

addEventListener("hashchange", () => {
  route.value = current();
});

export function link(page: string, parameters: Route["parameters"] = {}): string {
  const pairs = Object.entries(parameters).flatMap(([name, value]) =>
    value === undefined ? [] : [`${name}=${toPercent(value)}`],
  );
  return `#/${page}${pairs.length > 0 ? "?" : ""}${pairs.join("&")}`;
}

/** Changes parameters of the present page. */
export function navigate(changes: Route["parameters"]): void {
  const { page, parameters } = current();
  location.hash = link(page, { ...parameters, "": undefined, ...changes });
}
