//! Sends calls to the leader of their shard, and around nodes that have failed.
//!
//! ```text
//!   execute ── chooses by ──► map ──► node (connections, circuit breaker, result of the last check)
//!                              ▲       ▲
//!                        refresh ◄── monitor (background task; without it, calls refresh the map)
//! ```

mod execute;
mod health;
mod map;
mod monitor;
mod node;
pub(crate) mod node_address;
mod primary;
mod refresh;
mod schedule;
mod standing;
mod state;

pub use health::{Health, NodeHealth};
pub(crate) use state::{Mode, Routing, Settings};
