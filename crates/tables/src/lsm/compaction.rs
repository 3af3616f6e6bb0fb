//! Which compaction is due.

use std::sync::Arc;

use lsm_tree::compaction::{Choice, CompactionStrategy, Leveled};
use lsm_tree::{AbstractTree, AnyTree, SeqNo};

use super::sweep::{self, Sweep};
use super::{directory, layout};

/// Size of a file that a compaction writes on a large disk. The first level below the newest files has
/// the size of [`NEW_FILES_MAX`] such files, and each further level is ten times larger.
const FILE_BYTES_MAX: u64 = 32 << 20;
const FILE_BYTES_MIN: u64 = 64 << 10;
/// A small disk has space for this many files, because a compaction needs free space for several.
const FILES_PER_DISK: u64 = 64;
/// This many files of the newest level start a compaction.
const NEW_FILES_MAX: u8 = 4;

/// Merging new files rewrites the level below them. So they wait until they have a share of that level's size, of one in this many.
const MERGED_SHARE: u64 = 4;
/// A level of this size is cheap to rewrite, and new files do not wait for it.
const SMALL_LEVEL_BYTES: u64 = 16 << 20;
/// New files wait only while there are fewer runs than this, because a read looks into each run.
const WAITING_RUNS_MAX: usize = 16;

/// The lowest limit for unmerged changes. A compaction is due from half of it on.
const RUNS_MIN: u8 = 2 * NEW_FILES_MAX;

/// Deleted rows, in a proportion of one to this many of all rows, start a compaction of everything.
/// It returns the space of deleted rows, also if nothing is written any more.
const DELETED_SHARE: u64 = 4;

/// Flushed files are bulky from this fraction of the tree on, which bounds the cost of merging them.
const BULKY_TREE_SHARE: u64 = 8;
/// Flushed files are bulky only from this fraction of the free space on.
const BULKY_FREE_SHARE: u64 = 4;

/// The limits from which the compactions of all trees are chosen.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    /// See [`LsmOptions::runs_max`](super::LsmOptions::runs_max).
    pub(super) runs_max: usize,
    /// Size of a file that a compaction writes.
    pub(super) file_bytes: u64,
}

impl Limits {
    pub(super) fn new(runs_max: u8, disk_bytes: u64) -> Self {
        let file_bytes = (disk_bytes / FILES_PER_DISK).clamp(FILE_BYTES_MIN, FILE_BYTES_MAX);
        Self { runs_max: runs_max.max(RUNS_MIN).into(), file_bytes }
    }
}

/// A compaction that is due.
pub(super) enum Due {
    /// Merges some files into the next level.
    Level(Leveled),
    /// Merges all files, so that deleted rows go away.
    Everything,
}

impl Due {
    /// The next step, if any.
    pub(super) fn choose(tree: &AnyTree, limits: Limits) -> Option<Self> {
        let version = tree.current_version();
        let (mut rows, mut deleted) = (0, 0);
        for table in version.iter_tables() {
            rows += table.metadata.item_count;
            deleted += table.metadata.tombstone_count;
        }
        let leveled = Leveled::default()
            .with_l0_threshold(NEW_FILES_MAX)
            .with_table_target_size(limits.file_bytes);
        let choice = leveled.choose(&version, tree.tree_config(), &Default::default());
        let level = (choice != Choice::DoNothing).then_some(Self::Level(leveled));
        let everything = (deleted * DELETED_SHARE > rows || has_bulky_flushes(tree, limits))
            .then_some(Self::Everything);
        let runs = version.l0().run_count();
        if runs >= NEW_FILES_MAX.into() {
            let below = version.iter_levels().skip(1).find(|level| !level.is_empty());
            let merged_max = SMALL_LEVEL_BYTES.max(MERGED_SHARE * version.l0().size());
            if below.is_some_and(|below| below.size() > merged_max)
                && runs < WAITING_RUNS_MAX.min(limits.runs_max / 4)
                && everything.is_none()
            {
                return None;
            }
            // The smaller step first: it may fit on the disk. The library chooses none if a lower
            // level is more urgent, and has no files that it can merge.
            return level.or(Some(Self::Everything));
        }
        everything.or(level)
    }

    /// A sweep over the files that this step rewrites. `None`: the step only moves files.
    pub(super) fn as_sweep(&self, tree: &AnyTree) -> Option<Sweep> {
        let Self::Level(leveled) = self else { return Some(Sweep::new(tree)) };
        let Choice::Merge(input) =
            leveled.choose(&tree.current_version(), tree.tree_config(), &Default::default())
        else {
            return None;
        };
        Some(Sweep::of(tree, |file| input.table_ids.contains(&file), input.dest_level))
    }

    /// Lets the library do this step.
    pub(super) fn run(self, tree: &AnyTree, file_bytes: u64) -> lsm_tree::Result<()> {
        // Open rows keep the files that they read, so no older entry of a key is needed.
        let overwritten_before = SeqNo::MAX;
        match self {
            Self::Level(leveled) => tree.compact(Arc::new(leveled), overwritten_before),
            Self::Everything => tree.major_compact(file_bytes, overwritten_before),
        }
    }
}

/// Whether the files of flushes are so large that the space reserved for a sweep would soon make the node
/// refuse puts. No further flush would then start the compaction that splits these files.
fn has_bulky_flushes(tree: &AnyTree, limits: Limits) -> bool {
    let largest = |run: &layout::Run| {
        let flushed = run.files.iter().filter(|file| file.global_seqno() > 0);
        flushed.map(layout::stored_bytes).max()
    };
    let runs = layout::runs(tree);
    let bytes: u64 = runs.iter().filter_map(largest).sum();
    bytes > limits.file_bytes * u64::from(NEW_FILES_MAX)
        && bytes > sweep::total_bytes(&runs) / BULKY_TREE_SHARE
        && bytes > directory::space(&tree.tree_config().path).free / BULKY_FREE_SHARE
}
