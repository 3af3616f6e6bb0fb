//! The health of nodes: disk, processor, clock, links and certificates.
//!
//! ```text
//!   each worker: Meter ── vitals ──┐
//!   probes and work of the disk ───┼─▶ Monitor ── health ──▶ gossip ──▶ the monitors of other nodes
//!   links, clocks of other nodes ──┘      └── grades ──▶ workers: hand over leadership, or give it none
//! ```
//!
//! A node judges only itself. It gives its leaderships away if it is slow and another node is clearly faster at the same time. A cluster
//! that is slow as a whole, from overload or from a shared disk, therefore changes no leaders.

mod certificates;
mod clock;
mod disk;
mod grades;
mod meter;
mod monitor;
mod problems;
mod report;

pub use certificates::CertificateFault;
pub(crate) use certificates::refused_certificate;
pub use disk::DiskWork;
pub(crate) use grades::Grades;
pub use grades::SlowNodes;
pub use meter::{Meter, Vitals};
pub use monitor::Monitor;
pub(crate) use problems::way_back;
pub use report::Health;
