import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { pauseFor } from "../../api/cluster";
import type { Overview, Shard } from "../../api/documents";
import { call } from "../../api/http";
import { member, parseKey, toPercent } from "../../bytes";
import { Field, type Fields, Form } from "../../components/forms";
import { Card, Facts, Key, PageHead, Swatch, Table } from "../../components/layout";
import { Empty, Loaded, Prose } from "../../components/states";
import { compact, number, sentence, size } from "../../format";
import { usePolled } from "../../polling";
import { Tasks } from "../nodes/tasks";
import { Ring } from "./ring";
import { replicasOf, ShardState, ShardTable } from "./table";

interface Data {
  overview: Overview;
  shards: Shard[];
}

async function read(): Promise<Data> {
  const [overview, { shards }] = await Promise.all([
    call<Overview>("v1/cluster/overview"),
    call<{ shards: Shard[] }>("v1/cluster/shards"),
  ]);
  return { overview, shards };
}

export function ShardsPage(): JSX.Element {
  const pause = ({ overview, shards }: Data): number => pauseFor(overview) + shards.length * 3;
  return (
    <>
      <PageHead title="Shards" />
      <Loaded from={usePolled("shards", read, pause)}>{(data) => <Shards {...data} />}</Loaded>
    </>
  );
}

function Shards({ overview, shards }: Data): JSX.Element {
  const [chosen, select] = useState<number>();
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
                {node.id} <span class="dim">leads {number(node.leaders)}</span>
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
              {selected && <Details shard={selected} load={load(selected)} />}
            </div>
          </Card>
          <BusyKeys keys={overview.traffic.keys} />
        </div>
      </div>
      <ShardTable shards={shards} load={load} onSelect={reveal} />
    </>
  );
}

function Details({ shard, load }: { shard: Shard; load: number }): JSX.Element {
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
        On {replicasOf(shard)}. Tokens {shard.first_token} to {shard.last_token}.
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
