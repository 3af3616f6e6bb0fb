import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { useShards, type WithShards } from "../../api/cluster";
import type { Node, Overview, Shard } from "../../api/documents";
import { call } from "../../api/http";
import { member, parseKey, toPercent } from "../../bytes";
import { Field, type Fields, Form } from "../../components/forms";
import { Badge, Card, Facts, Key, PageHead, Swatch, Table } from "../../components/layout";
import { Empty, Loaded, Prose } from "../../components/states";
import { isLost } from "../../copies";
import { compact, number, sentence, size } from "../../format";
import { route } from "../../route";
import { Tasks } from "../nodes/tasks";
import { Ring } from "./ring";
import { Replicas, ShardState, ShardTable } from "./table";

export function ShardsPage(): JSX.Element {
  return (
    <>
      <PageHead title="Shards" />
      <Loaded from={useShards()}>{(data) => <Shards {...data} />}</Loaded>
    </>
  );
}

function Shards({ overview, shards }: WithShards): JSX.Element {
  const linked = route.value.parameters.shard;
  const [chosen, select] = useState(linked ? Number(linked) : undefined);
  const selected = chosen === undefined ? undefined : shards[chosen];
  const load = (shard: Shard): number => overview.traffic.shards[shard.shard] ?? 0;
  const nodes = overview.cluster.nodes.toSorted((a, b) => (a.id < b.id ? -1 : 1));
  const ids = nodes.map((node) => node.id);
  const find = async ({ text }: Fields): Promise<void> => {
    select((await call<Shard>(`v1/cluster/route?key=${toPercent(parseKey(text("key")))}`)).shard);
  };
  const reveal = (shard: number): void => {
    select(shard);
    document.querySelector("[role=status].shard")?.scrollIntoView({ block: "center" });
  };
  return (
    <>
      <Tasks tasks={overview.cluster.tasks} />
      <div class="columns">
        <Card title="Ring">
          <Ring shards={shards} nodes={ids} load={load} selected={selected} onSelect={select} />
          <ul class="legend">
            {nodes.map((node, position) => (
              <li key={node.id}>
                <Swatch position={position} />
                {node.id}{" "}
                {isLost(node.state) ? (
                  <Badge state={node.state} />
                ) : (
                  <span class="dim">leads {number(node.leaders)}</span>
                )}
              </li>
            ))}
          </ul>
          <small>Bars outside show load. Marks inside show a missing leader or copy.</small>
        </Card>
        <div class="stack">
          <Card title="One shard">
            <div class="inline">
              <Form submit="Find" onSubmit={find}>
                <Field label="Find the shard of a key" name="key" required />
              </Form>
            </div>
            <div class="shard" role="status">
              {selected && <Details shard={selected} load={load(selected)} nodes={nodes} />}
            </div>
          </Card>
          <BusyKeys keys={overview.traffic.keys} />
        </div>
      </div>
      <ShardTable title="All shards" shards={shards} overview={overview} onSelect={reveal} />
    </>
  );
}

function Details(props: { shard: Shard; load: number; nodes: Node[] }): JSX.Element {
  const { shard, load, nodes } = props;
  return (
    <div class="stack tight">
      <Facts
        of={{
          Shard: shard.shard,
          State: <ShardState shard={shard} />,
          Leader: shard.leader ?? "–",
          Keys: shard.keys === null ? "–" : number(shard.keys),
          Size: shard.bytes === null ? "–" : size(shard.bytes),
          Load: `${compact(load)}/s`,
        }}
      />
      <small>
        On <Replicas shard={shard} nodes={nodes} />. Tokens {shard.first_token} to{" "}
        {shard.last_token}.
      </small>
      {shard.reason && (
        <p>
          <Prose text={sentence(shard.reason)} />
        </p>
      )}
    </div>
  );
}

function BusyKeys({ keys }: { keys: Overview["traffic"]["keys"] }): JSX.Element {
  // Lower estimates rest on a few samples.
  const busy = keys.filter((key) => key.per_second >= 20);
  const name = ({ key, key_b64 }: (typeof keys)[number]): JSX.Element => {
    const bytes = member(key, key_b64);
    return bytes ? <Key bytes={bytes} /> : <span class="dim">a key that you may not read</span>;
  };
  return (
    <Card title="Hot keys">
      {busy.length === 0 ? (
        <Empty title="No key stands out">This is estimated from the last 10 to 20 seconds.</Empty>
      ) : (
        <Table
          label="Hot keys"
          rows={busy}
          id={(key) => key.hash}
          columns={[
            { title: "Key", cell: name },
            { title: "Shard", kind: "number", cell: (key) => key.shard },
            { title: "Load", kind: "number", cell: (key) => `${compact(key.per_second)}/s` },
          ]}
        />
      )}
    </Card>
  );
}
