//! The methods: their paths, their permissions and the size of their messages.

use ringfort_auth::Verb;
use ringfort_request::{Code, Limits, Refusal, pipe};
use ringfort_types::limits::KEY_BYTES_MAX;

use crate::OperationKind;
use crate::access::Permission::{self, Identity, Keys, Public};
use crate::rules::admission::Limit;

/// The largest message without values. A scan has four keys.
const FIELDS_BYTES_MAX: usize = 5 * KEY_BYTES_MAX;
/// The largest message of a method that needs no credentials.
const PUBLIC_BYTES_MAX: usize = 1024;

const FOR_CLUSTER: Permission = Permission::Verb(Verb::Cluster);

/// Every gRPC method that a client listener serves.
pub const METHODS: [MethodInfo; 53] = [
    row("/ringfort.v1.KV/Get", Keys, Method::Get),
    row("/ringfort.v1.KV/Put", Keys, Method::Put),
    row("/ringfort.v1.KV/Delete", Keys, Method::Delete),
    row("/ringfort.v1.KV/PutKeepingTtl", Keys, Method::PutKeepingTtl),
    row("/ringfort.v1.KV/Increment", Keys, Method::Increment),
    row("/ringfort.v1.KV/Expire", Keys, Method::Expire),
    row("/ringfort.v1.KV/Batch", Keys, Method::Batch),
    row("/ringfort.v1.KV/Txn", Keys, Method::Txn),
    row("/ringfort.v1.KV/Scan", Keys, Method::Scan),
    row("/ringfort.v1.KV/Watch", Keys, Method::Watch),
    row("/ringfort.v1.KV/List", Keys, Method::List),
    row("/ringfort.v1.KV/Count", Keys, Method::Count),
    row("/ringfort.v1.KV/DeleteRange", Keys, Method::DeleteRange),
    row("/ringfort.v1.KV/OpenSession", Identity, Method::OpenSession),
    row(pipe::PATH, Keys, Method::Pipe),
    row("/ringfort.v1.Streams/Append", Keys, Method::Append),
    row("/ringfort.v1.Streams/Read", Keys, Method::ReadStream),
    row("/ringfort.v1.Streams/GetInfo", Keys, Method::ReadStream),
    row("/ringfort.v1.Streams/ListStreams", Keys, Method::ReadStream),
    row("/ringfort.v1.Streams/SetRetention", Keys, Method::ChangeStream),
    row("/ringfort.v1.Streams/Trim", Keys, Method::ChangeStream),
    row("/ringfort.v1.Streams/DeleteStream", Keys, Method::ChangeStream),
    row("/ringfort.v1.Streams/ConfigureGroup", Keys, Method::ChangeStream),
    row("/ringfort.v1.Streams/UpdateGroup", Keys, Method::ChangeStream),
    row("/ringfort.v1.Streams/DeleteGroup", Keys, Method::ChangeStream),
    row("/ringfort.v1.Streams/Claim", Keys, Method::ChangeStream),
    row("/ringfort.v1.Streams/Ack", Keys, Method::ChangeStream),
    row("/ringfort.v1.Streams/Extend", Keys, Method::ChangeStream),
    row("/ringfort.v1.Streams/Release", Keys, Method::ChangeStream),
    row("/ringfort.v1.Streams/ListPending", Keys, Method::ReadStream),
    row("/ringfort.v1.Streams/ListDead", Keys, Method::ReadStream),
    row("/ringfort.v1.Streams/ListWaiting", Keys, Method::ReadStream),
    row("/ringfort.v1.Streams/ListDelayed", Keys, Method::ReadStream),
    row("/ringfort.v1.Streams/ListBacklog", Keys, Method::ReadStream),
    row("/ringfort.v1.Streams/Retry", Keys, Method::ChangeStream),
    row("/ringfort.v1.Streams/Discard", Keys, Method::ChangeStream),
    row("/ringfort.v1.Streams/RetryAll", Keys, Method::ChangeStream),
    row("/ringfort.v1.Streams/DiscardAll", Keys, Method::ChangeStream),
    row("/ringfort.v1.Streams/RetryIf", Keys, Method::ChangeStream),
    row("/ringfort.v1.Streams/DiscardIf", Keys, Method::ChangeStream),
    row("/ringfort.v1.Streams/FindMessage", Keys, Method::ReadStream),
    row("/ringfort.v1.Cluster/GetStatus", FOR_CLUSTER, Method::GetStatus),
    row("/ringfort.v1.Cluster/ListNodes", Identity, Method::ListNodes),
    row("/ringfort.v1.Cluster/ListShards", Identity, Method::ListShards),
    row("/ringfort.v1.Cluster/Route", Identity, Method::Route),
    row("/ringfort.v1.Cluster/DrainNode", FOR_CLUSTER, Method::DrainNode),
    row("/ringfort.v1.Cluster/CancelDrain", FOR_CLUSTER, Method::CancelDrain),
    row("/ringfort.v1.Cluster/RemoveNode", FOR_CLUSTER, Method::RemoveNode),
    row("/ringfort.v1.Cluster/UpdateSettings", FOR_CLUSTER, Method::UpdateSettings),
    row("/grpc.health.v1.Health/Check", Public, Method::CheckHealth),
    row("/grpc.health.v1.Health/Watch", Public, Method::WatchHealth),
    row("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", Identity, Method::Reflect),
    row(
        "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
        Identity,
        Method::Reflect,
    ),
];

