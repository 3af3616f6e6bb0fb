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
//!
//! A sweep can also merge the files of two levels into the lower one, in place of the library.

use std::collections::{HashMap, HashSet};
use std::ops::Bound;

use lsm_tree::{AbstractTree, AnyTree, Slice, Table, TableId};

use super::entries::{Entries, Entry, Order};
use super::layout::{self, Run};
use super::writer::{PlainFiles, RunWriter};

/// A sweep takes at most about this many steps. More steps need less space, but each one writes tails.
const STEPS_MAX: u64 = 32;

/// The free space that is enough for each step of a sweep over these runs.
pub(super) fn scratch_bytes(runs: &[Run]) -> u64 {
    let total = total_bytes(runs);
    total.min(total / STEPS_MAX + edge_bytes(runs))
}

/// A sweep that is under way.
pub(super) struct Sweep {
    /// The files that still have to be merged.
    pending: HashSet<TableId>,
    bytes: u64,
    /// The level that receives their entries.
    level: u8,
}

/// The plan of one step.
pub(super) struct Step {
    cut: Slice,
    level: u8,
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
    /// A sweep over all files.
    pub(super) fn new(tree: &AnyTree) -> Self {
        Self::of(tree, |_| true, last_level(tree))
    }

    /// A sweep that merges some files into a level. With each file, it needs the older files down to that level that overlap the file.
    pub(super) fn of(tree: &AnyTree, is_merged: impl Fn(TableId) -> bool, level: u8) -> Self {
        let runs = layout::runs(tree);
        let merged = || files(&runs).filter(|file| is_merged(file.id()));
        let bytes = merged().map(layout::stored_bytes).sum();
        Self { pending: merged().map(Table::id).collect(), bytes, level }
    }

    /// The size of the files that it merges.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn has_only(&self, plain: &PlainFiles) -> bool {
        self.pending.iter().all(|file| plain.contains(*file))
    }

    /// Plans a step that reads at most `bytes` or [`scratch_bytes`], whichever is more. Returns `None`
    /// when the sweep is complete.
    pub(super) fn plan(&self, tree: &AnyTree, bytes: u64) -> Option<Step> {
        let mut inputs = layout::runs(tree);
        for run in &mut inputs {
            run.files.retain(|file| self.pending.contains(&file.id()));
        }
        let wanted = bytes.saturating_sub(edge_bytes(&inputs)).max(self.bytes / STEPS_MAX);
        let mut by_end: Vec<_> = files(&inputs).collect();
        by_end.sort_by_key(|file| file.metadata.key_range.max());
        let mut taken = 0;
        let last = by_end.iter().find(|file| {
            taken += layout::stored_bytes(file);
            taken >= wanted
        });
        let cut = last.or(by_end.last())?.metadata.key_range.max().clone();
        for run in &mut inputs {
            run.files.retain(|file| *file.metadata.key_range.min() <= cut);
        }
        Some(Step { cut, level: self.level, inputs })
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
        let position = runs.partition_point(|run| run.level < self.level);
        runs.insert(position, Run { level: self.level, files: merged });
        layout::exchange(tree, &runs, &retired)
    }
}

impl Step {
    /// The size of the inputs. The step writes about that much if no entry is obsolete.
    pub(super) fn bytes(&self) -> u64 {
        total_bytes(&self.inputs)
    }

    /// Writes the results as files of about `file_bytes`.
    pub(super) fn write(
        self,
        tree: &AnyTree,
        plain: &PlainFiles,
        file_bytes: u64,
    ) -> lsm_tree::Result<Written> {
        let new_writer = |level| RunWriter::new(tree, plain, level, file_bytes, 0);
        let heads = self.inputs.iter().map(|run| run.files[..].into());
        let keys = (Bound::Unbounded, Bound::Included(self.cut.clone()));
        let mut entries = Entries::new(heads, &keys, Order::Bulk);
        // No older file remains below the last level, so deletions need no mark there.
        let (mut writer, keeps_marks) = (new_writer(self.level), self.level < last_level(tree));
        while let Some(entry) = entries.next()? {
            if let Entry::Newest(entry) = entry
                && (keeps_marks || !entry.is_tombstone())
            {
                writer.write(entry)?;
            }
        }
        let merged = writer.finish()?;
        let mut tails = HashMap::new();
        for run in &self.inputs {
            for file in &run.files {
                let mut writer = new_writer(run.level);
                for entry in file.range((Bound::Excluded(self.cut.clone()), Bound::Unbounded)) {
                    writer.write(entry?)?;
                }
                tails.insert(file.id(), writer.finish()?);
            }
        }
        Ok(Written { merged, tails })
    }
}

impl Written {
    pub(super) fn bytes(&self) -> u64 {
        let all = self.merged.iter().chain(self.tails.values().flatten());
        all.map(layout::stored_bytes).sum()
    }
}

fn files(runs: &[Run]) -> impl Iterator<Item = &Table> {
    runs.iter().flat_map(|run| &run.files)
}

pub(super) fn total_bytes(runs: &[Run]) -> u64 {
    files(runs).map(layout::stored_bytes).sum()
}

/// An upper bound for the size of the files that contain a cut: each run has at most one.
fn edge_bytes(runs: &[Run]) -> u64 {
    runs.iter().filter_map(|run| run.files.iter().map(layout::stored_bytes).max()).sum()
}

fn last_level(tree: &AnyTree) -> u8 {
    tree.tree_config().level_count - 1
}
