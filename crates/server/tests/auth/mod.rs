//! Authentication and roles on real servers.

mod cluster;
mod fixture;
mod jwt;
mod node;
mod rotation;
mod routed;
mod router;
mod router_trust;
pub(crate) mod routes;
mod sessions;
mod support;
