//! The methods, query parameters and permission of each route.
//!
//! The table is what permissions, 405 and the refusal of unknown parameters go by, and what `openapi.json` is checked against.

use ringfort_auth::Verb;

use crate::access::Permission;

/// One route of the table.
#[derive(Clone, Copy, Debug)]
pub struct RouteInfo {
    /// The path, with the names of its parts in braces.
    pub path: &'static str,
    /// The methods as they stand in `Allow`.
    pub allow: &'static str,
    /// Each method and the query parameters it takes.
    pub methods: &'static [(&'static str, &'static [&'static str])],
    /// What a caller needs.
    pub permission: Permission,
}

const FOR_CLUSTER: Permission = Permission::Verb(Verb::Cluster);
const FOR_AUTH: Permission = Permission::Verb(Verb::Auth);

pub(super) const KEY: RouteInfo = RouteInfo {
    path: "/v1/kv/{key}",
    permission: Permission::Keys,
    allow: "GET, HEAD, PUT, DELETE",
    methods: &[
        ("GET", &["consistency", "max_staleness"]),
        ("HEAD", &["consistency", "max_staleness"]),
        ("PUT", &["ttl"]),
        ("DELETE", &[]),
    ],
};

pub(super) const INCREMENT: RouteInfo = RouteInfo {
    methods: &[("POST", &["by", "min", "max", "ttl"])],
    ..post("/v1/increment/{key}", Permission::Keys)
};

pub(super) const EXPIRE: RouteInfo =
    RouteInfo { methods: &[("POST", &["ttl"])], ..post("/v1/expire/{key}", Permission::Keys) };

const LIST_PARAMETERS: &[&str] = &[
    "prefix",
    "start",
    "end",
    "limit",
    "cursor",
    "keys_only",
    "consistency",
    "max_staleness",
    "encoding",
    "delimiter",
    "reverse",
];

pub(super) const LIST: RouteInfo =
    get("/v1/kv", Permission::Keys, &[("GET", LIST_PARAMETERS), ("HEAD", LIST_PARAMETERS)]);

const COUNT_PARAMETERS: &[&str] =
    &["prefix", "start", "end", "cursor", "consistency", "max_staleness"];

pub(super) const COUNT: RouteInfo =
    get("/v1/count", Permission::Keys, &[("GET", COUNT_PARAMETERS), ("HEAD", COUNT_PARAMETERS)]);

pub(super) const BATCH: RouteInfo = RouteInfo {
    path: "/v1/batch",
    permission: Permission::Keys,
    allow: "POST",
    methods: &[("POST", &["encoding"])],
};

pub(super) const TXN: RouteInfo = RouteInfo { path: "/v1/txn", ..BATCH };

pub(super) const REDIS: RouteInfo =
    RouteInfo { methods: &[("POST", &["database"])], ..post("/v1/redis", Permission::Keys) };

pub(super) const WATCH: RouteInfo = RouteInfo {
    path: "/v1/watch",
    permission: Permission::Keys,
    allow: "GET",
    methods: &[("GET", &["prefix", "key", "from", "keys_only", "encoding"])],
};

pub(super) const CHANNELS: RouteInfo = RouteInfo {
    path: "/v1/channels",
    methods: &[("GET", &["prefix", "from", "encoding"])],
    ..WATCH
};

pub(super) const CHANNEL: RouteInfo = RouteInfo {
    path: "/v1/channels/{name}",
    allow: "GET, POST",
    methods: &[("GET", &["from", "encoding"]), ("POST", &[])],
    ..WATCH
};

const STREAMS_PARAMETERS: &[&str] = &["prefix", "limit", "cursor", "encoding"];

pub(super) const STREAMS: RouteInfo = RouteInfo {
    path: "/v1/streams",
    permission: Permission::Keys,
    allow: "GET, HEAD, POST",
    methods: &[
        ("GET", STREAMS_PARAMETERS),
        ("HEAD", STREAMS_PARAMETERS),
        ("POST", &["method", "wait"]),
    ],
};

