//! The directory of one store's tables.
//!
//! The tables exist while the directory contains the file `complete`. Creating and deleting this file
//! are the atomic steps of [`TableStore::create`](ringfort_engine::TableStore::create) and
//! [`TableStore::remove`](ringfort_engine::TableStore::remove). The other files keep their paths,
//! because `lsm-tree` opens them again by path while rows are read.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use ringfort_engine::{Generation, TableError, TablesId};
use ringfort_types::GroupId;
use xxhash_rust::xxh3::xxh3_128;

use super::guard::io_error;

const COMPLETE: &str = "complete";
/// The version of the tables that is current: its number, the checksum of its file, and the kind of
/// checksum.
const CURRENT: &str = "current";
const CURRENT_BYTES: usize = 25;
/// Contains the files with the rows.
const ROWS: &str = "tables";
/// A directory that exists only while [files are exchanged](super::layout).
pub(super) const DRAFT: &str = "draft";
/// Prefix of files that are renamed once they are written.
const TEMPORARY: &str = ".tmp";

/// Directories for one id. More than one is in use if tables are created again while rows of removed
/// ones are still read.
const COPIES: usize = 64;

/// All paths that tables may have.
pub(super) fn paths(root: &Path, id: TablesId) -> impl Iterator<Item = PathBuf> {
    let name = format!("{}-{}", id.group, id.created.0);
    (0..COPIES).map(move |copy| match copy {
        0 => root.join(&name),
        _ => root.join(format!("{name}.{copy}")),
    })
}

/// The id in the name of a directory.
pub(super) fn parse(path: &Path) -> Option<TablesId> {
    let name = path.file_name()?.to_str()?;
    let name = name.split_once('.').map_or(name, |(name, _)| name);
    let (group, created) = name.split_once('-')?;
    Some(TablesId {
        group: GroupId(group.parse().ok()?),
        created: Generation(created.parse().ok()?),
    })
}

/// Whether the tables exist.
pub(super) fn is_complete(path: &Path) -> Result<bool, TableError> {
    path.join(COMPLETE).try_exists().map_err(|error| io_error(&error))
}

/// Makes the tables exist, durably. Their files are synced already.
pub(super) fn complete(path: &Path) -> io::Result<()> {
    File::create(path.join(COMPLETE))?;
    sync(path)?;
    path.parent().map_or(Ok(()), sync)
}

/// Ends the existence of the tables, durably. The other files stay.
pub(super) fn retract(path: &Path) -> io::Result<()> {
    match fs::remove_file(path.join(COMPLETE)) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => sync(path),
    }
}

/// Deletes a directory with everything in it, if it exists.
pub(super) fn delete(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Syncs a directory, so that its names are durable.
pub(super) fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// The number of the current version. Fails unless the version's file is intact: `lsm-tree` does not
/// verify it.
pub(super) fn current_version(path: &Path) -> Result<u64, TableError> {
    let read = |name: &str| fs::read(path.join(name)).map_err(|error| io_error(&error));
    let damaged =
        || TableError::Damaged(format!("the list of files in {} is damaged", path.display()));
    let current: [u8; CURRENT_BYTES] = read(CURRENT)?.try_into().map_err(|_| damaged())?;
    let (version, checksum) = current.split_first_chunk::<8>().ok_or_else(damaged)?;
    let (checksum, kind) = checksum.split_first_chunk::<16>().ok_or_else(damaged)?;
    let version = u64::from_le_bytes(*version);
    let file = read(&format!("v{version}"))?;
    if kind != [0] || xxh3_128(&file) != u128::from_le_bytes(*checksum) {
        return Err(damaged());
    }
    Ok(version)
}

/// The files that say that the tables exist, and which files have their rows.
pub(super) fn descriptions(path: &Path) -> io::Result<Vec<PathBuf>> {
    let version = match fs::read(path.join(CURRENT)) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        current => current?.first_chunk().copied().map(u64::from_le_bytes),
    };
    let list = version.map(|version| path.join(format!("v{version}")));
    Ok([path.join(COMPLETE), path.join(CURRENT)].into_iter().chain(list).collect())
}

/// Deletes what an interrupted write left behind. `lsm-tree` deletes its other leftovers itself.
pub(super) fn delete_temporary(path: &Path) -> io::Result<()> {
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(TEMPORARY) {
            fs::remove_file(entry.path())?;
        }
    }
    delete(&path.join(DRAFT))
}

/// The path of a file with rows.
pub(super) fn rows(path: &Path, file: u64) -> PathBuf {
    path.join(ROWS).join(file.to_string())
}

/// The size and the free space of a disk, in bytes.
pub(super) struct Space {
    pub(super) total: u64,
    pub(super) free: u64,
}

/// Measures the disk of a directory. A disk that reports no size counts as unlimited: the figures only
/// help to plan compactions, which also cope with a write that fails.
pub(super) fn space(path: &Path) -> Space {
    match rustix::fs::statvfs(path) {
        Ok(disk) if disk.f_blocks > 0 => Space {
            total: disk.f_blocks.saturating_mul(disk.f_frsize),
            free: disk.f_bavail.saturating_mul(disk.f_frsize),
        },
        _ => Space { total: u64::MAX, free: u64::MAX },
    }
}

/// Deletes the files that a failed change has left: those with rows that `is_used` refuses, the draft,
/// and the lists of files that would have followed the `current` one.
pub(super) fn delete_leftovers(
    path: &Path,
    current: u64,
    is_used: impl Fn(u64) -> bool,
) -> io::Result<()> {
    for entry in fs::read_dir(path.join(ROWS))? {
        let entry = entry?;
        let number = entry.file_name().to_str().and_then(|name| name.parse().ok());
        if number.is_some_and(|number| !is_used(number)) {
            fs::remove_file(entry.path())?;
        }
    }
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let number =
            entry.file_name().to_str().and_then(|name| name.strip_prefix('v')?.parse().ok());
        if number > Some(current) {
            fs::remove_file(entry.path())?;
        }
    }
    delete(&path.join(DRAFT))
}
