import type { JSX } from "preact";
import type { Quota, Quotas } from "../api/documents";
import { call } from "../api/http";
import { databaseOf } from "../api/redis";
import { fromText } from "../bytes";
import { Badge, type Column, Key, PageHead, Table } from "../components/layout";
import { Empty, Loaded, Prose } from "../components/states";
import { number, sentence, size } from "../format";
import { usePolled } from "../polling";

/** From this share of its limit on, a quota that refuses writes is marked, as in the alert. */
const ALMOST_FULL = 0.9;

const COLUMNS: Column<Quota>[] = [
  { title: "Name", cell: ({ name }) => <bdi>{name}</bdi> },
  { title: "Covers", cell: coverage },
  { title: "Usage", cell: usage },
  {
    title: "Limit",
    kind: "number",
    cell: ({ limit_bytes }) => (typeof limit_bytes === "number" ? size(limit_bytes) : "none"),
  },
  { title: "Keys", kind: "number", cell: (quota) => marked(quota, number(quota.keys)) },
  {
    title: "When full",
    cell: ({ limit_bytes, when_full }) => typeof limit_bytes === "number" && when_full,
  },
  { title: "State", cell: condition },
];

export function QuotasPage(): JSX.Element {
  const polled = usePolled("quotas", () => call<Quotas>("v1/quotas"), 3000);
  return (
    <>
      <PageHead title="Quotas">Usage and limits count one copy of the data.</PageHead>
      <Loaded from={polled}>
        {({ quotas, warnings = [] }) => (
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

function condition({ state, blocked_by }: Quota): JSX.Element {
  if (!blocked_by) return <Badge state={state} />;
  return <Badge state={`full of ${blocked_by.replace("_", " ")}`} tone="warn" />;
}

function isExact({ state, estimated }: Quota): boolean {
  return !estimated && state !== "counting";
}

function isUnknown(quota: Quota): boolean {
  return !isExact(quota) && quota.used_bytes === 0;
}

/** A figure of a quota, which says so if it is not exact. */
function marked(quota: Quota, figure: string): string {
  if (isExact(quota)) return figure;
  if (isUnknown(quota)) return "unknown";
  return `${quota.state === "counting" ? "at least" : "about"} ${figure}`;
}

function usage(quota: Quota): JSX.Element | string {
  const { name, used_bytes, limit_bytes, when_full, state } = quota;
  const used = marked(quota, size(used_bytes));
  // An empty bar would show an unknown usage as zero.
  if (typeof limit_bytes !== "number" || isUnknown(quota)) return used;
  const share = used_bytes >= limit_bytes ? 1 : used_bytes / limit_bytes;
  const refuses = state === "paused" || (when_full === "refuse" && state !== "removing");
  return (
    <>
      {used}{" "}
      {refuses && share > ALMOST_FULL && (
        <Badge state={`${Math.floor(share * 100)}% full`} tone="warn" />
      )}
      <progress value={share} aria-label={`Usage of ${name}`} />
    </>
  );
}
