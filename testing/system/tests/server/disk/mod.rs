//! Disks that fail and disks that are full.

mod btrfs;
mod bursts;
mod failing;
pub(crate) mod full;
mod hanging;
mod quota;
mod small;
