//! Merges the runs of a tree into one sequence in key order, or in its reverse.
//!
//! The library's own iterator passes any number of deleted rows in one step, and reads two rows ahead,
//! which may have megabytes. This one shows what it passes, and reads one row of each run.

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
    /// The next entry of each other run. Of one key, the newest is taken first.
    firsts: BTreeMap<(Slice, SeqNo, usize), (usize, InternalValue)>,
    reverse: bool,
    /// The key of the last entry.
    last: Option<Slice>,
}

impl Entries {
    /// Merges runs, each given as its files in key order. Reads nothing yet.
    pub(super) fn new(
        runs: impl Iterator<Item = Vec<Table>>,
        range: &std::ops::Range<Slice>,
        reverse: bool,
    ) -> Self {
        let run = |files: Vec<Table>| -> Run {
            let (files, range) = (files.into_iter(), range.clone());
            if reverse {
                let back = move |file: Table| -> Run { Box::new(file.range(range.clone()).rev()) };
                return newest_of_each_key(Box::new(files.rev().flat_map(back)));
            }
            Box::new(files.flat_map(move |file| -> Run { Box::new(file.range(range.clone())) }))
        };
        let runs: Vec<_> = runs.map(run).collect();
        let unread = (0..runs.len()).collect();
        Self { unread, runs, firsts: BTreeMap::new(), reverse, last: None }
    }

    /// The next entry. Must not be called after an error.
    pub(super) fn next(&mut self) -> lsm_tree::Result<Option<TableEntry>> {
        while let Some(run) = self.unread.pop() {
            if let Some(entry) = self.runs[run].next().transpose()? {
                let (key, number) = (entry.key.user_key.clone(), entry.key.seqno);
                let place = if self.reverse { (key, number, !run) } else { (key, !number, run) };
                self.firsts.insert(place, (run, entry));
            }
        }
        let first = if self.reverse { self.firsts.pop_last() } else { self.firsts.pop_first() };
        let Some(((stored, ..), (run, entry))) = first else { return Ok(None) };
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

/// Leaves the older entries of each key out of a run in reverse, where they come first. It reads one row ahead.
fn newest_of_each_key(run: Run) -> Run {
    let mut run = run.peekable();
    Box::new(std::iter::from_fn(move || {
        loop {
            let entry = run.next()?;
            match (&entry, run.peek()) {
                (Ok(older), Some(Ok(newer))) if older.key.user_key == newer.key.user_key => {}
                // The entry may be an older one.
                (Ok(_), Some(Err(_))) => {}
                _ => return Some(entry),
            }
        }
    }))
}
