import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { Node, Overview, Shard } from "../../api/documents";
import { Badge, Card, Choice, Table } from "../../components/layout";
import { isLost } from "../../copies";
import { compact, number, size } from "../../format";

const PAGE_ROWS = 16;
const ORDERS = ["Number", "Load", "Size", "Trouble"] as const;

export function ShardState({ shard }: { shard: Shard }): JSX.Element {
  const isShort = shard.state === "serving" && shard.under_replicated;
  return isShort ? <Badge state="lacks copies" tone="warn" /> : <Badge state={shard.state} />;
}

/** A replica keeps its role while its node is down or unreachable, so the node's state comes first. */
export function Replicas({ shard, nodes }: { shard: Shard; nodes: Node[] }): JSX.Element {
  const replicas = shard.replicas.map(({ node, role }, at) => {
    const state = nodes.find(({ id }) => id === node)?.state ?? "left";
    const mark = isLost(state) || state === "left" ? state : role;
    return (
      <span key={node}>
        {at > 0 && ", "}
        {node}
        {mark !== "leader" && mark !== "follower" && (
          <>
            {" "}
            <Badge state={mark} />
          </>
        )}
      </span>
    );
  });
  return <>{replicas}</>;
}

export function ShardTable(props: {
  title: string;
  shards: Shard[];
  overview: Overview;
  onSelect(shard: number): void;
}): JSX.Element {
  const [order, setOrder] = useState<(typeof ORDERS)[number]>("Number");
  const [wanted, setFirst] = useState(0);
  // The list of a node shrinks while its replicas move away.
  const first = wanted < props.shards.length ? wanted : 0;
  const { cluster, traffic } = props.overview;
  const load = (shard: Shard): number => traffic.shards[shard.shard] ?? 0;
  const weight = {
    Number: (shard: Shard) => -shard.shard,
    Load: load,
    Size: (shard: Shard) => shard.bytes ?? 0,
    Trouble: (shard: Shard) =>
      Number(shard.state !== "serving") * 2 + Number(shard.under_replicated),
  }[order];
  const rows = props.shards.toSorted((a, b) => weight(b) - weight(a));
  const end = Math.min(first + PAGE_ROWS, rows.length);
  const sort = (chosen: typeof order): void => {
    setOrder(chosen);
    setFirst(0);
  };
  const opener = ({ shard }: Shard): JSX.Element => (
    <button type="button" class="link" onClick={() => props.onSelect(shard)}>
      Shard {shard}
    </button>
  );
  return (
    <Card
      title={props.title}
      actions={<Choice label="Order" options={ORDERS} value={order} onChoose={sort} />}
    >
      <Table
        label="Shards"
        rows={rows.slice(first, end)}
        id={(shard) => shard.shard}
        columns={[
          { title: "Shard", cell: opener },
          { title: "State", cell: (shard) => <ShardState shard={shard} /> },
          { title: "Leader", cell: (shard) => shard.leader ?? "–" },
          { title: "Replicas", cell: (shard) => <Replicas shard={shard} nodes={cluster.nodes} /> },
          {
            title: "Keys",
            kind: "number",
            cell: ({ keys }) => (keys === null ? "–" : number(keys)),
          },
          {
            title: "Size",
            kind: "number",
            cell: ({ bytes }) => (bytes === null ? "–" : size(bytes)),
          },
          { title: "Load", kind: "number", cell: (shard) => `${compact(load(shard))}/s` },
        ]}
      />
      {rows.some((shard) => shard.leader === null) && (
        <small>A shard without a leader shows its last known keys and size.</small>
      )}
      <div class="actions">
        <small>
          {number(first + 1)} to {number(end)} of {number(rows.length)}
        </small>
        <button type="button" disabled={first === 0} onClick={() => setFirst(first - PAGE_ROWS)}>
          Previous
        </button>
        <button type="button" disabled={end === rows.length} onClick={() => setFirst(end)}>
          Next
        </button>
      </div>
    </Card>
  );
}
