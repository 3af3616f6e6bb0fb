//! Tests of the client with a fake server.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod auth;
mod changes;
mod fake;
mod keys;
mod retries;
mod routes;
mod tls;
