//! Replaces a file of the data directory: after a crash there is the old one or the new one.

use bytes::Bytes;
use ringfort_disk::{Disk, DiskAnswer, DiskError, DiskOperation, FileName};

/// Replaces a file, atomically and durably. `new` is the name of the new file until it is complete.
pub(crate) fn replace(
    disk: &mut dyn Disk,
    name: &str,
    new: &str,
    bytes: Bytes,
) -> Result<(), DiskError> {
    let (file, new) = (FileName::new(name), FileName::new(new));
    if disk.list()?.iter().any(|(name, _)| *name == new) {
        run(disk, &DiskOperation::Delete(new.clone()))?;
    }
    run(disk, &DiskOperation::Create(new.clone()))?;
    run(disk, &DiskOperation::WriteAt { file: new.clone(), offset: 0, bytes })?;
    run(disk, &DiskOperation::SyncData(new.clone()))?;
    run(disk, &DiskOperation::Rename { from: new, to: file })?;
    run(disk, &DiskOperation::SyncDirectory)
}

/// Executes an operation that has no result.
pub(crate) fn run(disk: &mut dyn Disk, operation: &DiskOperation) -> Result<(), DiskError> {
    let answer = disk.execute(operation)?;
    debug_assert_eq!(answer, DiskAnswer::Done);
    Ok(())
}