/// One method of the table.
#[derive(Clone, Copy, Debug)]
pub struct MethodInfo {
    /// `/package.Service/Method`.
    pub path: &'static str,
    /// What a caller needs.
    pub permission: Permission,
    pub(super) method: Method,
}

const fn row(path: &'static str, permission: Permission, method: Method) -> MethodInfo {
    MethodInfo { path, permission, method }
}

/// Selects the handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Method {
    Get,
    Put,
    Delete,
    PutKeepingTtl,
    Increment,
    Expire,
    Batch,
    Txn,
    Scan,
    Watch,
    List,
    Count,
    DeleteRange,
    OpenSession,
    Pipe,
    Append,
    /// The other methods of the service `Streams` share a handler, because a router passes them on unchanged.
    ReadStream,
    ChangeStream,
    GetStatus,
    ListNodes,
    ListShards,
    Route,
    DrainNode,
    CancelDrain,
    RemoveNode,
    UpdateSettings,
    CheckHealth,
    WatchHealth,
    Reflect,
}

impl Method {
    /// What a call counts as in metrics.
    pub(super) fn kind(self) -> OperationKind {
        match self {
            Self::Get => OperationKind::Get,
            Self::Put | Self::PutKeepingTtl => OperationKind::Put,
            Self::Increment => OperationKind::Increment,
            Self::Expire => OperationKind::Expire,
            Self::Delete => OperationKind::Delete,
            Self::Batch => OperationKind::Batch,
            Self::Txn => OperationKind::Txn,
            Self::Scan | Self::List => OperationKind::List,
            Self::Watch => OperationKind::Watch,
            Self::Count => OperationKind::Count,
            Self::DeleteRange => OperationKind::DeleteRange,
            Self::Append => OperationKind::Append,
            Self::ReadStream | Self::ChangeStream => OperationKind::Stream,
            _ => OperationKind::Other,
        }
    }

    /// Whether its errors have an outcome.
    pub(super) fn may_write(self) -> bool {
        match self {
            Self::Put
            | Self::Delete
            | Self::PutKeepingTtl
            | Self::Increment
            | Self::Expire
            | Self::DeleteRange
            | Self::Batch
            | Self::Txn
            | Self::OpenSession
            | Self::Pipe
            | Self::Append
            | Self::ChangeStream
            | Self::DrainNode
            | Self::CancelDrain
            | Self::RemoveNode
            | Self::UpdateSettings => true,
            Self::Get
            | Self::Scan
            | Self::Watch
            | Self::List
            | Self::Count
            | Self::ReadStream
            | Self::GetStatus
            | Self::ListNodes
            | Self::ListShards
            | Self::Route
            | Self::CheckHealth
            | Self::WatchHealth
            | Self::Reflect => false,
        }
    }

    pub(super) fn is_health(self) -> bool {
        matches!(self, Self::CheckHealth | Self::WatchHealth)
    }

    pub(super) fn is_streaming(self) -> bool {
        matches!(self, Self::Scan | Self::Watch | Self::Pipe | Self::WatchHealth | Self::Reflect)
    }

    /// Whether its request needs admission. The others are small, and bounded by their number.
    pub(super) fn has_values(self) -> bool {
        matches!(self, Self::Put | Self::PutKeepingTtl | Self::Append | Self::Batch | Self::Txn)
    }

    /// The limit of a request message.
    pub(super) fn limit(self, limits: Limits) -> Limit {
        let (bytes_max, setting) = match self {
            Self::Put | Self::PutKeepingTtl | Self::Append => (
                limits.value_bytes_max + FIELDS_BYTES_MAX,
                "limits.max_value_bytes, and space for the other fields",
            ),
            Self::Batch | Self::Txn => (limits.request_bytes_max, "limits.max_request_bytes"),
            Self::CheckHealth | Self::WatchHealth => (PUBLIC_BYTES_MAX, "fixed"),
            Self::Pipe => (pipe::MESSAGE_BYTES_MAX, "fixed"),
            Self::List => (FIELDS_BYTES_MAX + KEY_BYTES_MAX, "fixed"),
            // The message may have 1,000 receipts.
            Self::ChangeStream => (64 << 10, "fixed"),
            _ => (FIELDS_BYTES_MAX, "fixed"),
        };
        Limit { part: "message", bytes_max, setting }
    }
}

/// The method that a path names.
pub(super) fn find(path: &str) -> Option<MethodInfo> {
    METHODS.iter().find(|info| info.path == path).copied()
}

/// The full names of all services.
pub(super) fn services() -> Vec<&'static str> {
    let mut names: Vec<_> = METHODS.iter().filter_map(|info| info.path.split('/').nth(1)).collect();
    names.dedup();
    names
}

/// The refusal of a path that names no method.
pub(super) fn unknown(path: &str) -> Refusal {
    Refusal::new(Code::RouteNotFound, format!("this listener has no method {path:.100}"))
}
