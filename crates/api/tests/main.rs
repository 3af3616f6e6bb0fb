//! The HTTP API against a backend in memory, through streams in memory, in virtual time: what a test waits for, it awaits,
//! and a timeout of seconds takes no time.

// Helpers of tests are tests.
#![allow(clippy::unwrap_used)]

mod asked;
mod auth;
mod batch;
mod changes;
mod client;
mod cluster;
mod dashboard;
mod documents;
mod fake;
mod frames;
mod grpc;
mod http2;
mod kv;
mod leaving;
mod libraries;
mod list;
mod overload;
mod property;
mod protobuf;
mod raw;
mod refused;
mod slow;
mod stream;
