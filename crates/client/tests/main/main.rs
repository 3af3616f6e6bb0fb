//! Tests of the client with a fake server.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod auth;
mod changes;
mod consumer;
mod defaults;
mod failover;
mod fake;
mod gateway;
mod http2;
mod keys;
mod lock;
mod nodes;
mod retries;
mod routes;
mod scan;
mod sessions;
mod slow_nodes;
mod tls;
mod tokens;
mod watch;
