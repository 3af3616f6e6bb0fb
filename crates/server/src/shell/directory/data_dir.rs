//! The data directory, locked by one process at a time.

use std::fs::{File, OpenOptions, Permissions, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use crate::shell::directory::data_files::is_data;
use crate::shell::directory::nested_data;
use crate::shell::storage::disk_cow;

/// The file in the data directory that exists while the cluster has authentication on. The check of the configuration looks for it.
pub const AUTH_MARKER: &str = "auth.on";

/// The file in the data directory that exists while the cluster is not the primary of its pair. A recovery without any shard looks for it.
pub(crate) const MIRROR_MARKER: &str = "mirror.on";

/// The file in the data directory that exists until a node that has founded a cluster alone has completed its pause before serving.
pub(crate) const FOUNDER_MARKER: &str = "founder.new";

const LOCK: &str = "LOCK";

/// The content of the lock file. Its fixed length covers the line of any earlier process.
pub(crate) fn holder_line() -> String {
    format!("{:<10}\n", std::process::id())
}

/// Why a data directory cannot be locked.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// It cannot be created or used.
    #[error("the data directory {path} cannot be used: {source}")]
    Unusable {
        /// Where.
        path: PathBuf,
        source: std::io::Error,
    },
    /// Another process has locked it.
    #[error(
        "the data directory {path} is in use by another ringfort process{holder}: stop it, or choose another directory"
    )]
    Held {
        /// Where.
        path: PathBuf,
        /// ` (process 123)`, as far as it is known.
        holder: String,
    },
    /// It is new, and the data of another node lies just below or above it.
    #[error("{0}")]
    Misplaced(String),
}

/// The lock on a data directory, until it is dropped.
#[derive(Debug)]
pub(crate) struct DataDir {
    lock: Arc<File>,
    /// The directory is locked too, because a cleaner of temporary files may delete the lock file.
    _directory: File,
}

impl DataDir {
    /// Creates the directory durably if it does not exist, closes it to other users, and locks it.
    pub(crate) fn hold(path: &Path) -> Result<Self, DataDirError> {
        let unusable = |source| DataDirError::Unusable { path: path.to_owned(), source };
        if let Some(reason) = nested_data::refusal(path) {
            return Err(DataDirError::Misplaced(reason));
        }
        make(path).map_err(unusable)?;
        disk_cow::prepare(path);
        let lock_path = path.join(LOCK);
        let options =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&lock_path);
        let mut lock = options.map_err(unusable)?;
        let directory = File::open(path).map_err(unusable)?;
        let locked = lock.try_lock().and_then(|()| match directory.try_lock() {
            // Some network file systems lock only what is open for writing, which a directory cannot be.
            Err(TryLockError::Error(_)) => Ok(()),
            locked => locked,
        });
        match locked {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let holder = std::fs::read_to_string(&lock_path).unwrap_or_default();
                let holder = holder.trim();
                let holder =
                    if holder.is_empty() { String::new() } else { format!(" (process {holder})") };
                return Err(DataDirError::Held { path: path.to_owned(), holder });
            }
            Err(TryLockError::Error(source)) => return Err(unusable(source)),
        }
        // Only for the message above: the node starts even if a full disk does not take it.
        if let Err(error) = lock.write_all(holder_line().as_bytes()) {
            tracing::debug!("{}: {error}", lock_path.display());
        }
        if let Err(error) = make_private(path) {
            tracing::warn!(
                "the data directory {} cannot be given mode 0700, so other users may be able to read it: {error}; make the user of this process its owner",
                path.display()
            );
        }
        Ok(Self { lock: Arc::new(lock), _directory: directory })
    }

    /// The lock file, while the lock is held. Some network file systems refuse to write a locked file through another descriptor.
    pub(crate) fn lock_file(&self) -> Weak<File> {
        Arc::downgrade(&self.lock)
    }
}

/// Sets mode 0700. A sticky directory, such as `/tmp`, is shared on purpose, so only the node's data in it is closed to other users.
/// An old segment of the log may be open to them, and is used again for new values.
fn make_private(path: &Path) -> io::Result<()> {
    const STICKY: u32 = 0o1000;
    let mode = path.metadata()?.permissions().mode();
    if mode & STICKY == 0 {
        let is_private = mode & 0o777 == 0o700;
        return if is_private { Ok(()) } else { set_mode(path, 0o700) };
    }
    for entry in path.read_dir()? {
        let entry = entry?;
        if entry.file_name().to_str().is_some_and(is_data) && !entry.file_type()?.is_symlink() {
            set_mode(&entry.path(), entry.metadata()?.permissions().mode() & 0o700)?;
        }
    }
    Ok(())
}

fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    std::fs::set_permissions(path, Permissions::from_mode(mode))
}

/// Creates a directory and its missing parents. Each new name is durable before anything is created under it: a
/// power loss may remove a part of the path only together with everything below it.
fn make(path: &Path) -> io::Result<()> {
    let missing: Vec<_> = path.ancestors().take_while(|path| is_missing(path)).collect();
    for path in missing.into_iter().rev() {
        match std::fs::create_dir(path) {
            Ok(()) => File::open(parent(path))?.sync_all()?,
            // Another process created it, or the path has a detour such as `new/..`.
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Whether a path does not exist. If that cannot be checked, its use fails later with the reason.
fn is_missing(path: &Path) -> bool {
    !path.as_os_str().is_empty() && matches!(path.try_exists(), Ok(false))
}

fn parent(path: &Path) -> &Path {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_made_with_those_above_it_and_held_once() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("a/b/../c/d/");
        let held = DataDir::hold(&path).unwrap();
        assert!(home.path().join("a/c/d").is_dir());
        let again = DataDir::hold(&home.path().join("a/c/d"));
        assert!(matches!(again, Err(DataDirError::Held { .. })), "{again:?}");
        std::fs::remove_file(path.join(LOCK)).unwrap();
        assert!(matches!(DataDir::hold(&path), Err(DataDirError::Held { .. })));
        drop(held);
        DataDir::hold(&path).unwrap();
    }

    /// The process id in the lock file is for messages only: a node starts without it if the disk is full.
    #[test]
    fn a_full_disk_is_no_reason_not_to_hold() {
        let home = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("/dev/full", home.path().join(LOCK)).unwrap();
        DataDir::hold(home.path()).unwrap();
    }

    #[test]
    fn a_path_that_cannot_be_a_directory_is_refused() {
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join("file");
        std::fs::write(&file, "").unwrap();
        for path in [file.clone(), file.join("below")] {
            let refused = DataDir::hold(&path);
            assert!(matches!(refused, Err(DataDirError::Unusable { .. })), "{refused:?}");
        }
    }

    #[test]
    fn a_relative_name_lies_in_the_present_directory() {
        assert_eq!(parent(Path::new("data")), Path::new("."));
        assert_eq!(parent(Path::new("a/b")), Path::new("a"));
        assert_eq!(parent(Path::new("/a")), Path::new("/"));
    }
}
