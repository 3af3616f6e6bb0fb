import type { JSX } from "preact";
import type { Finding, Readiness } from "../api/documents";
import { sentence } from "../format";
import { Badge } from "./layout";
import { Prose } from "./states";

/** `names` are those of the nodes, whose letter case stays. */
export function Findings(props: { findings: Finding[]; names: string[] }): JSX.Element {
  return (
    <ul class="findings">
      {props.findings.map(({ severity, node, summary, evidence, remedy }) => (
        <li key={`${node} ${summary}`}>
          <Badge state={severity} />
          <div>
            <strong>
              <Prose text={node ? `${node}: ${summary}.` : sentence(summary, props.names)} />
            </strong>
            {evidence && (
              <p class="dim">
                <Prose text={sentence(evidence, props.names)} />
              </p>
            )}
            <p>
              <Prose text={sentence(remedy)} />
            </p>
          </div>
        </li>
      ))}
    </ul>
  );
}

export function Checks({ readiness }: { readiness: Readiness }): JSX.Element {
  const checks = readiness.checks.toSorted((a, b) => Number(a.ok) - Number(b.ok));
  return (
    <ul class="findings">
      {checks.map(({ name, ok, detail }) => (
        <li key={name}>
          <Badge state={name} tone={ok ? "good" : "bad"} />
          <p>
            <span class="unseen">{ok ? "Passes: " : "Fails: "}</span>
            <Prose text={sentence(detail)} />
          </p>
        </li>
      ))}
    </ul>
  );
}
