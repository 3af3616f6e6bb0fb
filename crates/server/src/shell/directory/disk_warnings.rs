//! Warnings about a data directory and its disk.

use std::path::Path;

use ringfort_cluster::control::{Identity, IdentityContent};
use ringfort_node::log_takes;

use crate::shell::directory::lineage_files::read_refusal;
use crate::shell::directory::{identity, nested_data};
use crate::shell::storage::disk::{self, FileDisk};
use crate::shell::storage::disk_cow;

/// Warnings about a data directory and its disk, for segments of this size: the risk, and what helps. The
/// directory need not exist yet.
#[must_use]
pub fn data_dir_warnings(data_dir: &Path, segment_bytes: u64) -> Vec<String> {
    let found = existing(data_dir);
    // An unreadable directory cannot be used either: the start reports that.
    let total = disk::space(found).map_or(u64::MAX, |bytes| bytes.total);
    let cow = disk_cow::warning(data_dir, found);
    let small = small_disk(data_dir, total, segment_bytes);
    [refusal(data_dir), cow, small, nested_data::warning(data_dir)].into_iter().flatten().collect()
}

/// Why no node starts on the directory, if it is refused.
fn refusal(data_dir: &Path) -> Option<String> {
    let Identity::Current(IdentityContent { name, .. }) = identity::peek(data_dir)? else {
        return None;
    };
    let refusal = read_refusal(&mut FileDisk::new(data_dir).ok()?, name.incarnation).ok()??;
    Some(refusal.explain(&name.id, data_dir))
}

/// The directory, or its closest existing parent.
fn existing(path: &Path) -> &Path {
    let found = path.ancestors().find(|path| path.is_dir());
    found.unwrap_or(Path::new("."))
}

/// The warning if the log takes more of the disk than the data can.
fn small_disk(data_dir: &Path, total: u64, segment_bytes: u64) -> Option<String> {
    let log = log_takes(total, segment_bytes);
    (log > total / 2).then(|| {
        let (dir, log, total) = (data_dir.display(), log >> 20, total >> 20);
        format!(
            "the disk of {dir} has {total} MiB, and the log takes {log} MiB of them: with a lower storage.segment_bytes, and \
             limits.max_request_bytes at most a quarter of it, more is left for data"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_is_not_there_yet_is_judged_by_the_one_above() {
        let home = tempfile::tempdir().unwrap();
        assert_eq!(existing(&home.path().join("a/b")), home.path());
        assert_eq!(existing(Path::new("no-such-directory/data")), Path::new("."));
        assert_eq!(existing(Path::new("/")), Path::new("/"));
    }

    #[test]
    fn a_disk_is_small_where_the_log_takes_most_of_it() {
        let warning =
            |mib: u64, segment: u64| small_disk(Path::new("/d"), mib << 20, segment << 20);
        assert_eq!((warning(1024, 64), warning(512, 16)), (None, None));
        let said = warning(512, 64).unwrap();
        assert!(
            said.starts_with("the disk of /d has 512 MiB, and the log takes 336 MiB of them"),
            "{said}"
        );
    }
}
