//! Authentication and roles on real servers.

mod cluster;
mod fixture;
mod jwt;
mod node;
mod rotation;
mod routes;
mod support;
