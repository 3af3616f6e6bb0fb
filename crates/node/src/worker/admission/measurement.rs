//! What a host measures of the disk and the memory, and what a worker reports in return.

use super::disk_budget::Space;
use super::memory_budget::{MemoryReport, MemoryShare};

/// A measurement of the node's disk and memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Measurement {
    /// The disk.
    pub space: Space,
    /// The memory, and what each worker may use of it.
    pub memory: MemoryShare,
    /// The size of the stores of all workers.
    pub stored: u64,
}

/// What a worker has refused since the measurement before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AdmissionReport {
    /// The disk, as it was just measured.
    pub space: Space,
    /// This node's disk has refused a put.
    pub disk_refused: bool,
    /// This node's disk has almost no space for growth.
    pub disk_is_full: bool,
    /// What was refused for lack of memory.
    pub memory: MemoryReport,
}
