//! A *sweep* merges all files of a tree in steps, so it needs no space for a second copy of the tree.
//!
//! ```text
//!                              cut                               cut
//!   newest run   [──────────────┊─────────]                       ┊[─ tail ─]
//!                [────] [───────┊──] [────]    ─▶                 ┊[─] [────]
//!   last level   [──] [───] [───] [──] [──]        [─] [ merged ] ┊[──]  [──]
//! ```
//!
//! A step merges all entries up to a key, the *cut*, into the last level. A file that reaches beyond the
//! cut is replaced by a copy of its remaining entries, its *tail*. After each step, the tree is an ordinary
//! tree with the same rows, so an interrupted sweep needs no recovery. Files that are added during a sweep
//! are newer than all files of the sweep, and stay as they are.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::ops::Bound;
use std::sync::Arc;

use lsm_tree::merge::Merger;
use lsm_tree::table::Writer;
use lsm_tree::{AbstractTree, AnyTree, InternalValue, Slice, Table, TableId};

use super::directory;
use super::layout::{self, Run};

/// A sweep takes at most about this many steps. More steps need less space, but each one writes tails.
const STEPS_MAX: u64 = 32;
/// The size of a new file is checked each time that it has received this many bytes of entries.
const CHECK_BYTES: usize = 64 << 10;

/// The free space that is enough for each step of a sweep over these runs.
pub(super) fn scratch_bytes(runs: &[Run]) -> u64 {
    let total = total_bytes(runs);
    total.min(total / STEPS_MAX + edge_bytes(runs))
}

/// A sweep that is under way.
pub(super) struct Sweep {
    /// The files that still have to be merged.
    pending: HashSet<TableId>,
    step_bytes_min: u64,
}

/// The plan of one step.
pub(super) struct Step {
    cut: Slice,
    /// The pending files with keys up to the cut.
    inputs: Vec<Run>,
}

/// The files that a step has written, and that the tree does not refer to yet.
pub(super) struct Written {
    merged: Vec<Table>,
    /// The tail of each input. It is empty if the input ends before the cut.
    tails: HashMap<TableId, Vec<Table>>,
}

impl Sweep {
    pub(super) fn new(tree: &AnyTree) -> Self {
        let runs = layout::runs(tree);
        let pending = files(&runs).map(Table::id).collect();
        Self { pending, step_bytes_min: total_bytes(&runs) / STEPS_MAX }
    }

    /// Plans a step that reads at most `bytes` or [`scratch_bytes`], whichever is more. Returns `None`
    /// when the sweep is complete.
    pub(super) fn plan(&self, tree: &AnyTree, bytes: u64) -> Option<Step> {
        let mut inputs = layout::runs(tree);
        for run in &mut inputs {
            run.files.retain(|file| self.pending.contains(&file.id()));
        }
        let wanted = bytes.saturating_sub(edge_bytes(&inputs)).max(self.step_bytes_min);
        let mut by_end: Vec<_> = files(&inputs).collect();
        by_end.sort_by_key(|file| file.metadata.key_range.max());
        let mut taken = 0;
        let last = by_end.iter().find(|file| {
            taken += file.metadata.file_size;
            taken >= wanted
        });
        let cut = last.or(by_end.last())?.metadata.key_range.max().clone();
        for run in &mut inputs {
            run.files.retain(|file| *file.metadata.key_range.min() <= cut);
        }
        Some(Step { cut, inputs })
    }

    /// Replaces the inputs of a step with its results. The rules of [`layout::exchange`] apply.
    pub(super) fn commit(&mut self, tree: &AnyTree, written: Written) -> lsm_tree::Result<()> {
        let Written { merged, mut tails } = written;
        self.pending.extend(tails.values().flatten().map(Table::id));
        let (mut runs, mut retired) = (layout::runs(tree), Vec::new());
        for run in &mut runs {
            for file in std::mem::take(&mut run.files) {
                match tails.remove(&file.id()) {
                    Some(tail) => {
                        run.files.extend(tail);
                        retired.push(file);
                    }
                    None => run.files.push(file),
                }
            }
        }
        assert!(tails.is_empty(), "only one compaction of a tree runs at a time");
        runs.push(Run { level: last_level(tree), files: merged });
        layout::exchange(tree, &runs, &retired)
    }
}

