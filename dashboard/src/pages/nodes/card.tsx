// The state of one node, and what can be done with it.

import type { JSX } from "preact";
import type { Node, Overview, Room } from "../../api/documents";
import { Field } from "../../components/forms";
import { Badge, Facts, Swatch } from "../../components/layout";
import { NodeLink } from "../../components/node-link";
import { Prose } from "../../components/states";
import { compact, number, sentence, size, stateNote } from "../../format";
import { ClusterChange, changed } from "./change";

interface NodeProps {
  node: Node;
  overview: Overview;
  onDone(): void;
}

/** What puts may still use. */
function room(of: Room | undefined): JSX.Element | string {
  if (!of) return "–";
  if (of.full) return <Badge state="full" tone="bad" />;
  return size(Math.max(0, of.free_bytes - of.reserve_bytes));
}

export function NodeCard(props: NodeProps): JSX.Element {
  const { node, overview } = props;
  const { nodes, conditions, engines } = overview.cluster;
  const condition = conditions.find((one) => one.node === node.id);
  const resources = overview.resources[node.id];
  const rate = condition?.requests_per_second;
  const notes = condition?.problems.map((problem) => problem.detail) ?? [];
  if (condition && node.state !== "active") {
    const forMs = condition.since_unix_ms ? Date.now() - condition.since_unix_ms : undefined;
    notes.unshift(stateNote(node.state, condition.reason, forMs));
  }
  const position = nodes.filter((other) => other.id < node.id).length;
  return (
    <article class="card" aria-label={node.id}>
      <div class="head">
        <div>
          <h3>
            <Swatch position={position} />
            <NodeLink id={node.id} />
          </h3>
          <small>{node.client}</small>
        </div>
        <Badge state={node.state} />
      </div>
      {notes.map((note) => (
        <p key={note} class="notice warn">
          <span>
            <Prose text={sentence(note, [node.id])} />
          </span>
        </p>
      ))}
      <Facts
        of={{
          Requests: rate === undefined ? "–" : `${compact(rate)}/s`,
          Replicas: number(node.replicas),
          Leaders: number(node.leaders),
          "Free disk": room(resources?.disk),
          "Free memory": room(resources?.memory),
          Capacity: node.capacity,
          Version: node.version || "–",
          Engine: engines[node.id] ?? "–",
        }}
      />
      <NodeActions {...props} />
    </article>
  );
}

function NodeActions({ node, overview, onDone }: NodeProps): JSX.Element {
  const path = `v1/cluster/nodes/${encodeURIComponent(node.id)}`;
  const shared = { subject: node.id, onDone };
  const drain =
    node.state === "draining" ||
    overview.cluster.tasks.some((it) => it.kind === "drain" && it.node === node.id)
      ? { label: "Cancel drain", title: `Cancel the drain of ${node.id}`, method: "DELETE" }
      : { label: "Drain", title: `Drain ${node.id}`, method: "POST" };
  const condition = overview.cluster.conditions.find((one) => one.node === node.id);
  const cordon = condition?.problems.some((problem) => problem.kind === "cordoned")
    ? { label: "Uncordon", title: `Uncordon ${node.id}`, method: "DELETE" }
    : { label: "Cordon", title: `Cordon ${node.id}`, method: "POST" };
  return (
    <div class="actions foot">
      <ClusterChange
        {...shared}
        label="Edit"
        title={`Edit ${node.id}`}
        method="PATCH"
        path={path}
        body={({ text }) => changed(node, { zone: text("zone"), capacity: Number(text("weight")) })}
      >
        <Field label="Zone" name="zone" initial={node.zone} required />
        <Field
          label="Capacity"
          name="weight"
          type="number"
          initial={node.capacity}
          hint="The weight of this node when replicas are placed."
          required
        />
      </ClusterChange>
      <ClusterChange {...shared} {...cordon} path={`${path}/cordon`} />
      <ClusterChange {...shared} {...drain} path={`${path}/drain`} />
      <ClusterChange
        {...shared}
        label="Remove"
        title={`Remove ${node.id}`}
        method="DELETE"
        path={path}
        isDangerous
      />
    </div>
  );
}
