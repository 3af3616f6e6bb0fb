//! The server as a real process: killed at random moments, on a disk that fails or is full, traced, stopped, as the
//! guide says, and several of them as one cluster.
//!
//! The variables for sizes apply to the slow tests:
//!
//! - `RINGFORT_CRASH_CYCLES`: kills of the crash test; default 20.
//! - `RINGFORT_CRASH_SECONDS`: length of the same with three nodes; default 20.
//! - `RINGFORT_ROUTER_SECONDS`: length of the faults with two routers; default: each fault once.
//! - `RINGFORT_INCREMENTS`: of a counter whose answers are lost; default 300. `RINGFORT_COUNTERS`: how many run at once; default 1.
//! - `RINGFORT_TRANSFER_SECONDS`: length of the faults during transfers; default: each fault once. `RINGFORT_ACCOUNTS`: default 100.
//!   `RINGFORT_TRANSFER_ENGINE`: that of all nodes; default: they differ.
//! - `RINGFORT_JOBS`: of consumers that are killed; default 1,000.
//! - `RINGFORT_SEED`: of all choices; by default, the slow tests draw and print a new one.
//! - `RINGFORT_TEST_BINARY`: the executable under test. `cargo xtask system-tests` builds one unless this variable is set.
//! - `RINGFORT_TEST_PYTHON`: the interpreter for the gRPC example; default `python3`.
//! - `RINGFORT_TEST_ROCKSDB`: the engine on disk is `rocksdb`, which `RINGFORT_TEST_BINARY` must have.

mod auth;
mod cluster;
mod connections;
mod crash;
mod disk;
mod engines;
mod eviction;
mod folders;
mod grpc;
mod guide;
mod in_place;
mod lifecycle;
mod listing;
mod memory;
mod metrics;
mod overview;
mod recovery;
mod router;
mod routers;
mod starting;
mod stopping;
mod streams;
mod tls;
mod trace;
mod txn;
mod watch;

use anyhow::Result;
use ringfort_testkit::{Cluster, ServerOptions};

/// Settings under which segments roll, are recycled, and stores are flushed within seconds.
fn with_small_segments(options: ServerOptions) -> ServerOptions {
    options
        .set("storage.segment_bytes", "1MiB")
        .set("storage.log_bytes", "4MiB")
        .set("limits.max_request_bytes", "256KiB")
        .set("limits.max_value_bytes", "256KiB")
}

/// The engine for tests that work with any engine on disk.
fn disk_engine() -> &'static str {
    if std::env::var_os("RINGFORT_TEST_ROCKSDB").is_some() { "rocksdb" } else { "lsm" }
}

/// Three nodes at the newest feature level. The first has the engine `memory`, and the others one on disk.
fn mixed_cluster() -> Result<Cluster> {
    mixed_cluster_with(|options| options)
}

/// The same, with changed options.
fn mixed_cluster_with(change: impl Fn(ServerOptions) -> ServerOptions) -> Result<Cluster> {
    let engine = |node| if node == 0 { "memory" } else { disk_engine() };
    let cluster =
        Cluster::start(3, 3, |node, options| change(options).set("storage.engine", engine(node)))?;
    cluster.await_feature_level()?;
    Ok(cluster)
}
