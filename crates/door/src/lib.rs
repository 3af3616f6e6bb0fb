//! Doors: what speaks HTTP and gRPC to clients, over a [`Backend`]: the traits [`Keys`], [`Administration`] and [`Serving`]. A door
//! knows its protocol and nothing of storage; a backend knows no protocol.

mod access;
mod backend;
mod grpc;
mod http;
mod rules;
mod upstream;

pub use access::Permission;
pub use backend::{
    Administration, Backend, ClusterReport, ClusterUpdate, Keys, MetricsFormat, Observation,
    OperationKind, RecoveryView, Serving, UpgradeView,
};
pub use grpc::{METHODS, MethodInfo, v1};
pub use http::{
    BuildInfo, ConnectionError, Hosts, HttpDoor, HttpOptions, OPENAPI, ROUTES, RouteInfo, Surface,
};
pub use upstream::{ACCOUNTS_FOR_ROUTERS, CLUSTER_FOR_ROUTERS, LocalFuture, Upstream, refusal_of};
