//! A survivor keeps its data directory as it was, before its start executes a plan.
//!
//! The plan drops replicas, and some may have data that exists nowhere else. All replicas share the log, and those of RocksDB share their
//! tables, so everything is kept. The result is a complete data directory without the plan.
//!
//! Files that never change get a second name. The others are copied. The directory gets its name when it is durable, and the originals
//! do not change before that.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

use ringfort_cluster::control::IdentityContent;

use super::execute::own_plan;
use super::files::{self, OUTDATED_MARKER, PLAN_FILE, about};
use super::rejoin::kept_directory;
use crate::shell::directory::data_dir::AUTH_MARKER;
use crate::shell::directory::data_files::is_data;
use crate::shell::directory::identity;

/// The name of the directory until it is complete.
const INCOMPLETE: &str = "recovery.keep.tmp";

/// Keeps the data of a directory with a pending plan, unless an earlier start has. Nothing of it may be open.
pub(crate) fn keep_old_data(data_dir: &Path, identity: &IdentityContent) -> Result<(), String> {
    let kept = kept_directory(data_dir, identity.recovery);
    if !kept.try_exists().map_err(about(&kept))? {
        let plan = own_plan(data_dir, identity)?;
        let earlier = plan.catalog.recoveries().map(|recovery| recovery.id);
        let earlier = earlier.filter(|id| id.number < identity.recovery.number);
        let recovery = earlier.max_by_key(|id| id.number).unwrap_or_default();
        let old = IdentityContent { recovery, is_plan_pending: false, ..identity.clone() };
        let new = data_dir.join(INCOMPLETE);
        fill(data_dir, &new, &old).map_err(|error| {
            format!("the old data cannot be kept, which needs space for a copy of the log: {error}")
        })?;
        fs::rename(&new, &kept).map_err(about(&kept))?;
        tracing::warn!("the data from before the recovery is kept in {}", kept.display());
    }
    // Also after a process that was killed behind the rename.
    files::sync_directory(data_dir).map_err(about(data_dir))
}

fn fill(data_dir: &Path, new: &Path, old: &IdentityContent) -> Result<(), String> {
    match fs::remove_dir_all(new) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(about(new)(error)),
        _ => fs::create_dir(new).map_err(about(new))?,
    }
    for entry in fs::read_dir(data_dir).map_err(about(data_dir))? {
        let entry = entry.map_err(about(data_dir))?;
        let (name, path) = (entry.file_name(), entry.path());
        if name == AUTH_MARKER || (name != PLAN_FILE && name.to_str().is_some_and(is_data)) {
            duplicate(&path, &new.join(name)).map_err(about(&path))?;
        }
    }
    files::write(&new.join(OUTDATED_MARKER), b"")?;
    // This syncs the directory too.
    files::write(&new.join(identity::FILE), &old.encode())
}

/// Duplicates a file or a directory. The caller syncs the name `to`.
fn duplicate(from: &Path, to: &Path) -> io::Result<()> {
    if from.is_dir() {
        fs::create_dir(to)?;
        for entry in fs::read_dir(from)? {
            let entry = entry?;
            duplicate(&entry.path(), &to.join(entry.file_name()))?;
        }
        return files::sync_directory(to);
    }
    // Where the file system refuses a link, a copy does the same.
    if never_changes(from) && !from.is_symlink() && fs::hard_link(from, to).is_ok() {
        return Ok(());
    }
    fs::copy(from, to)?;
    File::open(to)?.sync_all()
}

/// Whether a file is a snapshot, or a table of RocksDB or `lsm`.
fn never_changes(file: &Path) -> bool {
    let is_number = file.file_name().and_then(|name| name.to_str()?.parse::<u64>().ok()).is_some();
    file.extension().is_some_and(|extension| extension == "snap" || extension == "sst")
        || (is_number && file.parent().is_some_and(|parent| parent.ends_with("tables")))
}
