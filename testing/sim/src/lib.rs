//! The simulator. It runs cores against simulated disks, networks and clocks, and everything follows from one seed.

pub mod cluster;
mod disk;
pub mod group;
mod node;
mod random;

pub use disk::{DiskCounts, PowerLoss, SimDisk};
pub use node::{SimNode, SimNodeOptions, Stopped};
pub use random::Random;
