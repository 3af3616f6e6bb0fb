//! Real processes for tests: starts, kills and pauses servers, puts them under load, and discards data that was not
//! synced.
//!
//! # Parts
//! - [`Server`]: a `ringfort server` with its own process group and data directory. [`binary`] builds the executable if
//!   necessary.
//! - [`Cluster`]: several servers that form a cluster.
//! - [`StretchedCluster`], [`MirroredPair`]: clusters in several sites, with a [`Proxy`] on each link.
//! - [`Router`]: a `ringfort router` in front of servers.
//! - [`command_line`]: runs commands of the executable, and checks their output and exit codes.
//! - [`certificates`]: an authority that signs certificates of nodes and clients. [`tls`] connects with them.
//! - [`shim`]: a preloaded library that discards unsynced data, so that `kill -9` has the effect of a power loss.
//! - [`http`]: a plain client that reports whether any byte of a request was sent. It shares no code with
//!   `ringfort-client`, so a bug there cannot hide one in the server.
//! - [`RedisClient`]: a plain client of the Redis protocol.
//! - [`load`]: concurrent clients that record a history for `ringfort-check`.
//! - [`Proxy`]: delays bytes, loses answers, or gives single requests a fault.
//! - [`counter`]: shows whether retries count twice.
//! - [`NameServer`]: answers DNS queries on loopback, or fails to.
//! - [`strace`]: reads traces and checks that no answer leaves before the sync that covers it.
//! - [`manual`]: reads pages of the manual, and compares those that are generated.
//! - [`transcript`]: runs the commands of a document and compares their output.
//!
//! # Rules
//! Every wait has a deadline and names its condition. Processes and directories are removed when their owner is
//! dropped, also after a panic. Timing affects only how long a test takes.

pub mod binary;
mod btrfs;
pub mod certificates;
mod cluster;
pub mod command_line;
pub mod counter;
mod defaults;
pub mod http;
pub mod load;
pub mod manual;
mod name_server;
mod ports;
mod process;
pub mod proxy;
mod redis;
mod router;
mod seed;
mod server;
pub mod shim;
mod sites;
pub mod strace;
pub mod tls;
mod tmpfs;
pub mod transcript;
mod wait;

pub use btrfs::Btrfs;
pub use cluster::{Cluster, Leaders, node_id};
pub use name_server::{Behavior, NameServer};
pub use ports::{free_port_range, free_ports};
pub use process::{Process, Signal};
pub use proxy::Proxy;
pub use redis::RedisClient;
pub use ringfort_client as client;
pub use ringfort_types::random::Random;
pub use router::Router;
pub use seed::{fixed_seed, seed_from_environment};
pub use server::{Server, ServerOptions};
pub use shim::{Shim, ShimFaults, ShimOptions, ShimStats};
pub use sites::{MirroredPair, StretchedCluster};
pub use tmpfs::Tmpfs;
pub use wait::{retry, wait_until, wait_until_every};
