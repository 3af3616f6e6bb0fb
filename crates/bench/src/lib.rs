//! The load generator of `ringfort bench`. It runs the same workload against Ringfort (HTTP, gRPC, the client library), etcd and Redis,
//! and measures the latency and the server's cost per operation.
//!
//! The load generator uses one thread, because the server under test shares the machine. Each connection is a *lane*: a task that sends
//! the next operation, waits for the complete response, checks it and records the latency. A lane has one open operation.
//!
//! ```text
//!  workload ──operation──► lane 0 ──► connection ──► server
//!     ▲                    lane 1 ──► …
//!   pacer (open loop)      lane n ──► …
//!                            └──► recorder: histogram per kind, errors by code
//! ```
//!
//! # Invariants
//! - Every response is checked: its status, the length of a value, and whether the value belongs to the key. An unexpected response
//!   counts as an error, not as an operation.
//! - In a closed loop, a latency begins when the request is passed to the socket. In an open loop (`--rate`), it begins when the
//!   operation was *due*. A stalled server therefore cannot hide requests that were sent late (coordinated omission).
//! - The measurement covers all operations that start after the warm-up. Open operations are awaited at the end, and this time is part
//!   of the run. The costs of the server are read at the beginning and at the end of the measurement.
//! - All keys have a special prefix. A run removes the keys that it wrote (see `clean`), unless `--keep` is set or they existed before.
//!
//! Not included: pipelining of HTTP and RESP, several threads, and TLS for gRPC and RESP.

mod arguments;
mod clean;
mod command;
mod cost;
mod drive;
mod drivers;
mod pace;
mod progress;
mod record;
mod report;
mod watchers;
mod workload;

pub use arguments::{Arguments, Distribution, Output, Protocol, TargetKind, UsageError, Workload};
pub use command::{execute, execute_with};
pub use report::{Latency, Report, ServerCost, Watched};
