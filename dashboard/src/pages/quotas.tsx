// The node judges the quotas. This page only lays out its words.

import type { JSX } from "preact";
import type { Quota, Quotas } from "../api/documents";
import { call, olderNode } from "../api/http";
import { databaseOf } from "../api/redis";
import { fromText } from "../bytes";
import { Badge, type Column, Key, PageHead, Table } from "../components/layout";
import { Empty, Loaded, Prose } from "../components/states";
import { sentence } from "../format";
import { usePolled } from "../polling";

// A phone shows the first three columns without scrolling.
const COLUMNS: Column<Quota>[] = [
  { title: "Name", cell: ({ name }) => <bdi class="folded">{name}</bdi> },
  { title: "Usage", cell: usage },
  {
    title: "State",
    cell: ({ shown }) => (
      <span class="folded">
        <Badge state={shown.state} tone={shown.troubled ? "warn" : undefined} />
      </span>
    ),
  },
  { title: "Limit", kind: "number", cell: ({ shown }) => shown.limit },
  { title: "When full", cell: ({ shown }) => shown.when_full },
  { title: "Keys", kind: "number", cell: ({ shown }) => shown.keys },
  { title: "Covers", cell: (quota) => <span class="folded">{coverage(quota)}</span> },
];

async function read(): Promise<Quotas> {
  const answer = await call<Quotas>("v1/quotas");
  if (answer.quotas.some((quota) => !quota.shown)) throw olderNode("ringfort quota list");
  return answer;
}

export function QuotasPage(): JSX.Element {
  const polled = usePolled("quotas", read, 3000);
  return (
    <>
      <PageHead title="Quotas">Usage and limits count one copy of the data.</PageHead>
      <Loaded from={polled}>
        {({ quotas, outside, warnings }) => (
          <>
            {warnings.map((warning) => (
              <div key={warning} class="notice warn">
                <p>
                  <Prose text={sentence(warning, [])} />
                </p>
              </div>
            ))}
            <div class="card">
              {quotas.length === 0 ? (
                <Empty title="There are no quotas">
                  To limit a prefix:{" "}
                  <code>ringfort quota set shop --prefix shop/ --limit 2GiB</code>
                </Empty>
              ) : (
                <Table label="All quotas" rows={quotas} id={({ name }) => name} columns={COLUMNS} />
              )}
              {outside && <p class="dim">{sentence(outside)}</p>}
            </div>
          </>
        )}
      </Loaded>
    </>
  );
}

function coverage(quota: Quota): JSX.Element | string {
  const prefix = fromText(quota.prefix);
  const database = databaseOf(prefix);
  if (database !== undefined) return `Redis database ${database}`;
  return <Key bytes={prefix} />;
}

function usage({ name, shown: { used, percent } }: Quota): JSX.Element {
  return (
    <>
      <span class="folded">{used}</span>
      {percent !== null && <progress max={100} value={percent} aria-label={`Usage of ${name}`} />}
    </>
  );
}
