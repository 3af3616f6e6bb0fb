import type { JSX } from "preact";

const PATHS = {
  overview: "M3 12h4l3-7 4 14 3-7h4",
  nodes: "M4 4h16v6H4zM4 14h16v6H4zM8 7h.01M8 17h.01",
  shards: "M12 3a9 9 0 1 0 9 9h-9zM16 3.9V8h4.1A9 9 0 0 0 16 3.9z",
  keys: "M8 19a4 4 0 1 1 0-8 4 4 0 0 1 0 8zM11 12l8-8M16 7l3 3",
  streams: "M3 7h12M3 12h18M3 17h12M18 9l3 3-3 3",
  redis: "M3 8l9-4 9 4-9 4zM3 12l9 4 9-4M3 16l9 4 9-4",
  quotas: "M3 8h18v8H3zM7 8v8M11 8v8",
  requests: "M12 21a8 8 0 1 1 0-16 8 8 0 0 1 0 16zM12 9v4l2 2M10 2h4",
  backups: "M3 4h18v5H3zM5 9v11h14V9M10 13h4",
  access: "M12 11a4 4 0 1 1 0-8 4 4 0 0 1 0 8zM4 21a8 7 0 0 1 16 0",
  theme: "M20 14A8.5 8.5 0 1 1 10 4a7 7 0 0 0 10 10z",
  closed: "M9 6l6 6-6 6",
  open: "M6 9l6 6 6-6",
  good: "M5 12l5 5 9-10",
  bad: "M12 6v8M12 18h.01",
};

export type IconName = keyof typeof PATHS;

export function Icon({ name }: { name: IconName }): JSX.Element {
  return (
    <svg class="icon" viewBox="0 0 24 24" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  );
}

export function Brand(): JSX.Element {
  return (
    <div class="brand">
      <svg viewBox="0 0 24 24" aria-hidden="true">
        <circle cx="12" cy="12" r="9.5" stroke-dasharray="16.9 3" />
        <circle cx="12" cy="12" r="2" />
      </svg>
      Ringfort
    </div>
  );
}
