//! Disks that fail and disks that are full.

mod btrfs;
mod failing;
pub(crate) mod full;
mod quota;
mod small;
