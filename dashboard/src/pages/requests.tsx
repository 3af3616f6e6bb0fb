import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { pauseFor } from "../api/cluster";
import type { Overview, RequestRecord, Requests } from "../api/documents";
import { call } from "../api/http";
import { member } from "../bytes";
import { Badge, Choice, Facts, Key, PageHead } from "../components/layout";
import { Empty, Loaded, Prose } from "../components/states";
import { clock, latency, sentence } from "../format";
import { usePolled } from "../polling";

const KINDS = ["Slowest", "Failed"] as const;
const SHOWN_MAX = 50;

const MEANINGS: Record<string, string | undefined> = {
  receive: "the client's upload, or the check of its credentials",
  find_leader: "an election, or attempts that failed",
  forward: "another node, or the way to it",
  read_disk: "reads from the disk",
  queue: "earlier writes, or a long Redis program",
  log_sync: "the leader's disk",
  replicate: "a majority of the replicas",
  apply: "the engine",
  prepare: "the other shards of the transaction, or locks in them",
  confirm: "the proof that the replica may answer",
  scan: "the page of the listing",
  other: "a busy worker",
};

/** Those of all nodes, and of the router that has served the page. */
async function read(): Promise<Requests & { silent: string[]; pause: number }> {
  const [overview, own] = await Promise.all([
    call<Overview>("v1/cluster/overview?requests=true"),
    call<{ role: string; requests: Requests }>("v1/diagnostics"),
  ]);
  const all = [overview.requests, own.role === "router" ? own.requests : undefined];
  const slowest = all.flatMap((requests) => requests?.slowest ?? []);
  const failed = all.flatMap((requests) => requests?.failed ?? []);
  return {
    slowest: slowest.sort((a, b) => b.duration_us - a.duration_us).slice(0, SHOWN_MAX),
    failed: failed.sort((a, b) => b.began_unix_us - a.began_unix_us).slice(0, SHOWN_MAX),
    silent: overview.cluster.nodes.map(({ id }) => id).filter((id) => !overview.resources[id]),
    pause: pauseFor(overview) * 2,
  };
}

export function RequestsPage(): JSX.Element {
  const [kind, setKind] = useState<(typeof KINDS)[number]>("Slowest");
  const choice = <Choice label="Requests" options={KINDS} value={kind} onChoose={setKind} />;
  return (
    <>
      <PageHead title="Slow requests" actions={choice}>
        From the last ten minutes. Open a request to see where its time went.
      </PageHead>
      <Loaded from={usePolled("requests", read, (data) => data.pause)}>
        {({ slowest, failed, silent }) => {
          const requests = kind === "Slowest" ? slowest : failed;
          const none = kind === "Slowest" ? "There were no requests" : "No request has failed";
          return (
            <>
              {silent.length > 0 && (
                <p class="notice warn">
                  This list lacks the requests of the nodes that do not answer: {silent.join(", ")}.
                </p>
              )}
              <div class="card flush">
                {requests.length === 0 && <Empty title={none} />}
                {requests.map((request) => (
                  <Request key={`${request.node} ${request.request_id}`} request={request} />
                ))}
              </div>
            </>
          );
        }}
      </Loaded>
    </>
  );
}

function Request({ request }: { request: RequestRecord }): JSX.Element {
  const { operation, batch_size = 1, blame, failure } = request;
  const key = member(request.key, request.key_b64);
  const meaning = MEANINGS[blame.stage];
  return (
    <details class="request">
      <summary>
        <strong>{latency(request.duration_us)}</strong>
        <span class="what">
          {operation} {key && <Key bytes={key} />}
          {batch_size > 1 && (
            <span class="dim"> {key ? `and ${batch_size - 1} more` : `of ${batch_size}`}</span>
          )}
        </span>
        <span class="dim blame">
          {blame.stage} at {blame.node}
        </span>
        <Badge state={String(request.status)} tone={failure ? "bad" : "plain"} />
      </summary>
      <div class="stack">
        {failure && (
          <p class="notice bad">
            <span>
              <Prose text={sentence(failure)} />
            </span>
          </p>
        )}
        {meaning && (
          <p>
            It waited {latency(blame.duration_us)} for {meaning} ({blame.node}).
          </p>
        )}
        <Stages request={request} />
        <Facts
          of={{
            Time: `${clock(request.began_unix_us / 1000)} UTC`,
            "Received by": request.node,
            Shard: request.shard,
            User: request.user && <bdi>{request.user}</bdi>,
            Client: request.client,
            Request: request.request_id,
            Trace: request.trace_id,
          }}
        />
      </div>
    </details>
  );
}

function Stages({ request }: { request: RequestRecord }): JSX.Element {
  const share = (micros: number): string =>
    `${Math.min(100, (100 * micros) / Math.max(request.duration_us, 1))}%`;
  return (
    <ol class="stages">
      {request.stages.map(({ stage, node, offset_us, duration_us, waited_for, unfinished }) => (
        <li key={stage}>
          <span>
            {stage} <small>{waited_for ? `${node} → ${waited_for}` : node}</small>
          </span>
          <span class="track">
            <span
              class={stage === request.blame.stage ? "blamed" : undefined}
              style={{ marginLeft: share(offset_us), width: share(duration_us) }}
            />
          </span>
          <span>{(unfinished ? "> " : "") + latency(duration_us)}</span>
        </li>
      ))}
    </ol>
  );
}
