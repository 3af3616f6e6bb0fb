//! Doors: what speaks HTTP and gRPC to clients, over one [`Backend`] trait. A door knows its protocol and nothing of storage; what
//! stands behind the trait knows no protocol.

mod access;
mod backend;
mod grpc;
mod http;
mod rules;
mod upstream;

pub use access::Permission;
pub use backend::{
    Backend, ClusterReport, ClusterUpdate, MetricsFormat, Observation, OperationKind, RecoveryView,
    UpgradeView,
};
pub use grpc::{METHODS, MethodInfo, v1};
pub use http::{
    BuildInfo, ConnectionError, Hosts, HttpDoor, HttpOptions, OPENAPI, ROUTES, RouteInfo, Surface,
};
pub use upstream::{ACCOUNTS_FOR_ROUTERS, CLUSTER_FOR_ROUTERS, LocalFuture, Upstream, refusal_of};
