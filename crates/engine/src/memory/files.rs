//! Names of snapshot files.
//!
//! ```text
//!  snap-00000007-000000000000002a.snap     group 7, generation 42: complete and synced
//!  snap-00000007-000000000000002a.tmp      incomplete: being written, or left by a crash
//! ```

use ringfort_disk::FileName;
use ringfort_types::GroupId;

use crate::store::Generation;

/// The kind of a snapshot file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SnapshotFile {
    Complete(GroupId, Generation),
    /// A file that is being written, or was when the process ended.
    Temporary(GroupId),
}

/// The file name of a complete generation.
pub(super) fn complete(group: GroupId, generation: Generation) -> FileName {
    FileName::new(&format!("snap-{:08x}-{:016x}.snap", group.0, generation.0))
}

/// The file name while a generation is written.
pub(super) fn temporary(group: GroupId, generation: Generation) -> FileName {
    FileName::new(&format!("snap-{:08x}-{:016x}.tmp", group.0, generation.0))
}

/// Parses a file name. Returns `None` for files that do not belong to the engine. Only names in
/// exactly this format are accepted.
pub(super) fn parse(name: &FileName) -> Option<SnapshotFile> {
    let (stem, extension) = name.as_str().strip_prefix("snap-")?.split_once('.')?;
    let (group, generation) = stem.split_once('-')?;
    let group = GroupId(u32::from_str_radix(group, 16).ok()?);
    let generation = Generation(u64::from_str_radix(generation, 16).ok()?);
    match extension {
        "snap" if *name == complete(group, generation) => {
            Some(SnapshotFile::Complete(group, generation))
        }
        "tmp" if *name == temporary(group, generation) => Some(SnapshotFile::Temporary(group)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_exact_names_are_snapshot_files() {
        let (group, generation) = (GroupId(7), Generation(42));
        let name = complete(group, generation);
        assert_eq!(name.as_str(), "snap-00000007-000000000000002a.snap");
        assert_eq!(parse(&name), Some(SnapshotFile::Complete(group, generation)));
        let name = temporary(group, generation);
        assert_eq!(parse(&name), Some(SnapshotFile::Temporary(group)));
        for other in [
            "snap-7-2a.snap",
            "snap-00000007-000000000000002A.snap",
            "snap-00000007-+00000000000002a.snap",
            "snap-00000007-000000000000002a.snap.bak",
            "snap-00000007.snap",
            "log-0000000000000001.seg",
            "snap-",
        ] {
            assert_eq!(parse(&FileName::new(other)), None, "{other}");
        }
    }
}
