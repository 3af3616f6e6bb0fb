//! The routes: which there are, and which of them a path names.

use http::Method;
use ringfort_request::{Code, JobState, Refusal};

use crate::OperationKind;
use crate::upstream::{ACCOUNTS_FOR_ROUTERS, CLUSTER_FOR_ROUTERS};

pub use table::{ROUTES, RouteInfo};

mod table;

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
    /// `/v1/redis`.
    Redis,
    /// `/v1/watch`.
    Watch,
    /// `/v1/channels`.
    Channels,
    /// `/v1/channels/{name}`.
    Channel(&'a str),
    /// `/v1/streams`.
    Streams,
    /// A route under `/v1/streams`.
    Stream(StreamRoute<'a>),
    /// `/v1/sessions`.
    Sessions,
    /// `/v1/cluster`.
    Cluster,
    /// `/v1/cluster/overview`.
    Overview,
    /// `/v1/cluster/samples`.
    Samples,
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
    /// `/v1/cluster/nodes/{id}/cordon`.
    Cordon(&'a str),
    /// `/v1/cluster/settings`.
    Settings,
    /// `/v1/cluster/upgrade/finish`.
    FinishUpgrade,
    /// `/v1/cluster/init`.
    Init,
    /// `/v1/diagnostics`.
    Diagnostics,
    /// `/v1/backup`.
    Backup,
    /// `/v1/backup/schedule`.
    Schedule,
    /// `/v1/mirror`.
    Mirror,
    /// `/v1/quotas`.
    Quotas,
    /// `/v1/quotas/{name}`.
    Quota(&'a str),
    ///  A route under `/v1/auth`.
    Auth(AuthRoute<'a>),
    /// `/`.
    Index,
    /// `/ui/`, and `/ui`.
    Dashboard,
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
    /// One message, with its id.
    Message(&'a str, &'a str),
    Group(&'a str, &'a str),
    Claim(&'a str, &'a str),
    Settings(&'a str),
    Trim(&'a str),
    Listing(&'a str, &'a str, JobState),
    Step(&'a str, &'a str, GroupStep),
}

/// A POST that changes some messages of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GroupStep {
    Ack,
    Extend,
    Release,
    Retry,
    Discard,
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

/// Paths that are reserved for later versions.
const RESERVED: [&str; 1] = ["/v1/ns"];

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
        if let Some(name) = path.strip_prefix("/v1/quotas/") {
            return Ok(Self::Quota(name));
        }
        Ok(match path {
            "/v1/watch" => Self::Watch,
            "/v1/channels" => Self::Channels,
            "/v1/streams" => Self::Streams,
            "/v1/kv" => Self::List,
            "/v1/count" => Self::Count,
            "/v1/delete" => Self::DeleteRange,
            "/v1/batch" => Self::Batch,
            "/v1/txn" => Self::Txn,
            "/v1/redis" => Self::Redis,
            "/v1/sessions" => Self::Sessions,
            "/v1/cluster" => Self::Cluster,
            "/v1/cluster/overview" => Self::Overview,
            "/v1/cluster/samples" => Self::Samples,
            "/v1/cluster/nodes" => Self::Nodes,
            "/v1/cluster/shards" => Self::Shards,
            "/v1/cluster/map" => Self::Map,
            "/v1/cluster/route" => Self::WhereIs,
            "/v1/cluster/settings" => Self::Settings,
            "/v1/cluster/upgrade/finish" => Self::FinishUpgrade,
            "/v1/cluster/init" => Self::Init,
            "/v1/diagnostics" => Self::Diagnostics,
            "/v1/backup" => Self::Backup,
            "/v1/backup/schedule" => Self::Schedule,
            "/v1/mirror" => Self::Mirror,
            "/v1/quotas" => Self::Quotas,
            "/" => Self::Index,
            "/ui" | "/ui/" => Self::Dashboard,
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
        matches!(
            self,
            Self::Auth(_) | Self::Schedule | Self::Mirror | Self::Quotas | Self::Quota(_)
        ) || self.info().path.starts_with("/v1/cluster")
    }

    fn find_node(path: &'a str) -> Option<Self> {
        let rest = path.strip_prefix("/v1/cluster/nodes/")?;
        match rest.split_once('/') {
            None if !rest.is_empty() => Some(Self::Node(rest)),
            Some((id, "drain")) if !id.is_empty() => Some(Self::Drain(id)),
            Some((id, "cordon")) if !id.is_empty() => Some(Self::Cordon(id)),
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
            (Self::Redis, _) => OperationKind::Redis,
            (Self::Channel(_), &Method::POST) => OperationKind::Publish,
            (Self::Watch | Self::Channels | Self::Channel(_), _) => OperationKind::Watch,
            (Self::Stream(StreamRoute::Messages(_)), &Method::POST) => OperationKind::Append,
            (Self::Stream(_) | Self::Streams, _) => OperationKind::Stream,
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
            Self::Key(_) => &table::KEY,
            Self::Increment(_) => &table::INCREMENT,
            Self::Expire(_) => &table::EXPIRE,
            Self::List => &table::LIST,
            Self::Count => &table::COUNT,
            Self::DeleteRange => &table::DELETE_RANGE,
            Self::Batch => &table::BATCH,
            Self::Txn => &table::TXN,
            Self::Redis => &table::REDIS,
            Self::Watch => &table::WATCH,
            Self::Channels => &table::CHANNELS,
            Self::Channel(_) => &table::CHANNEL,
            Self::Stream(route) => route.info(),
            Self::Streams => &table::STREAMS,
            Self::Sessions => &table::SESSIONS,
            Self::Overview => &table::OVERVIEW,
            Self::Samples => &table::SAMPLES,
            Self::Dashboard => &table::DASHBOARD,
            Self::Cluster => &table::CLUSTER,
            Self::Nodes => &table::NODES,
            Self::Shards => &table::SHARDS,
            Self::Map => &table::MAP,
            Self::WhereIs => &table::WHERE_IS,
            Self::Node(_) => &table::NODE,
            Self::Drain(_) => &table::DRAIN,
            Self::Cordon(_) => &table::CORDON,
            Self::Settings => &table::SETTINGS,
            Self::FinishUpgrade => &table::FINISH_UPGRADE,
            Self::Init => &table::INIT,
            Self::Diagnostics => &table::DIAGNOSTICS,
            Self::Backup => &table::BACKUP,
            Self::Schedule => &table::SCHEDULE,
            Self::Mirror => &table::MIRROR,
            Self::Quotas => &table::QUOTAS,
            Self::Quota(_) => &table::QUOTA,
            Self::Auth(route) => route.info(),
            Self::Index => &table::INDEX,
            Self::Live => &table::LIVE,
            Self::Ready => &table::READY,
            Self::Metrics => &table::METRICS,
            Self::OpenApi => &table::OPEN_API,
            Self::Version => &table::VERSION,
            Self::AccountsForRouters | Self::ClusterForRouters => &table::INTERNAL,
        }
    }
}

impl<'a> StreamRoute<'a> {
    /// The names of the stream and of the group.
    pub(crate) fn names(self) -> (&'a str, Option<&'a str>) {
        match self {
            Self::Messages(name)
            | Self::Info(name)
            | Self::Message(name, _)
            | Self::Settings(name)
            | Self::Trim(name) => (name, None),
            Self::Group(name, group)
            | Self::Claim(name, group)
            | Self::Listing(name, group, _)
            | Self::Step(name, group, _) => (name, Some(group)),
        }
    }

    fn info(self) -> &'static RouteInfo {
        match self {
            Self::Messages(_) => &table::STREAM,
            Self::Info(_) => &table::STREAM_INFO,
            Self::Message(..) => &table::MESSAGE,
            Self::Settings(_) => &table::STREAM_SETTINGS,
            Self::Trim(_) => &table::TRIM,
            Self::Group(..) => &table::GROUP,
            Self::Claim(..) => &table::CLAIM,
            Self::Listing(.., JobState::Backlog) => &table::BACKLOG,
            Self::Listing(.., JobState::Delayed) => &table::DELAYED,
            Self::Listing(.., JobState::Pending) => &table::PENDING,
            Self::Listing(.., JobState::Waiting) => &table::WAITING,
            Self::Listing(.., JobState::Dead) => &table::DEAD,
            Self::Step(.., GroupStep::Ack) => &table::ACK,
            Self::Step(.., GroupStep::Extend) => &table::EXTEND,
            Self::Step(.., GroupStep::Release) => &table::RELEASE,
            Self::Step(.., GroupStep::Retry) => &table::RETRY,
            Self::Step(.., GroupStep::Discard) => &table::DISCARD,
        }
    }

    fn find(rest: &'a str) -> Result<Self, Refusal> {
        Ok(match Vec::from_iter(rest.splitn(5, '/'))[..] {
            [name] => Self::Messages(name),
            [name, "info"] => Self::Info(name),
            [name, "groups", group] => Self::Group(name, group),
            [name, "groups", group, "claim"] => Self::Claim(name, group),
            [name, "messages", id] => Self::Message(name, id),
            [name, "settings"] => Self::Settings(name),
            [name, "trim"] => Self::Trim(name),
            [name, "groups", group, "backlog"] => Self::Listing(name, group, JobState::Backlog),
            [name, "groups", group, "delayed"] => Self::Listing(name, group, JobState::Delayed),
            [name, "groups", group, "pending"] => Self::Listing(name, group, JobState::Pending),
            [name, "groups", group, "waiting"] => Self::Listing(name, group, JobState::Waiting),
            [name, "groups", group, "dead"] => Self::Listing(name, group, JobState::Dead),
            [name, "groups", group, "ack"] => Self::Step(name, group, GroupStep::Ack),
            [name, "groups", group, "extend"] => Self::Step(name, group, GroupStep::Extend),
            [name, "groups", group, "release"] => Self::Step(name, group, GroupStep::Release),
            [name, "groups", group, "retry"] => Self::Step(name, group, GroupStep::Retry),
            [name, "groups", group, "discard"] => Self::Step(name, group, GroupStep::Discard),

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
            Self::Enable => &table::ENABLE,
            Self::Disable => &table::DISABLE,
            Self::Token => &table::TOKEN,
            Self::WhoAmI => &table::WHO_AM_I,
            Self::Users => &table::USERS,
            Self::User(_) => &table::USER,
            Self::Roles => &table::ROLES,
            Self::Role(_) => &table::ROLE,
            Self::Keys => &table::SIGNING_KEYS,
            Self::Key(_) => &table::SIGNING_KEY,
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
