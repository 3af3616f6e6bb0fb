//! Tests of the protocol between nodes.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod divide;
mod fields;
mod fixture;
mod hostile;
mod round_trip;
mod shard_requests;
mod strategies;
