//! The API: it speaks HTTP and gRPC to clients, over a [`Backend`]: the traits [`Keys`], [`Administration`] and [`Serving`]. The API
//! knows its protocol and nothing of storage; a backend knows no protocol.

mod access;
mod backend;
mod budget;
mod connection_memory;
mod consumers;
pub mod diagnostics;
mod grpc;
mod http;
mod notes;
mod quotas;
mod reader;
mod recording;
mod redis_recording;
mod rules;
mod upstream;
mod walks;
mod watcher;
mod watchers;

pub use access::Permission;
pub use backend::{
    Administration, Backend, ClusterUpdate, Keys, MetricsFormat, Observation, OperationKind,
    Serving, Stream, Watching, scan_by_pages,
};
pub use budget::{Budget, Reservation};
pub use connection_memory::{Charge, ConnectionMemory};
pub use grpc::{METHODS, MethodInfo, v1};
pub use http::connection::footprint::is_multiplexed;
pub use http::request::parse_txn_file;
pub use http::{
    BuildInfo, ConnectionError, Hosts, HttpApi, HttpOptions, OPENAPI, ROUTES, RouteInfo, Surface,
};
pub use quotas::{QuotasReport, quota_warnings};
pub use redis_recording::{RedisDetails, RedisRecorder};
pub use rules::cursor::key_of_cursor;
pub use upstream::{ACCOUNTS_FOR_ROUTERS, CLUSTER_FOR_ROUTERS, LocalFuture, Upstream, refusal_of};
pub use watchers::Watchers;
