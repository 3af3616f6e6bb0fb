// The figures of the last ten minutes, with one line for each node.

import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import type { Figure, Samples } from "../../api/documents";
import { call } from "../../api/http";
import { Swatch } from "../../components/layout";
import { Loaded } from "../../components/states";
import { clock, compact, latency, size } from "../../format";
import { usePolled } from "../../polling";
import { Plot, type Series } from "./plot";

/** With more nodes, only the lines are shown. */
const LEGEND_MAX = 9;

interface Chart {
  figure: Figure;
  title: string;
  format(value: number): string;
  /** The one figure for all nodes, and its name. */
  combine(...values: number[]): number;
  unit: string;
  isSize?: boolean;
}

function sum(...values: number[]): number {
  return values.reduce((all, value) => all + value, 0);
}

const CHARTS: Chart[] = [
  { figure: "requests", title: "Requests", format: compact, combine: sum, unit: "per second" },
  { figure: "p99_us", title: "Latency, p99", format: latency, combine: Math.max, unit: "at worst" },
  { figure: "errors", title: "Errors", format: compact, combine: sum, unit: "per second" },
  {
    figure: "memory_bytes",
    title: "Memory in use",
    format: size,
    combine: Math.max,
    unit: "at most",
    isSize: true,
  },
  {
    figure: "disk_free_bytes",
    title: "Free disk space",
    format: size,
    combine: Math.min,
    unit: "at least",
    isSize: true,
  },
];

type Timed = Samples & { received: number };

async function read(): Promise<Timed> {
  return { ...(await call<Samples>("v1/cluster/samples")), received: Date.now() };
}

/** Nodes take their samples at different moments. The latest ones share the last point. */
function aligned({ nodes, step_ms, received }: Timed, figure: Figure): Series {
  const lines = Object.values(nodes).map((node) => {
    const missed = Math.max(0, Math.floor(node.age_ms / step_ms - 0.5));
    return [...node[figure], ...Array<null>(missed).fill(null)];
  });
  const length = Math.max(0, ...lines.map((line) => line.length));
  const times = Array.from({ length }, (_, at) => (received - (length - 1 - at) * step_ms) / 1000);
  const padded = lines.map((line) => [...Array<null>(length - line.length).fill(null), ...line]);
  return { times, lines: padded };
}

export function Charts(): JSX.Element {
  const samples = usePolled("samples", read, ({ nodes }) => 1400 + Object.keys(nodes).length * 300);
  return (
    <Loaded from={samples}>
      {(data) => (
        <>
          <div class="charts">
            {CHARTS.map((chart) => (
              <ChartCard key={chart.figure} chart={chart} samples={data} />
            ))}
          </div>
          <p class="dim">Times are in UTC.</p>
        </>
      )}
    </Loaded>
  );
}

function ChartCard({ chart, samples }: { chart: Chart; samples: Timed }): JSX.Element {
  const series = useMemo(() => aligned(samples, chart.figure), [samples, chart]);
  const [pointed, setPointed] = useState<number>();
  const at = pointed ?? series.times.length - 1;
  const values = series.lines.map((line) => line[at] ?? undefined);
  const known = values.filter((value) => value !== undefined);
  const names = Object.keys(samples.nodes);
  const time = pointed === undefined ? "" : `, ${clock((series.times[at] ?? 0) * 1000)} UTC`;
  return (
    <section class="card chart">
      <div class="head">
        <h2>{chart.title}</h2>
        <p>
          <strong>{known.length > 0 ? chart.format(chart.combine(...known)) : "–"}</strong>{" "}
          <small>{known.length > 0 && chart.unit + time}</small>
        </p>
      </div>
      <Plot series={series} format={chart.format} isSize={chart.isSize} onPoint={setPointed} />
      {names.length <= LEGEND_MAX && (
        <ul class="legend">
          {names.map((name, position) => {
            const value = values[position];
            return (
              <li key={name}>
                <Swatch position={position} />
                {name} <span class="dim">{value === undefined ? "–" : chart.format(value)}</span>
              </li>
            );
          })}
        </ul>
      )}
    </section>
  );
}
