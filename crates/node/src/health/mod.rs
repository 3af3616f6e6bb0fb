//! The health of nodes: disk, processor and clock.
//!
//! ```text
//!   each worker: Meter ── vitals ──▶ Monitor ── health ──▶ gossip ──▶ the monitors of other nodes
//!                                       │ ◀── their health and their wall clocks
//!                                       └── slow nodes ──▶ workers: hand over leadership, or give it none
//! ```
//!
//! A node judges only itself. It gives its leaderships away if it is slow and another node is clearly faster at the same time. A cluster
//! that is slow as a whole, from overload or from a shared disk, therefore changes no leaders.

mod clock;
mod meter;
mod monitor;
mod report;

pub(crate) use meter::Meter;
pub use meter::Vitals;
pub(crate) use monitor::Monitor;
pub use monitor::SlowNodes;
pub use report::Health;
