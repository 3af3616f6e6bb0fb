//! Metrics: plain counters on each thread, gathered and written as text when `/metrics` is requested.
//!
//! Names follow the conventions of Prometheus: base units, `_total` for counters, and one name for one thing with labels
//! for its kinds. The text is in the format of Prometheus, or of OpenMetrics if the request asks for it.

mod auth;
mod certificates;
mod disk;
mod encoding;
mod engine;
mod forwards;
mod histogram;
mod log;
mod memory;
mod node;
mod peers;
mod process;
mod raft;
mod requests;
mod tasks;
mod text;

pub(crate) use self::encoding::write;
pub(crate) use self::log::{LogFigures, PublishedLogStats};
pub(crate) use self::node::NodeMetrics;
pub use self::process::LOG_LINES_LOST;
pub(crate) use self::process::ProcessMetrics;
pub(crate) use self::requests::RequestMetrics;
