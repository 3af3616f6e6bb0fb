//! Imports and exports: copies keys between a cluster and files ([`kv`]), or between a cluster and a Redis server ([`redis`](mod@redis)).
//!
//! Both reach Ringfort through a [`Cluster`], which repeats failed calls. This crate prints nothing and handles no signals. It reports its
//! progress to a [`Host`], and returns results and errors as values, which the command line turns into output and exit codes.

mod cluster;
mod error;
mod host;
pub mod kv;
pub mod redis;
mod time;

pub use cluster::Cluster;
pub use error::Error;
pub use host::Host;
