//! Hosts a node: real disks, sockets, clocks and threads around the pure cores.
//!
//! ```text
//!   worker thread (one or more)          log thread            background thread
//!   ┌─────────────────────────┐    ┌──────────────────┐     ┌──────────────────┐
//!   │ connections ▸ HTTP API  │    │ FileLog          │     │ prepares segments│
//!   │        │                │    │  one write, one  │     │ snapshots,       │
//!   │  node::Worker ──────────┼──▶ │  fdatasync for   │ ──▶ │ deletions        │
//!   │  shards, engine         │ ◀──┼─ all that waits  │ ◀── │                  │
//!   └─────────────────────────┘    └──────────────────┘     └──────────────────┘
//! ```
//!
//! A request for a shard of the worker that owns its connection is served without leaving the thread. Everything else
//! goes through inboxes: one for each worker, one for the log, one for the background thread. Their length is bounded by the
//! work in flight: a worker admits a bounded number of requests, and a core has a bounded number of disk operations.
//!
//! While the node starts, another thread answers clients (`startup_responder`); then the workers accept their connections.
//!
//! A failed write or sync of the log ends the process at once: no write may be acknowledged after it.
//!
//! Listeners, client connections and their limits are in `ringfort-listener`, which routers use too.
//!
//! `cluster_recovery` has the recovery from a lost majority: the offline command, and its part in a start and in a running node.
//!
//! Files import each other in one direction only, which `cargo xtask tidy` checks. From the bottom up:
//!
//! | layer | files |
//! | --- | --- |
//! | the system | `disk`, `data_dir`, `identity`, `fatal` |
//! | other nodes | `peers`, `peer_connections`, `dns`, `formation`, `lineage_files`, `refusals` |
//! | options and errors | `options`, `start_error`, `settings` |
//! | figures, and threads besides the workers | `metrics`, `background`, `log_thread` |
//! | what a start does first | `accounts`, `listeners`, `bootstrap`, `startup_responder` |
//! | the state of a worker's thread | `host` |
//! | its users | `view`, `readiness`, `removed`, `unavailable`, `scrape`, `account_changes`, `backend`, `peer_events`, `measurements`, `eviction`, `turns` |
//! | threads and start-up | `reopen`, `worker_thread`, `worker_spawner`, `server` |

mod account_changes;
mod accounts;
mod atomic_file;
mod backend;
mod background;
mod bootstrap;
mod cached_catalog;
mod catalog_waits;
mod cluster_changes;
mod cluster_recovery;
mod data_dir;
mod disk;
mod disk_cow;
mod disk_space;
mod disk_warnings;
mod dns;
mod engine_jobs;
mod engines;
mod eviction;
mod fatal;
mod formation;
mod formation_status;
mod host;
mod identity;
mod inbox;
mod inflight;
mod introductions;
mod lineage_files;
mod listeners;
mod log_events;
mod log_thread;
mod measurements;
mod memory;
mod metrics;
mod nested_data;
mod options;
mod peer_connections;
mod peer_events;
mod peers;
mod phase;
mod readiness;
mod refusals;
mod removed;
mod reopen;
mod scrape;
mod server;
mod settings;
mod start_error;
mod startup_responder;
mod startup_warnings;
mod turns;
mod unavailable;
mod unsynced;
mod upgrade;
mod view;
mod waiting_changes;
mod worker_spawner;
mod worker_thread;

pub use accounts::{ResetError, is_password_file_spent, reset_root};
pub use cluster_recovery::{
    CopySummary, GroupSummary, IfDamaged, PLAN_FILE, RecoverError, Recovery, RecoveryInput,
    RecoverySummary, RefusedDirectory, write_report,
};
pub use data_dir::{AUTH_MARKER, DataDirError};
pub use disk_warnings::data_dir_warnings;
pub use dns::DnsSeed;
pub use engines::engine_warnings;
pub use fatal::EXIT_DISK_FAILED;
pub use identity::node_id_of;
pub use memory::memory_limit;
pub use metrics::LOG_LINES_LOST;
pub use options::{
    AuthOptions, ClientTlsOptions, ClusterOptions, EngineKind, LimitOptions, ListenOptions,
    NodeOptions, ProcessOptions, RaftOptions, Reads, ServerOptions, StorageOptions, WhenFull,
};
pub use peers::{PeerTlsFiles, TlsError};
pub use ringfort_listener::certificates::Certificates;
pub use server::Server;
pub use start_error::StartError;

/// The version of the executable, which nodes and routers report. A test of the package `ringfort` compares it with its own.
pub const VERSION: &str = "0.2.0";