pub(super) const STREAM: RouteInfo = RouteInfo {
    path: "/v1/streams/{name}",
    permission: Permission::Keys,
    allow: "GET, POST, DELETE",
    methods: &[
        ("GET", &["after", "limit", "wait", "generation", "encoding"]),
        ("POST", &["ttl", "delay"]),
        ("DELETE", &["if_generation"]),
    ],
};

pub(super) const STREAM_INFO: RouteInfo = get("/v1/streams/{name}/info", Permission::Keys, PLAIN);
pub(super) const MESSAGE: RouteInfo =
    get("/v1/streams/{name}/messages/{id}", Permission::Keys, PLAIN);
pub(super) const GROUP: RouteInfo = RouteInfo {
    path: "/v1/streams/{name}/groups/{group}",
    allow: "PUT, PATCH, DELETE",
    methods: &[("PUT", &[]), ("PATCH", &[]), ("DELETE", &["if_generation"])],
    ..STREAM
};
pub(super) const STREAM_SETTINGS: RouteInfo = RouteInfo {
    path: "/v1/streams/{name}/settings",
    allow: "PUT",
    methods: &[("PUT", &[])],
    ..STREAM
};
pub(super) const TRIM: RouteInfo = post("/v1/streams/{name}/trim", Permission::Keys);

const PAGED: &[(&str, &[&str])] = &[("GET", &["limit", "cursor"]), ("HEAD", &["limit", "cursor"])];

pub(super) const PENDING: RouteInfo =
    get("/v1/streams/{name}/groups/{group}/pending", Permission::Keys, PAGED);
pub(super) const BACKLOG: RouteInfo =
    get("/v1/streams/{name}/groups/{group}/backlog", Permission::Keys, PAGED);
pub(super) const DELAYED: RouteInfo =
    get("/v1/streams/{name}/groups/{group}/delayed", Permission::Keys, PAGED);
pub(super) const WAITING: RouteInfo =
    get("/v1/streams/{name}/groups/{group}/waiting", Permission::Keys, PAGED);
pub(super) const DEAD: RouteInfo =
    get("/v1/streams/{name}/groups/{group}/dead", Permission::Keys, PAGED);
pub(super) const EXTEND: RouteInfo =
    post("/v1/streams/{name}/groups/{group}/extend", Permission::Keys);
pub(super) const RELEASE: RouteInfo =
    post("/v1/streams/{name}/groups/{group}/release", Permission::Keys);
pub(super) const RETRY: RouteInfo =
    post("/v1/streams/{name}/groups/{group}/retry", Permission::Keys);
pub(super) const DISCARD: RouteInfo =
    post("/v1/streams/{name}/groups/{group}/discard", Permission::Keys);
pub(super) const ACK: RouteInfo = post("/v1/streams/{name}/groups/{group}/ack", Permission::Keys);

pub(super) const CLAIM: RouteInfo = RouteInfo {
    path: "/v1/streams/{name}/groups/{group}/claim",
    methods: &[("POST", &["limit", "lease", "wait", "create", "encoding"])],
    ..ACK
};

pub(super) const SHARDS: RouteInfo =
    get("/v1/cluster/shards", Permission::Identity, &[("GET", &["node"]), ("HEAD", &["node"])]);

pub(super) const WHERE_IS: RouteInfo = get(
    "/v1/cluster/route",
    Permission::Identity,
    &[("GET", &["key", "encoding"]), ("HEAD", &["key", "encoding"])],
);

pub(super) const DIAGNOSTICS: RouteInfo =
    get("/v1/diagnostics", FOR_CLUSTER, &[("GET", &["node", "full"]), ("HEAD", &["node", "full"])]);

/// The parameters of a change that can give up the tolerance of a zone's loss.
const CHANGE: &[&str] = &["dry_run", "accept_zone_risk"];

pub(super) const NODE: RouteInfo = RouteInfo {
    path: "/v1/cluster/nodes/{id}",
    permission: FOR_CLUSTER,
    allow: "PATCH, DELETE",
    methods: &[("PATCH", CHANGE), ("DELETE", CHANGE)],
};

