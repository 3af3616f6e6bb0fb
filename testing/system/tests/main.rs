//! The system tests: real processes of the executable. `cargo xtask system-tests` runs them against an optimized build.
//!
//! - [`server`]: nodes, clusters and routers, through their protocols.
//! - [`command_line`]: the commands of the executable, and what operators do with them.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod command_line;
mod server;
