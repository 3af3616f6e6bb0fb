//! The Redis protocol and the Redis commands, without sockets, clock or disk.
//!
//! A Redis database lives in one shard, as [ordinary keys](ringfort_request::redis::keys). The shard's leader runs the commands, and logs
//! only their effects (`docs/rfd/0039-the-redis-protocol.md`).
//!
//! ```text
//!   any node                                   leader of the database
//!   bytes ─▶ Connection ── request ─▶ Round: programs run on the applied state and a buffer ─▶ one entry
//!   bytes ◀─ Connection ◀── answer ── when that entry is applied ◀─────────────────────────────────┘
//! ```
//!
//! A *program* is one command, one script or one `MULTI` block. A *request* has all programs that have arrived on a connection. A *round*
//! has the waiting requests of all connections of a shard. A program that exceeds the limits of a round runs again as a [long] program.
//!
//! # Invariants
//!
//! - A connection has one request in flight, so its replies keep their order.
//! - A request that may write keeps its session and its sequence number across retries, so it is executed at most once.
//! - A connection never answers a request whose outcome is unknown. It closes instead.
//! - A command that fails changes nothing. A program that exceeds a limit changes nothing.
//! - Work is counted, not timed, so a simulation repeats exactly. Only scripts and long programs are also timed, if there is a [`ScriptHost`].

mod buffer;
mod collection;
pub mod command;
mod commands;
pub mod connection;
mod cursors;
mod db;
mod draft;
mod error;
pub mod flush;
pub mod functions;
pub mod glob;
mod guard;
mod help;
mod key_map;
mod leader;
pub mod long;
mod memory_shard;
pub mod number;
pub mod parser;
mod program_limits;
pub mod pubsub;
mod quota_growth;
mod reply;
mod revocation;
mod round;
#[cfg(feature = "lua")]
mod script;
mod script_host;
mod series;
pub mod sweeper;
pub mod testing;
pub mod tracking;
mod version;

pub use buffer::RoundEffects;
pub use collection::{OpenTrees, TreeLoad, write_back};
pub use commands::hashes::reaper::Reaper;
pub use commands::streams::changes as stream_changes;
pub use db::{Db, Entry, warm_requests};
pub use error::{Error, Result};
pub use guard::{TrackingGuard, TreeGuard};
pub use help::command_docs;
pub use leader::{Leader, Moment};
pub use memory_shard::MemoryShard;
pub use program_limits::ProgramLimits;
pub use quota_growth::QuotaGrowth;
pub use reply::{Protocol, Reply};
pub use round::{Admission, Growth, Round, SLOW_WORK};
pub use script_host::ScriptHost;
pub use series::requests_in_series;
pub use version::RedisVersion;
