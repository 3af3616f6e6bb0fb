//! The file `catalog.bin` on the simulated disk. After a crash the old copy, the new one or none may be there. The node
//! starts in each case.

use bytes::Bytes;
use ringfort_cluster::control::{CATALOG_FILE, CatalogCopy};
use ringfort_disk::{Disk, DiskError, DiskOperation, FileName};
use ringfort_sim_disk::SimDisk;

/// A catalog of a few shards is a few kilobytes.
const CATALOG_BYTES_MAX: usize = 1 << 20;

/// The copy that a start finds, or the reason why there is none.
pub(super) fn read(disk: &mut SimDisk) -> Result<CatalogCopy, String> {
    let file = FileName::new(CATALOG_FILE);
    let files = disk.list().map_err(|error| error.to_string())?;
    if !files.iter().any(|(name, _)| *name == file) {
        return Err(format!("{CATALOG_FILE} is missing"));
    }
    let bytes = disk.read(&file, 0, CATALOG_BYTES_MAX).map_err(|error| error.to_string())?;
    CatalogCopy::decode(&bytes).map_err(|error| error.to_string())
}

/// Writes the copy that a joining node gets from the cluster.
pub(in crate::cluster) fn write(disk: &mut SimDisk, bytes: Bytes) -> Result<(), DiskError> {
    let file = FileName::new(CATALOG_FILE);
    for operation in [
        DiskOperation::Create(file.clone()),
        DiskOperation::WriteAt { file: file.clone(), offset: 0, bytes },
        DiskOperation::SyncData(file),
        DiskOperation::SyncDirectory,
    ] {
        disk.execute(&operation)?;
    }
    Ok(())
}
