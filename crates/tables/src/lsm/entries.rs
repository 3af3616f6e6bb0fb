//! Merges the runs of a tree into one sequence in key order.
//!
//! The library's own iterator passes any number of deleted rows in one step, and reads two rows ahead,
//! which may have megabytes. This one shows what it passes, and reads one row of each run.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use lsm_tree::table::Table;
use lsm_tree::{InternalValue, SeqNo, Slice};
use ringfort_engine::TableEntry;

type Run = Box<dyn Iterator<Item = lsm_tree::Result<InternalValue>> + Send>;

/// The entries of a range of stored keys.
pub(super) struct Entries {
    runs: Vec<Run>,
    /// Runs whose next entry was not read yet.
    unread: Vec<usize>,
    /// The next entry of each other run. Those of one key are in the order from new to old.
    firsts: BTreeMap<(Slice, Reverse<SeqNo>, usize), InternalValue>,
    /// The key of the last entry.
    last: Option<Slice>,
}

impl Entries {
    /// Merges runs, each given as its files in key order. Reads nothing yet.
    pub(super) fn new(
        runs: impl Iterator<Item = Vec<Table>>,
        range: &std::ops::Range<Slice>,
    ) -> Self {
        let run = |files: Vec<Table>| -> Run {
            let range = range.clone();
            Box::new(
                files
                    .into_iter()
                    .flat_map(move |file| -> Run { Box::new(file.range(range.clone())) }),
            )
        };
        let runs: Vec<_> = runs.map(run).collect();
        Self { unread: (0..runs.len()).collect(), runs, firsts: BTreeMap::new(), last: None }
    }

    /// The next entry. Must not be called after an error.
    pub(super) fn next(&mut self) -> lsm_tree::Result<Option<TableEntry>> {
        while let Some(run) = self.unread.pop() {
            if let Some(entry) = self.runs[run].next().transpose()? {
                let place = (entry.key.user_key.clone(), Reverse(entry.key.seqno), run);
                self.firsts.insert(place, entry);
            }
        }
        let Some(((stored, _, run), entry)) = self.firsts.pop_first() else { return Ok(None) };
        self.unread.push(run);
        let is_replaced = self.last.as_ref() == Some(&stored);
        self.last = Some(stored.clone());
        let key = Bytes::from(stored).slice(1..);
        Ok(Some(match is_replaced || entry.is_tombstone() {
            true => TableEntry::Obsolete { key, value_len: entry.value.len() },
            false => TableEntry::Row(key, Bytes::from(entry.value)),
        }))
    }
}
