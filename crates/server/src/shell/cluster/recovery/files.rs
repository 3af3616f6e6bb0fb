//! Reads and writes the files of a recovery.

use std::fmt::Display;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use ringfort_node::recovery::RecoveryFile;

/// The plan of the latest recovery, in the data directory of each of its survivors.
pub const PLAN_FILE: &str = "recovery.plan";
/// The stores that a start has built for that plan, until the log refers to them.
pub(super) const STORES_FILE: &str = "recovery.stores";
/// The decision of a lost node to rejoin, until it has.
pub(super) const REJOIN_FILE: &str = "recovery.rejoin";
/// An empty file in the directory that a survivor has kept. The cluster may have gone on since, with the following versions.
pub(crate) const OUTDATED_MARKER: &str = "recovery.outdated";

/// The longest file that is read, in bytes. Those of the largest cluster have a few megabytes.
const BYTES_MAX: u64 = 64 << 20;

/// Why a recovery was not done, or not completely.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The directories or files are not the right ones. Nothing has changed.
    #[error("{0}")]
    Input(String),
    /// It is not possible or not safe at present. Nothing has changed.
    #[error("{0}")]
    Refused(String),
    /// Some directories may have the plan, and others not.
    #[error("{0}; the change is not complete: run the same command again")]
    Incomplete(String),
}

/// Reads a file. `None` if it does not exist. The error names the file.
pub(super) fn read<T: RecoveryFile>(path: &Path) -> Result<Option<T>, String> {
    match path.metadata() {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(about(path)(error)),
        // Opening a pipe would wait for its writer.
        Ok(found) if !found.is_file() || found.len() > BYTES_MAX => {
            return Err(about(path)(format!("it is not {}", T::KIND)));
        }
        Ok(_) => {}
    }
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(BYTES_MAX).read_to_end(&mut bytes));
    read.map_err(about(path))?;
    T::decode(&bytes).map(Some).map_err(about(path))
}

/// Reads a file that has to exist.
pub(super) fn require<T: RecoveryFile>(path: &Path) -> Result<T, String> {
    read(path)?.ok_or_else(|| about(path)("it does not exist"))
}

/// Replaces a file, atomically and durably. Only its owner may read it: a catalog contains hashes of passwords.
pub(super) fn write(path: &Path, bytes: &[u8]) -> Result<(), String> {
    let mut new = path.as_os_str().to_owned();
    new.push(".tmp");
    let replace = || {
        remove(Path::new(&new))?;
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&new)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(&new, path)?;
        let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
        sync_directory(parent.unwrap_or(Path::new(".")))
    };
    replace().map_err(about(path))
}

/// Removes a file if it exists.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

pub(super) fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Puts the path in front of an error.
pub(super) fn about<E: Display>(path: &Path) -> impl Fn(E) -> String {
    move |error| format!("{}: {error}", path.display())
}
