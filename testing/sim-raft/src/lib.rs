//! Raft groups without the rest of a node: the replicas of one group in one thread, with simulated disks, network and
//! clocks. The invariants are checked after every step.
//!
//! - [`Cluster`]: executes the replicas' effects in small steps, in an order that its user chooses.
//! - [`Violation`]: a violated invariant.
//!
//! The state machine of these groups is a hash over all applied entries, so equal logs lead to equal states.

pub mod campaign;
mod checks;
mod cluster;
mod disk;
mod node;

pub use checks::{Checks, Violation};
pub use cluster::{Cluster, ClusterOptions, InFlight};
pub use disk::GroupDisk;
pub use node::{Crash, Machine, Node, ReadState};
