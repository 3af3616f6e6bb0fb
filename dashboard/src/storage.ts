// Browsers may forbid storage. The dashboard then only forgets more at a reload.

type Area = "localStorage" | "sessionStorage";

/** Other clusters may be served below other paths of the same origin. */
function scoped(name: string): string {
  return `ringfort ${location.pathname} ${name}`;
}

export function load(area: Area, name: string): string | undefined {
  try {
    return window[area].getItem(scoped(name)) ?? undefined;
  } catch {
    return undefined;
  }
}

export function store(area: Area, name: string, value: string | undefined): void {
  try {
    if (value === undefined) window[area].removeItem(scoped(name));
    else window[area].setItem(scoped(name), value);
  } catch (error) {
    console.info(`${name} is not kept for a reload`, error);
  }
}
