//! A lost node sets its data aside, and becomes an empty node that joins the recovered cluster.
//!
//! ```text
//!   recovery.rejoin is written ─▶ the process starts again ─▶ files move ─▶ new identity ─▶ join ─▶ recovery.rejoin is removed
//! ```
//!
//! Each start continues where the last one stopped. Nothing is deleted: the directory with the old data is a complete data directory.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use ringfort_cluster::control::{Identity, IdentityContent, NodeName, RecoveryId};
use ringfort_listener::random;
use ringfort_node::recovery::{RecoveryFile, Rejoin};
use ringfort_types::Incarnation;

use super::files::{self, REJOIN_FILE, about};
use crate::shell::directory::data_dir::AUTH_MARKER;
use crate::shell::directory::data_files::is_data;
use crate::shell::directory::identity;
use crate::shell::storage::disk::FileDisk;

/// The beginning of the name of a directory with old data.
const ASIDE_PREFIX: &str = "before-recovery-";

/// Records durably that the next start sets the data aside.
pub(super) fn decide(
    data_dir: &Path,
    incarnation: Incarnation,
    recovery: RecoveryId,
    seeds: Vec<String>,
) -> Result<(), String> {
    let mut directory = format!("{ASIDE_PREFIX}{}", recovery.number);
    // An old copy of the data directory may have been put back.
    while data_dir.join(&directory).try_exists().map_err(about(data_dir))? {
        directory.push_str("-again");
    }
    let rejoin = Rejoin { incarnation, directory, recovery, seeds };
    files::write(&data_dir.join(REJOIN_FILE), &rejoin.encode())
}

/// Sets the data aside if the node has decided to. Returns where to join, if it has not yet.
pub(crate) fn prepare(data_dir: &Path, disk: &mut FileDisk) -> Result<Option<Vec<String>>, String> {
    let path = data_dir.join(REJOIN_FILE);
    let Some(rejoin) = files::read::<Rejoin>(&path)? else { return Ok(None) };
    if !rejoin.directory.starts_with(ASIDE_PREFIX) || rejoin.directory.contains('/') {
        return Err(about(&path)("it names no directory for the old data"));
    }
    match identity::read(disk).map_err(|error| error.to_string())? {
        Some(Identity::Current(old)) if old.name.incarnation == rejoin.incarnation => {
            set_aside(data_dir, disk, &old, &rejoin)?;
        }
        Some(Identity::Current(new)) if new.formation.formed.is_some() => {
            return finish(data_dir).map(|()| None);
        }
        _ => {}
    }
    Ok(Some(rejoin.seeds))
}

/// Notes that the node has joined.
pub(crate) fn finish(data_dir: &Path) -> Result<(), String> {
    let path = data_dir.join(REJOIN_FILE);
    files::remove(&path).map_err(about(&path))
}

/// Whether the node in a directory has heard that it is lost.
pub(super) fn is_decided(data_dir: &Path) -> bool {
    data_dir.join(REJOIN_FILE).exists()
}

/// Where a survivor keeps its data from before a recovery. No other recovery has this name.
pub(super) fn kept_directory(data_dir: &Path, recovery: RecoveryId) -> PathBuf {
    data_dir.join(format!("{ASIDE_PREFIX}{}-{:016x}", recovery.number, recovery.random))
}

/// A warning for each directory with old data.
pub(crate) fn warnings(data_dir: &Path) -> Vec<String> {
    // A directory that cannot be listed has ended the start before.
    let entries = fs::read_dir(data_dir).into_iter().flatten().flatten();
    let aside =
        entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(ASIDE_PREFIX));
    let warning = |entry: fs::DirEntry| {
        format!(
            "{} has this node's data from before a recovery, perhaps with writes that the cluster has lost: move or delete it",
            entry.path().display()
        )
    };
    aside.map(warning).collect()
}

fn set_aside(
    data_dir: &Path,
    disk: &mut FileDisk,
    old: &IdentityContent,
    rejoin: &Rejoin,
) -> Result<(), String> {
    let aside = data_dir.join(&rejoin.directory);
    match fs::create_dir(&aside) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(about(&aside)(error)),
        _ => files::sync_directory(data_dir).map_err(about(data_dir))?,
    }
    // First, because the log cannot be read without it.
    files::write(&aside.join(identity::FILE), &old.encode())?;
    if data_dir.join(AUTH_MARKER).exists() {
        // It stays as well: the node must not serve without knowing the users.
        files::write(&aside.join(AUTH_MARKER), b"")?;
    }
    let entries = fs::read_dir(data_dir).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    for entry in entries.map_err(about(data_dir))? {
        if entry.file_name().to_str().is_some_and(is_data) {
            let path = entry.path();
            fs::rename(&path, aside.join(entry.file_name())).map_err(about(&path))?;
        }
    }
    for directory in [&aside, data_dir] {
        files::sync_directory(directory).map_err(about(directory))?;
    }
    let no_random = |error| format!("there are no random bytes: {error}");
    let incarnation = Incarnation(random::u128().map_err(no_random)?);
    let name = NodeName { id: old.name.id.clone(), incarnation };
    let new = IdentityContent::new(name, random::u64().map_err(no_random)?);
    let new = IdentityContent { recovery: rejoin.recovery, ..new };
    identity::write(disk, &new).map_err(|error| error.to_string())?;
    tracing::warn!(
        "this node was lost in recovery {}, and rejoins empty. Its old data is in {}",
        rejoin.recovery.number,
        aside.display()
    );
    Ok(())
}
