//! Metrics of the data directory's disk.

use prometheus_client::encoding::DescriptorEncoder;
use ringfort_listener::metrics::encoding::{Encoded, gauge, known_gauge};

use crate::shell::storage::disk_space::DiskFigures;

pub(super) fn encode(disk: &DiskFigures, encoder: &mut DescriptorEncoder<'_>) -> Encoded {
    let help = "Bytes that are free on the disk of the data directory";
    known_gauge(encoder, "ringfort_disk_free_bytes", help, disk.free)?;
    let help = "Bytes of the disk that puts leave free, for the log and for snapshots";
    gauge(encoder, "ringfort_disk_reserve_bytes", help, disk.reserve)?;
    let help = "1 while puts are refused because the disk is full, otherwise 0";
    gauge(encoder, "ringfort_disk_full", help, disk.is_full.into())
}
