// The ring of tokens. Each shard has its leader's colour, and a bar for its load.

import type { JSX } from "preact";
import type { Shard } from "../../api/documents";
import { nodeColor } from "../../components/layout";
import { number } from "../../format";

const INNER = 58;
const OUTER = 72;
const BAR = 24;

interface Props {
  shards: Shard[];
  /** The ids of the nodes, sorted. */
  nodes: string[];
  load(shard: Shard): number;
  selected?: Shard;
  onSelect(shard: number): void;
}

function point(turn: number, radius: number): string {
  const angle = turn * 2 * Math.PI;
  return `${(Math.sin(angle) * radius).toFixed(2)} ${(-Math.cos(angle) * radius).toFixed(2)}`;
}

/** A part of a ring. Each edge is two arcs, so that one shard can be the whole ring. */
function sector(from: number, to: number, inner: number, outer: number): string {
  const edge = (end: number, radius: number, sweep: number): string =>
    [(from + to) / 2, end]
      .map((at) => `A${radius} ${radius} 0 0 ${sweep} ${point(at, radius)}`)
      .join("");
  return `M${point(from, outer)}${edge(to, outer, 1)}L${point(to, inner)}${edge(from, inner, 0)}Z`;
}

export function Ring({ shards, nodes, load, selected, onSelect }: Props): JSX.Element {
  const gap = shards.length > 1 && shards.length <= 256 ? 0.002 : 0;
  const path = (shard: Shard, inner: number, outer: number, width = 0): string =>
    sector(
      (shard.shard + 0.5) / shards.length - Math.max(0.5 / shards.length - gap / 2, width),
      (shard.shard + 0.5) / shards.length + Math.max(0.5 / shards.length - gap / 2, width),
      inner,
      outer,
    );
  const band = (of: Shard[]): string => of.map((shard) => path(shard, INNER, OUTER)).join("");
  const busy = shards.filter((shard) => load(shard) > 0);
  const most = Math.max(100, ...busy.map(load));
  const bars = busy.map((it) => path(it, OUTER + 2, OUTER + 2 + (BAR * load(it)) / most, 0.001));
  const troubled = shards.filter((shard) => shard.state !== "serving" || shard.under_replicated);
  const choose = (event: MouseEvent & { currentTarget: Element }): void => {
    const box = event.currentTarget.getBoundingClientRect();
    const [x, y] = [event.x - box.x - box.width / 2, box.y + box.height / 2 - event.y];
    const turn = (Math.atan2(x, y) / (2 * Math.PI) + 1) % 1;
    onSelect(Math.floor(turn * shards.length));
  };
  return (
    // biome-ignore lint/a11y/useKeyWithClickEvents: the table has a button for each shard
    <svg class="ring" viewBox="-100 -100 200 200" role="img" onClick={choose}>
      <title>The ring of shards, coloured by their leaders</title>
      <path class="leaderless" d={band(shards.filter((it) => !nodes.includes(it.leader ?? "")))} />
      {nodes.map((node, position) => (
        <path
          key={node}
          fill={nodeColor(position)}
          d={band(shards.filter((it) => it.leader === node))}
        />
      ))}
      <path class="load" d={bars.join("")} />
      <path class="troubled" d={troubled.map((it) => path(it, INNER - 5, INNER - 2)).join("")} />
      {selected && <path class="selected" d={path(selected, INNER - 1, OUTER + 1)} />}
      <text class="count" y="3">
        {number(shards.length)}
      </text>
      <text y="16">{shards.length === 1 ? "shard" : "shards"}</text>
    </svg>
  );
}
