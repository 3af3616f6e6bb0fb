//! The routes: which there are, which methods and query parameters each knows, and which of them a path names.
//!
//! The table is what permissions, 405 and the refusal of unknown parameters go by, and what `openapi.json` is checked against.

use http::Method;
use ringfort_auth::Verb;
use ringfort_request::{Code, Refusal};

use crate::OperationKind;
use crate::access::Permission;
use crate::upstream::{ACCOUNTS_FOR_ROUTERS, CLUSTER_FOR_ROUTERS};

/// A route that exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route<'a> {
    /// `/v1/kv/{key}`, with the key as it stands in the path.
    Key(&'a str),
    /// `/v1/increment/{key}`.
    Increment(&'a str),
    /// `/v1/expire/{key}`.
    Expire(&'a str),
    /// `/v1/kv`.
    List,
    /// `/v1/count`.
    Count,
    /// `/v1/delete`.
    DeleteRange,
    /// `/v1/batch`.
    Batch,
    /// `/v1/txn`.
    Txn,
    /// `/v1/watch`.
    Watch,
    /// `/v1/channels`.
    Channels,
    /// `/v1/channels/{name}`.
    Channel(&'a str),
    /// A route under `/v1/streams`.
    Stream(StreamRoute<'a>),
    /// `/v1/sessions`.
    Sessions,
    /// `/v1/cluster`.
    Cluster,
    /// `/v1/cluster/nodes`.
    Nodes,
    /// `/v1/cluster/shards`.
    Shards,
    /// `/v1/cluster/map`.
    Map,
    /// `/v1/cluster/route`.
    WhereIs,
    /// `/v1/cluster/nodes/{id}`, with the id as it stands in the path.
    Node(&'a str),
    /// `/v1/cluster/nodes/{id}/drain`.
    Drain(&'a str),
    /// `/v1/cluster/settings`.
    Settings,
    /// `/v1/cluster/upgrade/finish`.
    FinishUpgrade,
    /// `/v1/cluster/init`.
    Init,
    /// `/v1/diagnostics`.
    Diagnostics,
    /// A route under `/v1/auth`.
    Auth(AuthRoute<'a>),
    /// `/`.
    Index,
    /// `/livez`.
    Live,
    /// `/readyz`.
    Ready,
    /// `/metrics`.
    Metrics,
    /// `/openapi.json`.
    OpenApi,
    /// `/version`.
    Version,
    /// [`ACCOUNTS_FOR_ROUTERS`].
    AccountsForRouters,
    /// [`CLUSTER_FOR_ROUTERS`].
    ClusterForRouters,
}

/// A route under `/v1/streams`, with the names of the stream and the group as they stand in the path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamRoute<'a> {
    Messages(&'a str),
    Info(&'a str),
    Group(&'a str, &'a str),
    Claim(&'a str, &'a str),
    Ack(&'a str, &'a str),
}

/// A route under `/v1/auth`. Names are as they stand in the path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AuthRoute<'a> {
    Enable,
    Disable,
    Token,
    WhoAmI,
    Users,
    User(&'a str),
    Roles,
    Role(&'a str),
    Keys,
    Key(&'a str),
}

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

const KEY: RouteInfo = RouteInfo {
    path: "/v1/kv/{key}",
    permission: Permission::Keys,
    allow: "GET, HEAD, PUT, DELETE",
    methods: &[
        ("GET", &["consistency"]),
        ("HEAD", &["consistency"]),
        ("PUT", &["ttl"]),
        ("DELETE", &[]),
    ],
};

const INCREMENT: RouteInfo = RouteInfo {
    methods: &[("POST", &["by", "min", "max", "ttl"])],
    ..post("/v1/increment/{key}", Permission::Keys)
};

const EXPIRE: RouteInfo =
    RouteInfo { methods: &[("POST", &["ttl"])], ..post("/v1/expire/{key}", Permission::Keys) };

const LIST_PARAMETERS: &[&str] = &[
    "prefix",
    "start",
    "end",
    "limit",
    "cursor",
    "keys_only",
    "consistency",
    "encoding",
    "delimiter",
    "reverse",
];

const LIST: RouteInfo =
    get("/v1/kv", Permission::Keys, &[("GET", LIST_PARAMETERS), ("HEAD", LIST_PARAMETERS)]);

const COUNT_PARAMETERS: &[&str] = &["prefix", "start", "end", "cursor", "consistency"];

const COUNT: RouteInfo =
    get("/v1/count", Permission::Keys, &[("GET", COUNT_PARAMETERS), ("HEAD", COUNT_PARAMETERS)]);

const BATCH: RouteInfo = RouteInfo {
    path: "/v1/batch",
    permission: Permission::Keys,
    allow: "POST",
    methods: &[("POST", &["encoding"])],
};

const TXN: RouteInfo = RouteInfo { path: "/v1/txn", ..BATCH };

const WATCH: RouteInfo = RouteInfo {
    path: "/v1/watch",
    permission: Permission::Keys,
    allow: "GET",
    methods: &[("GET", &["prefix", "key", "from", "keys_only", "encoding"])],
};

const CHANNELS: RouteInfo = RouteInfo {
    path: "/v1/channels",
    methods: &[("GET", &["prefix", "from", "encoding"])],
    ..WATCH
};

const CHANNEL: RouteInfo = RouteInfo {
    path: "/v1/channels/{name}",
    allow: "GET, POST",
    methods: &[("GET", &["from", "encoding"]), ("POST", &[])],
    ..WATCH
};

const STREAM: RouteInfo = RouteInfo {
    path: "/v1/streams/{name}",
    permission: Permission::Keys,
    allow: "GET, POST, DELETE",
    methods: &[
        ("GET", &["after", "limit", "wait", "encoding"]),
        ("POST", &["ttl"]),
        ("DELETE", &[]),
    ],
};

const STREAM_INFO: RouteInfo = get("/v1/streams/{name}/info", Permission::Keys, PLAIN);
const GROUP: RouteInfo = RouteInfo {
    path: "/v1/streams/{name}/groups/{group}",
    allow: "DELETE",
    methods: &[("DELETE", &[])],
    ..STREAM
};
const ACK: RouteInfo = post("/v1/streams/{name}/groups/{group}/ack", Permission::Keys);

const CLAIM: RouteInfo = RouteInfo {
    path: "/v1/streams/{name}/groups/{group}/claim",
    methods: &[("POST", &["limit", "lease", "wait", "encoding"])],
    ..ACK
};

const SHARDS: RouteInfo =
    get("/v1/cluster/shards", Permission::Identity, &[("GET", &["node"]), ("HEAD", &["node"])]);

const WHERE_IS: RouteInfo = get(
    "/v1/cluster/route",
    Permission::Identity,
    &[("GET", &["key", "encoding"]), ("HEAD", &["key", "encoding"])],
);

const DIAGNOSTICS: RouteInfo =
    get("/v1/diagnostics", FOR_CLUSTER, &[("GET", &["node", "full"]), ("HEAD", &["node", "full"])]);

const NODE: RouteInfo = RouteInfo {
    path: "/v1/cluster/nodes/{id}",
    permission: FOR_CLUSTER,
    allow: "PATCH, DELETE",
    methods: &[("PATCH", &["dry_run"]), ("DELETE", &["dry_run"])],
};

const DRAIN: RouteInfo = RouteInfo {
    path: "/v1/cluster/nodes/{id}/drain",
    permission: FOR_CLUSTER,
    allow: "POST, DELETE",
    methods: &[("POST", &["dry_run"]), ("DELETE", &["dry_run"])],
};

const SETTINGS: RouteInfo = RouteInfo {
    path: "/v1/cluster/settings",
    permission: FOR_CLUSTER,
    allow: "GET, HEAD, PATCH",
    methods: &[("GET", &[]), ("HEAD", &[]), ("PATCH", &["dry_run"])],
};

const FINISH_UPGRADE: RouteInfo = RouteInfo {
    methods: &[("POST", &["dry_run"])],
    ..post("/v1/cluster/upgrade/finish", FOR_CLUSTER)
};

const DELETE_RANGE: RouteInfo = post("/v1/delete", Permission::Keys);
const SESSIONS: RouteInfo = post("/v1/sessions", Permission::Identity);
const INIT: RouteInfo = post("/v1/cluster/init", FOR_CLUSTER);

const CLUSTER: RouteInfo = get("/v1/cluster", FOR_CLUSTER, PLAIN);
const NODES: RouteInfo = get("/v1/cluster/nodes", Permission::Identity, PLAIN);
const MAP: RouteInfo = get("/v1/cluster/map", Permission::Identity, PLAIN);
const INDEX: RouteInfo = get("/", Permission::Public, PLAIN);
const LIVE: RouteInfo = get("/livez", Permission::Public, PLAIN);
const READY: RouteInfo =
    get("/readyz", Permission::Public, &[("GET", &["caught_up"]), ("HEAD", &["caught_up"])]);
const METRICS: RouteInfo = get("/metrics", Permission::Verb(Verb::Metrics), PLAIN);
const OPEN_API: RouteInfo = get("/openapi.json", Permission::Identity, PLAIN);
const VERSION: RouteInfo = get("/version", Permission::Public, PLAIN);

/// Not a part of the API.
const INTERNAL: RouteInfo = get("/internal/{name}", Permission::Identity, PLAIN);

const ENABLE: RouteInfo = post("/v1/auth/enable", FOR_AUTH);
const DISABLE: RouteInfo = post("/v1/auth/disable", FOR_AUTH);
const TOKEN: RouteInfo = post("/v1/auth/token", Permission::Identity);
const WHO_AM_I: RouteInfo = get("/v1/auth/whoami", Permission::Identity, PLAIN);
const USERS: RouteInfo = get("/v1/auth/users", FOR_AUTH, PLAIN);
const ROLES: RouteInfo = get("/v1/auth/roles", FOR_AUTH, PLAIN);

const USER: RouteInfo = RouteInfo {
    path: "/v1/auth/users/{name}",
    permission: FOR_AUTH,
    allow: "GET, HEAD, PUT, DELETE",
    methods: &[("GET", &[]), ("HEAD", &[]), ("PUT", &[]), ("DELETE", &[])],
};

const ROLE: RouteInfo = RouteInfo { path: "/v1/auth/roles/{name}", ..USER };

const SIGNING_KEYS: RouteInfo = RouteInfo {
    path: "/v1/auth/keys",
    permission: FOR_AUTH,
    allow: "GET, HEAD, POST",
    methods: &[("GET", &[]), ("HEAD", &[]), ("POST", &[])],
};

const SIGNING_KEY: RouteInfo = RouteInfo {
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
pub const ROUTES: [&RouteInfo; 44] = [
    &KEY,
    &INCREMENT,
    &EXPIRE,
    &LIST,
    &COUNT,
    &DELETE_RANGE,
    &BATCH,
    &TXN,
    &WATCH,
    &CHANNELS,
    &CHANNEL,
    &STREAM,
    &STREAM_INFO,
    &GROUP,
    &CLAIM,
    &ACK,
    &SESSIONS,
    &CLUSTER,
    &NODES,
    &SHARDS,
    &MAP,
    &WHERE_IS,
    &NODE,
    &DRAIN,
    &SETTINGS,
    &FINISH_UPGRADE,
    &INIT,
    &DIAGNOSTICS,
    &INDEX,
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

/// Paths that are reserved for later versions.
const RESERVED: [&str; 2] = ["/v1/ns", "/v1/backup"];

impl<'a> Route<'a> {
    /// The route that a path names.
    pub(crate) fn find(path: &'a str) -> Result<Self, Refusal> {
        if let Some(key) = path.strip_prefix("/v1/kv/") {
            return Ok(Self::Key(key));
        }
        if let Some(key) = path.strip_prefix("/v1/increment/") {
            return Ok(Self::Increment(key));
        }
        if let Some(key) = path.strip_prefix("/v1/expire/") {
            return Ok(Self::Expire(key));
        }
        if let Some(name) = path.strip_prefix("/v1/channels/") {
            return Ok(Self::Channel(name));
        }
        if let Some(rest) = path.strip_prefix("/v1/streams/") {
            return StreamRoute::find(rest).map(Self::Stream);
        }
        Ok(match path {
            "/v1/watch" => Self::Watch,
            "/v1/channels" => Self::Channels,
            "/v1/kv" => Self::List,
            "/v1/count" => Self::Count,
            "/v1/delete" => Self::DeleteRange,
            "/v1/batch" => Self::Batch,
            "/v1/txn" => Self::Txn,
            "/v1/sessions" => Self::Sessions,
            "/v1/cluster" => Self::Cluster,
            "/v1/cluster/nodes" => Self::Nodes,
            "/v1/cluster/shards" => Self::Shards,
            "/v1/cluster/map" => Self::Map,
            "/v1/cluster/route" => Self::WhereIs,
            "/v1/cluster/settings" => Self::Settings,
            "/v1/cluster/upgrade/finish" => Self::FinishUpgrade,
            "/v1/cluster/init" => Self::Init,
            "/v1/diagnostics" => Self::Diagnostics,
            "/" => Self::Index,
            "/livez" => Self::Live,
            "/readyz" => Self::Ready,
            "/metrics" => Self::Metrics,
            "/openapi.json" => Self::OpenApi,
            "/version" => Self::Version,
            _ => {
                let found = Self::find_node(path).or_else(|| AuthRoute::find(path).map(Self::Auth));
                return found.ok_or_else(|| unknown(path));
            }
        })
    }

    /// A route that exists only for routers.
    pub(crate) fn find_internal(path: &str) -> Option<Self> {
        match path {
            ACCOUNTS_FOR_ROUTERS => Some(Self::AccountsForRouters),
            CLUSTER_FOR_ROUTERS => Some(Self::ClusterForRouters),
            _ => None,
        }
    }

    /// Whether a router has a node answer it.
    pub(crate) fn is_relayed(self) -> bool {
        matches!(self, Self::Auth(_)) || self.info().path.starts_with("/v1/cluster")
    }

    fn find_node(path: &'a str) -> Option<Self> {
        let rest = path.strip_prefix("/v1/cluster/nodes/")?;
        match rest.split_once('/') {
            None if !rest.is_empty() => Some(Self::Node(rest)),
            Some((id, "drain")) if !id.is_empty() => Some(Self::Drain(id)),
            _ => None,
        }
    }

    /// What a request with a method counts as in metrics.
    pub(crate) fn kind(self, method: &Method) -> OperationKind {
        match (self, method) {
            (Self::Key(_), &Method::PUT) => OperationKind::Put,
            (Self::Key(_), &Method::DELETE) => OperationKind::Delete,
            (Self::Key(_), _) => OperationKind::Get,
            (Self::Increment(_), _) => OperationKind::Increment,
            (Self::Expire(_), _) => OperationKind::Expire,
            (Self::List, _) => OperationKind::List,
            (Self::Count, _) => OperationKind::Count,
            (Self::DeleteRange, _) => OperationKind::DeleteRange,
            (Self::Batch, _) => OperationKind::Batch,
            (Self::Txn, _) => OperationKind::Txn,
            (Self::Channel(_), &Method::POST) => OperationKind::Publish,
            (Self::Watch | Self::Channels | Self::Channel(_), _) => OperationKind::Watch,
            (Self::Stream(StreamRoute::Messages(_)), &Method::POST) => OperationKind::Append,
            (Self::Stream(_), _) => OperationKind::Stream,
            _ => OperationKind::Other,
        }
    }

    /// Whether a health listener serves it.
    pub(crate) fn is_health(self) -> bool {
        matches!(self, Self::Live | Self::Ready | Self::Metrics)
    }

    /// What the table says of it.
    pub(crate) fn info(self) -> &'static RouteInfo {
        match self {
            Self::Key(_) => &KEY,
            Self::Increment(_) => &INCREMENT,
            Self::Expire(_) => &EXPIRE,
            Self::List => &LIST,
            Self::Count => &COUNT,
            Self::DeleteRange => &DELETE_RANGE,
            Self::Batch => &BATCH,
            Self::Txn => &TXN,
            Self::Watch => &WATCH,
            Self::Channels => &CHANNELS,
            Self::Channel(_) => &CHANNEL,
            Self::Stream(StreamRoute::Messages(_)) => &STREAM,
            Self::Stream(StreamRoute::Info(_)) => &STREAM_INFO,
            Self::Stream(StreamRoute::Group(..)) => &GROUP,
            Self::Stream(StreamRoute::Claim(..)) => &CLAIM,
            Self::Stream(StreamRoute::Ack(..)) => &ACK,
            Self::Sessions => &SESSIONS,
            Self::Cluster => &CLUSTER,
            Self::Nodes => &NODES,
            Self::Shards => &SHARDS,
            Self::Map => &MAP,
            Self::WhereIs => &WHERE_IS,
            Self::Node(_) => &NODE,
            Self::Drain(_) => &DRAIN,
            Self::Settings => &SETTINGS,
            Self::FinishUpgrade => &FINISH_UPGRADE,
            Self::Init => &INIT,
            Self::Diagnostics => &DIAGNOSTICS,
            Self::Auth(route) => route.info(),
            Self::Index => &INDEX,
            Self::Live => &LIVE,
            Self::Ready => &READY,
            Self::Metrics => &METRICS,
            Self::OpenApi => &OPEN_API,
            Self::Version => &VERSION,
            Self::AccountsForRouters | Self::ClusterForRouters => &INTERNAL,
        }
    }
}

impl<'a> StreamRoute<'a> {
    fn find(rest: &'a str) -> Result<Self, Refusal> {
        Ok(match Vec::from_iter(rest.splitn(5, '/'))[..] {
            [name] => Self::Messages(name),
            [name, "info"] => Self::Info(name),
            [name, "groups", group] => Self::Group(name, group),
            [name, "groups", group, "claim"] => Self::Claim(name, group),
            [name, "groups", group, "ack"] => Self::Ack(name, group),
            _ => {
                return Err(Refusal::new(
                    Code::RouteNotFound,
                    "a stream has no such route; a / in a name is written %2F",
                ));
            }
        })
    }
}

impl<'a> AuthRoute<'a> {
    fn find(path: &'a str) -> Option<Self> {
        let rest = path.strip_prefix("/v1/auth/")?;
        Some(match (rest, rest.split_once('/')) {
            ("enable", _) => Self::Enable,
            ("disable", _) => Self::Disable,
            ("token", _) => Self::Token,
            ("whoami", _) => Self::WhoAmI,
            ("users", _) => Self::Users,
            ("roles", _) => Self::Roles,
            ("keys", _) => Self::Keys,
            (_, Some((_, name))) if name.is_empty() || name.contains('/') => return None,
            (_, Some(("users", name))) => Self::User(name),
            (_, Some(("roles", name))) => Self::Role(name),
            (_, Some(("keys", id))) => Self::Key(id),
            _ => return None,
        })
    }

    fn info(self) -> &'static RouteInfo {
        match self {
            Self::Enable => &ENABLE,
            Self::Disable => &DISABLE,
            Self::Token => &TOKEN,
            Self::WhoAmI => &WHO_AM_I,
            Self::Users => &USERS,
            Self::User(_) => &USER,
            Self::Roles => &ROLES,
            Self::Role(_) => &ROLE,
            Self::Keys => &SIGNING_KEYS,
            Self::Key(_) => &SIGNING_KEY,
        }
    }
}

/// The refusal of a path that names no route.
pub(crate) fn unknown(path: &str) -> Refusal {
    let reserved = RESERVED.iter().any(|known| {
        path.strip_prefix(known).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    });
    let shown: String = path.chars().take(100).collect();
    let detail = if reserved {
        format!("{shown:?} is reserved for a later version")
    } else {
        format!("there is no route {shown:?}")
    };
    Refusal::new(Code::RouteNotFound, detail)
}

#[cfg(test)]
mod tests;