pub(super) const DRAIN: RouteInfo = RouteInfo {
    path: "/v1/cluster/nodes/{id}/drain",
    permission: FOR_CLUSTER,
    allow: "POST, DELETE",
    methods: &[("POST", CHANGE), ("DELETE", &["dry_run"])],
};

pub(super) const CORDON: RouteInfo = RouteInfo {
    path: "/v1/cluster/nodes/{id}/cordon",
    methods: &[("POST", &["dry_run"]), ("DELETE", &["dry_run"])],
    ..DRAIN
};

pub(super) const SETTINGS: RouteInfo = RouteInfo {
    path: "/v1/cluster/settings",
    permission: FOR_CLUSTER,
    allow: "GET, HEAD, PATCH",
    methods: &[("GET", &[]), ("HEAD", &[]), ("PATCH", CHANGE)],
};

pub(super) const FINISH_UPGRADE: RouteInfo = RouteInfo {
    methods: &[("POST", &["dry_run"])],
    ..post("/v1/cluster/upgrade/finish", FOR_CLUSTER)
};

pub(super) const BACKUP: RouteInfo = post("/v1/backup", Permission::Verb(Verb::Backup));

pub(super) const SCHEDULE: RouteInfo = RouteInfo {
    path: "/v1/backup/schedule",
    permission: FOR_CLUSTER,
    allow: "GET, HEAD, PUT, PATCH",
    methods: &[("GET", &[]), ("HEAD", &[]), ("PUT", &[]), ("PATCH", &[])],
};

pub(super) const MIRROR: RouteInfo = RouteInfo {
    path: "/v1/mirror",
    permission: FOR_CLUSTER,
    allow: "GET, HEAD, POST",
    methods: &[("GET", &[]), ("HEAD", &[]), ("POST", &["dry_run"])],
};

pub(super) const QUOTAS: RouteInfo = get("/v1/quotas", Permission::Identity, PLAIN);
pub(super) const QUOTA: RouteInfo = RouteInfo {
    path: "/v1/quotas/{name}",
    permission: FOR_CLUSTER,
    allow: "PUT, PATCH, DELETE",
    methods: &[("PUT", &[]), ("PATCH", &[]), ("DELETE", &[])],
};

pub(super) const DELETE_RANGE: RouteInfo = post("/v1/delete", Permission::Keys);
pub(super) const SESSIONS: RouteInfo = post("/v1/sessions", Permission::Identity);
pub(super) const INIT: RouteInfo = post("/v1/cluster/init", FOR_CLUSTER);

pub(super) const CLUSTER: RouteInfo = get("/v1/cluster", FOR_CLUSTER, PLAIN);
pub(super) const OVERVIEW: RouteInfo =
    get("/v1/cluster/overview", FOR_CLUSTER, &[("GET", &["requests"]), ("HEAD", &["requests"])]);
pub(super) const SAMPLES: RouteInfo =
    get("/v1/cluster/samples", Permission::Verb(Verb::Metrics), PLAIN);
pub(super) const NODES: RouteInfo = get("/v1/cluster/nodes", Permission::Identity, PLAIN);
pub(super) const MAP: RouteInfo = get("/v1/cluster/map", Permission::Identity, PLAIN);
pub(super) const INDEX: RouteInfo = get("/", Permission::Public, PLAIN);
pub(super) const DASHBOARD: RouteInfo = get("/ui/", Permission::Public, PLAIN);
pub(super) const LIVE: RouteInfo = get("/livez", Permission::Public, PLAIN);
pub(super) const READY: RouteInfo =
    get("/readyz", Permission::Public, &[("GET", &["caught_up"]), ("HEAD", &["caught_up"])]);
pub(super) const METRICS: RouteInfo = get("/metrics", Permission::Verb(Verb::Metrics), PLAIN);
pub(super) const OPEN_API: RouteInfo = get("/openapi.json", Permission::Identity, PLAIN);
pub(super) const VERSION: RouteInfo = get("/version", Permission::Public, PLAIN);