impl Step {
    /// The size of the inputs. The step writes about that much if no entry is obsolete.
    pub(super) fn bytes(&self) -> u64 {
        total_bytes(&self.inputs)
    }

    /// Writes the results as files of about `file_bytes`.
    pub(super) fn write(self, tree: &AnyTree, file_bytes: u64) -> lsm_tree::Result<Written> {
        let head = |file: &Table| file.range(..=self.cut.clone());
        let heads = self.inputs.iter().map(|run| run.files.iter().flat_map(head));
        // The newest entry of a key comes first. No older file remains, so deletions need no mark.
        let mut previous = None;
        let rows = Merger::new(heads.collect()).filter(|entry| {
            let Ok(entry) = entry else { return true };
            let key = &entry.key.user_key;
            previous.replace(key.clone()).as_ref() != Some(key) && !entry.is_tombstone()
        });
        let merged = write_files(tree, last_level(tree), file_bytes, rows)?;
        let mut tails = HashMap::new();
        for run in &self.inputs {
            for file in &run.files {
                let tail = file.range((Bound::Excluded(self.cut.clone()), Bound::Unbounded));
                tails.insert(file.id(), write_files(tree, run.level, file_bytes, tail)?);
            }
        }
        Ok(Written { merged, tails })
    }
}

impl Written {
    pub(super) fn bytes(&self) -> u64 {
        let all = self.merged.iter().chain(self.tails.values().flatten());
        all.map(|file| file.metadata.file_size).sum()
    }
}

fn files(runs: &[Run]) -> impl Iterator<Item = &Table> {
    runs.iter().flat_map(|run| &run.files)
}

fn total_bytes(runs: &[Run]) -> u64 {
    files(runs).map(|file| file.metadata.file_size).sum()
}

/// An upper bound for the size of the files that contain a cut: each run has at most one.
fn edge_bytes(runs: &[Run]) -> u64 {
    runs.iter().filter_map(|run| run.files.iter().map(|file| file.metadata.file_size).max()).sum()
}

fn last_level(tree: &AnyTree) -> u8 {
    tree.tree_config().level_count - 1
}

/// Writes entries with ascending keys to durable files. Each entry keeps its sequence number.
fn write_files(
    tree: &AnyTree,
    level: u8,
    file_bytes: u64,
    entries: impl Iterator<Item = lsm_tree::Result<InternalValue>>,
) -> lsm_tree::Result<Vec<Table>> {
    let (config, mut entries, mut files) = (tree.tree_config(), entries.peekable(), Vec::new());
    while entries.peek().is_some() {
        let id = tree.get_next_table_id();
        let path = directory::rows(&config.path, id);
        let mut writer = Writer::new(path.clone(), id, level)?
            .use_partitioned_index()
            .use_partitioned_filter()
            .use_data_block_compression(config.data_block_compression_policy[0]);
        let mut unchecked = 0;
        for entry in entries.by_ref() {
            let entry = entry?;
            unchecked += entry.key.user_key.len() + entry.value.len();
            writer.write(entry)?;
            if unchecked >= CHECK_BYTES {
                unchecked = 0;
                if fs::metadata(&path)?.len() >= file_bytes {
                    break;
                }
            }
        }
        let (_, checksum) = writer.finish()?.expect("the file has an entry");
        let (cache, descriptors) = (Arc::clone(&config.cache), config.descriptor_table.clone());
        let (id, metrics) = (tree.id(), Arc::clone(tree.metrics()));
        files.push(Table::recover(
            path,
            checksum,
            0,
            id,
            cache,
            descriptors,
            false,
            false,
            metrics,
        )?);
    }
    Ok(files)
}
