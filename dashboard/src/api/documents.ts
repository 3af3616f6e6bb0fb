// The answers of the API, as far as the dashboard reads them. `GET /openapi.json` describes them.

export interface KeyName {
  key?: string;
  key_b64?: string;
}

export type NodeState =
  "joining" | "active" | "suspect" | "down" | "unreachable" | "draining" | "left";

export interface Node {
  id: string;
  state: NodeState;
  client: string;
  zone: string;
  capacity: number;
  version: string;
  replicas: number;
  leaders: number;
}

export interface Zone {
  zone: string;
  loss_stops_shards: number;
  loss_stops_catalog: boolean;
  round_trips_us: Record<string, number>;
}

export interface Condition {
  node: string;
  reason: string;
  since_unix_ms?: number;
  problems: { kind: string; detail: string }[];
  requests_per_second?: number;
}

export interface Task {
  kind: string;
  node: string | null;
  state: string;
  replicas_done: number;
  replicas_total: number;
  bytes_done: number;
  bytes_total: number;
  remaining_ms: number | null;
  cause: string;
  remedy: string;
}

export interface Settings {
  replication_factor: number;
  balancer: string;
  move_bytes_per_second: number;
  moves_max: number;
  repair_after_ms: number;
}

export interface Shard {
  shard: number;
  first_token: string;
  last_token: string;
  state: string;
  reason?: string;
  leader: string | null;
  under_replicated: boolean;
  replicas: { node: string; role: string; commit_lag?: number }[];
  keys: number | null;
  bytes: number | null;
}

export interface Schedule {
  enabled: boolean;
  every_ms: number;
  start_ms: number;
  keep: number;
  continuous: boolean;
  exclude?: string[];
}

export interface Backups {
  schedule: Schedule | null;
}

export interface BackupLine {
  label: string;
  text: string;
  command: boolean;
}

/** What `ringfort backup schedule` says, apart from its warnings. */
export interface BackupStatus {
  summary: string;
  age: string;
  schedule: string;
  backup: BackupLine[];
  runs: BackupLine[];
  by_hand: BackupLine[];
}

export interface Finding {
  severity: "critical" | "warning" | "notice";
  check: string;
  node: string | null;
  summary: string;
  evidence: string;
  remedy: string;
  /** Version 0.4.0 does not send it. */
  subject?: "cluster" | "backups" | "quotas";
}

export interface Room {
  free_bytes: number;
  reserve_bytes: number;
  full: boolean;
}

export interface Stage {
  stage: string;
  node: string;
  offset_us: number;
  duration_us: number;
  waited_for?: string;
  unfinished?: boolean;
}

export interface RequestRecord extends KeyName {
  node: string;
  request_id: string;
  trace_id?: string;
  began_unix_us: number;
  duration_us: number;
  operation: string;
  batch_size?: number;
  status: number;
  failure?: string;
  user?: string;
  client?: string;
  shard?: number;
  stages: Stage[];
  blame: { stage: string; node: string; duration_us: number };
}

export interface Requests {
  slowest: RequestRecord[];
  failed: RequestRecord[];
}

export interface Overview {
  state: "healthy" | "degraded" | "unavailable";
  summary: string;
  findings: Finding[];
  totals: {
    shards: number;
    keys: number;
    bytes: number;
    /** Version 0.4.0 does not send it. */
    shards_of_unknown_size?: number;
    working_copies_min: number;
  };
  resources: Record<string, { disk?: Room; memory?: Room } | undefined>;
  traffic: {
    shards: Record<number, number | undefined>;
    keys: (KeyName & { hash: string; shard: number; per_second: number })[];
  };
  requests?: Requests;
  /** Version 0.4.0 does not send it. */
  backups?: BackupStatus;
  cluster: {
    replication_factor: number;
    nodes: Node[];
    zones?: Zone[];
    tasks: Task[];
    settings: Settings;
    conditions: Condition[];
    engines: Record<string, string | undefined>;
    backups?: Backups;
    mirror?: { role: string; state: string; lag_ms: number | null; lag_is_lower_bound?: boolean };
  };
}

export type Figure = "requests" | "errors" | "p99_us" | "memory_bytes" | "disk_free_bytes";

export interface Samples {
  step_ms: number;
  nodes: Record<string, { age_ms: number } & Record<Figure, (number | null)[]>>;
  /** Why a node has given no samples. */
  missing: Record<string, string>;
}

export interface Change {
  detail: string;
  under_replicated: number[];
}

export interface Readiness {
  ready: boolean;
  checks: { name: string; ok: boolean; detail: string }[];
}

export interface Grant {
  prefix?: string;
  prefix_b64?: string;
  allow: string[];
}

export interface Identity {
  name: string;
  kind: string;
  roles: string[];
  grants: Grant[];
}

export interface User {
  name: string;
  roles: string[];
  has_password: boolean;
}

export interface Role {
  name: string;
  grants: Grant[];
}

export interface Receipt {
  unreachable: string[];
  unreachable_within_ms: number;
  mirror_lacking?: string[];
}

export interface StreamInfo {
  first_id: number;
  last_id: number;
  generation: number;
  messages: number;
  bytes: number;
  retain: "all" | "unacknowledged";
  delayed: number;
  groups: GroupInfo[];
}

export interface GroupInfo {
  name: string;
  backlog: number;
  pending: number;
  waiting: number;
  dead: number;
  missed: number;
  oldest_waiting_ms: number;
  /** A part of `backlog`. */
  delayed: number;
  max_deliveries: number | null;
  backoff_ms: number;
  jitter: boolean;
}

export interface Quota {
  name: string;
  prefix: string;
  /** The row of `ringfort quota list`. */
  shown: Record<"keys" | "used" | "limit" | "when_full" | "state", string> & {
    troubled: boolean;
    percent: number | null;
  };
}

export interface Quotas {
  quotas: Quota[];
  /** Version 0.4.0 sends neither this member nor the `shown` of a quota. */
  outside?: string | null;
  warnings: string[];
}
