//! What holds the data: the disk, the memory, the engines, and the threads for the log and for background work.

pub(crate) mod background;
pub(crate) mod disk;
pub(crate) mod disk_cow;
pub(crate) mod disk_probe;
pub(crate) mod disk_space;
pub(crate) mod disk_work;
pub(crate) mod engine_jobs;
pub(crate) mod engines;
pub(crate) mod failed_measurement;
pub(crate) mod file_watch;
pub(crate) mod log_events;
pub(crate) mod log_thread;
pub(crate) mod memory;
