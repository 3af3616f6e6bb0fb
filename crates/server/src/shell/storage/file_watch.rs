//! Notices that files of the running node were deleted, moved, replaced, truncated or hidden by a mount.
//!
//! Writes to a deleted file succeed, so only a look at its name shows the loss. The disk and the tables each list the files that a start
//! would need, and take a file off the list before they delete it. A file is therefore lost if it is missing, and still listed afterwards.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ringfort_node::host::TableStore;
use ringfort_request::ReadyCheck;

use crate::fatal;
use crate::shell::storage::disk::{FileDisk, NeededFile};
use crate::shell::storage::failed_measurement::FailedMeasurement;

/// The time between two looks at the data directory.
const INTERVAL: Duration = Duration::from_secs(1);
/// Tables have many files, so only one in this many looks includes them.
const LOOKS_PER_TABLES: u64 = 5;

/// What is known about the node's files.
#[derive(Debug)]
pub(crate) struct FileWatch {
    /// The first file that was found missing. A file that returns may be an older copy, so the loss is final.
    lost: OnceLock<PathBuf>,
    pub(crate) failure: FailedMeasurement,
}

impl Default for FileWatch {
    fn default() -> Self {
        let failure = FailedMeasurement::of("the presence of the data files");
        Self { lost: OnceLock::new(), failure }
    }
}

impl FileWatch {
    /// Looks at the files regularly, and returns when one is lost.
    pub(crate) async fn await_loss(&self, disk: FileDisk, tables: Option<Arc<dyn TableStore>>) {
        let (mut ticks, mut looks) = (crate::ticks::every(INTERVAL), 0_u64);
        let path = loop {
            ticks.tick().await;
            looks += 1;
            // Only a look at everything can end a failure.
            let is_full =
                looks.is_multiple_of(LOOKS_PER_TABLES) || self.failure.warning().is_some();
            let (disk, tables) = (disk.clone(), tables.clone().filter(|_| is_full));
            let look = move || fatal::guard(|| find_lost(&disk, tables.as_deref()));
            // The runtime cancels the look only when it ends.
            let Ok(found) = tokio::task::spawn_blocking(look).await else { continue };
            if let Some(path) = self.failure.note(found).flatten() {
                break path;
            }
        };
        tracing::error!("{}", describe(self.lost.get_or_init(|| path)));
    }

    /// Names the lost file, if there is one.
    pub(crate) fn warning(&self) -> Option<String> {
        self.lost.get().map(|path| describe(path))
    }

    /// For `/readyz`. `None`: no file is lost.
    pub(crate) fn check(&self) -> Option<ReadyCheck> {
        self.warning().map(|detail| ReadyCheck { name: "files", ok: false, detail })
    }
}

fn describe(path: &std::path::Path) -> String {
    format!(
        "{} was deleted, moved or replaced, or has lost its end, so the node acknowledges no writes: run `ringfort backup create` before you stop the node",
        path.display()
    )
}

fn find_lost(disk: &FileDisk, tables: Option<&dyn TableStore>) -> io::Result<Option<PathBuf>> {
    let of_disk = first_lost(|| Ok(disk.needed_files()))?;
    let Some(tables) = tables.filter(|_| of_disk.is_none()) else { return Ok(of_disk) };
    first_lost(|| {
        let paths = tables.needed_files().map_err(io::Error::other)?;
        Ok(paths.into_iter().map(NeededFile::at).collect())
    })
}

fn first_lost(needed: impl Fn() -> io::Result<Vec<NeededFile>>) -> io::Result<Option<PathBuf>> {
    let mut suspects = needed()?;
    // The second round excludes a file that the node has deleted and created again under the same name.
    for _ in 0..2 {
        let mut missing = Vec::new();
        for file in suspects {
            if !file.is_in_place()? {
                missing.push(file.path);
            }
        }
        if missing.is_empty() {
            return Ok(None);
        }
        missing.sort_unstable();
        suspects = needed()?;
        suspects.retain(|file| missing.binary_search(&file.path).is_ok());
    }
    Ok(suspects.into_iter().next().map(|file| file.path))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use ringfort_disk::{Disk, DiskOperation, FileName};

    use super::*;

    /// What is lost after a change of a directory with three old files and an open segment. Also tries to create a file afterwards.
    fn lost_after(change: impl FnOnce(&Path) -> io::Result<()>) -> (Option<String>, bool) {
        let home = tempfile::tempdir().unwrap();
        let data = home.path().join("data");
        fs::create_dir(&data).unwrap();
        for name in ["identity.json", "log-1.seg", "snap-1.snap", "snap-2.tmp", "catalog.bin"] {
            fs::write(data.join(name), "data").unwrap();
        }
        let mut disk = FileDisk::new(&data).unwrap();
        disk.note_needed_files().unwrap();
        disk.execute(&DiskOperation::Create(FileName::new("log-2.seg"))).unwrap();
        assert_eq!(find_lost(&disk, None).unwrap(), None);
        change(&data).unwrap();
        let lost = find_lost(&disk, None).unwrap();
        let name = lost.map(|path| path.file_name().unwrap().display().to_string());
        (name, disk.execute(&DiskOperation::Create(FileName::new("other"))).is_ok())
    }

    #[test]
    fn each_needed_file_is_missed() {
        for name in ["identity.json", "log-1.seg", "log-2.seg", "snap-1.snap"] {
            let lost = lost_after(|data| fs::remove_file(data.join(name)));
            assert_eq!(lost, (Some(name.to_owned()), true));
        }
        for name in ["snap-2.tmp", "catalog.bin"] {
            assert_eq!(lost_after(|data| fs::remove_file(data.join(name))), (None, true));
        }
        let truncated = lost_after(|data| fs::write(data.join("log-1.seg"), ""));
        assert_eq!(truncated.0.as_deref(), Some("log-1.seg"));
        let replaced =
            lost_after(|data| fs::rename(data.join("snap-2.tmp"), data.join("log-2.seg")));
        assert_eq!(replaced.0.as_deref(), Some("log-2.seg"));
    }

    #[test]
    fn a_directory_that_is_gone_or_replaced_is_missed_and_left_alone() {
        let gone = (Some("data".to_owned()), false);
        assert_eq!(lost_after(|data| fs::remove_dir_all(data)), gone);
        let rename = |data: &Path| fs::rename(data, data.with_file_name("away"));
        assert_eq!(lost_after(rename), gone);
        assert_eq!(lost_after(|data| rename(data).and_then(|()| fs::create_dir(data))), gone);
    }

    #[test]
    fn the_node_s_own_renames_and_deletes_are_no_loss() {
        let home = tempfile::tempdir().unwrap();
        let disk = FileDisk::new(home.path()).unwrap();
        let mut writer = disk.clone();
        let recycling = std::thread::spawn(move || {
            for number in 0..2_000 {
                let [from, to] = ["a", "b"].map(|it| FileName::new(&format!("log-{it}{number}")));
                writer.execute(&DiskOperation::Create(from.clone())).unwrap();
                for len in [100, 0] {
                    writer.execute(&DiskOperation::Truncate { file: from.clone(), len }).unwrap();
                }
                writer.execute(&DiskOperation::Rename { from, to: to.clone() }).unwrap();
                writer.execute(&DiskOperation::Delete(to)).unwrap();
            }
        });
        while !recycling.is_finished() {
            assert_eq!(find_lost(&disk, None).unwrap(), None);
        }
        recycling.join().unwrap();
    }
}
