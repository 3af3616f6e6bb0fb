import type { JSX } from "preact";
import { readiness, useOverview } from "../../api/cluster";
import type { Overview } from "../../api/documents";
import { Checks, Findings } from "../../components/findings";
import { Grants } from "../../components/grants";
import { Icon } from "../../components/icons";
import { Card, Facts, PageHead, type Tone, toneOf } from "../../components/layout";
import { Loaded, Prose } from "../../components/states";
import { expectedCopies } from "../../copies";
import { count, number, sentence, size } from "../../format";
import { usePolled } from "../../polling";
import { may } from "../../rights";
import { identity } from "../../session";
import { Tasks } from "../nodes/tasks";
import { Charts } from "./charts";

export function OverviewPage(): JSX.Element {
  return (
    <>
      <PageHead title="Overview" />
      {may("cluster") ? <OfCluster /> : <OfUser />}
      {may("metrics") && <Charts />}
    </>
  );
}

function Verdict(props: { tone: Tone; title: string; text: string }): JSX.Element {
  return (
    <div class={`verdict ${props.tone}`}>
      <Icon name={props.tone === "good" ? "good" : "bad"} />
      <div>
        <h2 aria-live="polite">{props.title}</h2>
        <p>
          <Prose text={props.text} />
        </p>
      </div>
    </div>
  );
}

function OfCluster(): JSX.Element {
  return <Loaded from={useOverview()}>{(overview) => <State overview={overview} />}</Loaded>;
}

/** The working copies of the shard that has the fewest, and the expected number if that is higher. */
function copies({ cluster, totals }: Overview): string {
  const [working, wanted] = [totals.working_copies_min, expectedCopies(cluster)];
  return working < wanted ? `${working} of ${wanted}` : `${working}`;
}

/** A sum over the shards, which lacks those whose size the node does not know. */
function total({ state, totals }: Overview, sum: string): string {
  if (totals.shards_of_unknown_size === totals.shards) return "unknown";
  const known = totals.shards_of_unknown_size === 0 ? sum : `at least ${sum}`;
  // Other nodes may go on writing to a shard whose leader this node cannot reach.
  return state === "unavailable" ? `${known} when last known` : known;
}

function mirrorFacts(mirror: Overview["cluster"]["mirror"]): Record<string, string> {
  if (mirror === undefined) return {};
  const role = { Role: `${mirror.role}, ${mirror.state}`.replaceAll("_", " ") };
  if (mirror.lag_ms === null) return role;
  const bound = mirror.lag_is_lower_bound ? "at least " : "";
  return { ...role, "Behind the primary": `${bound}${(mirror.lag_ms / 1000).toFixed(1)} s` };
}

function State({ overview }: { overview: Overview }): JSX.Element {
  const { state, summary, findings, totals, cluster } = overview;
  const names = cluster.nodes.map((node) => node.id);
  const verdict = findings.length === 0 ? " The doctor found no problems." : "";
  return (
    <>
      <section class="card summary">
        <Verdict
          tone={toneOf(state)}
          title={`The cluster is ${state}`}
          text={sentence(summary, names) + verdict}
        />
        <Facts
          big
          of={{
            Keys: total(overview, number(totals.keys)),
            Data: total(overview, size(totals.bytes)),
            Copies: copies(overview),
            "Last backup": overview.backups?.age ?? "unknown",
            ...mirrorFacts(cluster.mirror),
          }}
        />
      </section>
      {findings.length > 0 && (
        <Card title={`The doctor has ${count(findings.length, "finding")}`}>
          <Findings findings={findings} names={names} />
        </Card>
      )}
      <Tasks tasks={cluster.tasks} />
    </>
  );
}

function OfUser(): JSX.Element {
  return (
    <Loaded from={usePolled("ready", readiness, 5000)}>
      {(checked) => (
        <>
          <section class="card">
            <Verdict
              tone={checked.ready ? "good" : "bad"}
              title={`${location.host} ${checked.ready ? "is ready" : "cannot serve"}`}
              text="The state of the whole cluster needs the permission `cluster`."
            />
            {!checked.ready && <Checks readiness={checked} />}
          </section>
          <Card title="Your permissions">
            <Grants grants={identity()?.grants ?? []} />
          </Card>
        </>
      )}
    </Loaded>
  );
}
