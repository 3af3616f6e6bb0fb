//! The health of nodes: disk, processor, clock and links.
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

pub use meter::{Meter, Vitals};
pub use monitor::{Monitor, SlowNodes};
pub use report::Health;
