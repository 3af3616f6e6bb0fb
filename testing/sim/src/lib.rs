//! The simulator. It runs whole clusters against simulated disks, networks and clocks, and everything follows from one seed.
//!
//! This crate uses every core, so no other crate depends on it. The tests of the cores use the small crates `ringfort-sim-*`.

pub mod cluster;
#[cfg(test)]
mod tests;