/// Not a part of the API.
pub(super) const INTERNAL: RouteInfo = get("/internal/{name}", Permission::Identity, PLAIN);

pub(super) const ENABLE: RouteInfo = post("/v1/auth/enable", FOR_AUTH);
pub(super) const DISABLE: RouteInfo = post("/v1/auth/disable", FOR_AUTH);
pub(super) const TOKEN: RouteInfo = post("/v1/auth/token", Permission::Identity);
pub(super) const WHO_AM_I: RouteInfo = get("/v1/auth/whoami", Permission::Identity, PLAIN);
pub(super) const USERS: RouteInfo = get("/v1/auth/users", FOR_AUTH, PLAIN);
pub(super) const ROLES: RouteInfo = get("/v1/auth/roles", FOR_AUTH, PLAIN);

pub(super) const USER: RouteInfo = RouteInfo {
    path: "/v1/auth/users/{name}",
    permission: FOR_AUTH,
    allow: "GET, HEAD, PUT, DELETE",
    methods: &[("GET", &[]), ("HEAD", &[]), ("PUT", &[]), ("DELETE", &[])],
};

pub(super) const ROLE: RouteInfo = RouteInfo { path: "/v1/auth/roles/{name}", ..USER };

pub(super) const SIGNING_KEYS: RouteInfo = RouteInfo {
    path: "/v1/auth/keys",
    permission: FOR_AUTH,
    allow: "GET, HEAD, POST",
    methods: &[("GET", &[]), ("HEAD", &[]), ("POST", &[])],
};

pub(super) const SIGNING_KEY: RouteInfo = RouteInfo {
    path: "/v1/auth/keys/{id}",
    permission: FOR_AUTH,
    allow: "DELETE",
    methods: &[("DELETE", &[])],
};

const PLAIN: &[(&str, &[&str])] = &[("GET", &[]), ("HEAD", &[])];

const fn get(
    path: &'static str,
    permission: Permission,
    methods: &'static [(&'static str, &'static [&'static str])],
) -> RouteInfo {
    RouteInfo { path, permission, allow: "GET, HEAD", methods }
}

const fn post(path: &'static str, permission: Permission) -> RouteInfo {
    RouteInfo { path, permission, allow: "POST", methods: &[("POST", &[])] }
}

/// Every route of the API.
pub const ROUTES: [&RouteInfo; 67] = [
    &KEY,
    &INCREMENT,
    &EXPIRE,
    &LIST,
    &COUNT,
    &DELETE_RANGE,
    &BATCH,
    &TXN,
    &REDIS,
    &WATCH,
    &CHANNELS,
    &CHANNEL,
    &STREAMS,
    &STREAM,
    &STREAM_INFO,
    &MESSAGE,
    &GROUP,
    &CLAIM,
    &ACK,
    &EXTEND,
    &RELEASE,
    &RETRY,
    &DISCARD,
    &PENDING,
    &BACKLOG,
    &DELAYED,
    &WAITING,
    &DEAD,
    &STREAM_SETTINGS,
    &TRIM,
    &SESSIONS,
    &CLUSTER,
    &OVERVIEW,
    &SAMPLES,
    &NODES,
    &SHARDS,
    &MAP,
    &WHERE_IS,
    &NODE,
    &DRAIN,
    &CORDON,
    &SETTINGS,
    &FINISH_UPGRADE,
    &INIT,
    &DIAGNOSTICS,
    &BACKUP,
    &SCHEDULE,
    &MIRROR,
    &QUOTAS,
    &QUOTA,
    &INDEX,
    &DASHBOARD,
    &LIVE,
    &READY,
    &METRICS,
    &OPEN_API,
    &VERSION,
    &ENABLE,
    &DISABLE,
    &TOKEN,
    &WHO_AM_I,
    &USERS,
    &USER,
    &ROLES,
    &ROLE,
    &SIGNING_KEYS,
    &SIGNING_KEY,
];
