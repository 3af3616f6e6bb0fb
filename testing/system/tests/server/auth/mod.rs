//! Authentication and roles on real servers.

mod cluster;
mod fixture;
mod jwt;
mod node;
mod old_password;
mod provider;
mod rotation;
pub(crate) mod routed;
mod router;
mod router_trust;
pub(crate) mod routes;
mod sessions;
pub(crate) mod support;
