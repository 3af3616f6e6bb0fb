//! Counts of delayed messages, which a replica keeps in memory for each stream that has many (`docs/rfd/0038-job-queues.md`).
//!
//! ```text
//!   the stream's schedule:   │ with a turn │ due │▒▒▒▒▒▒▒▒ counted ▒▒▒▒▒▒▒▒│ not counted yet │
//!                                                ▲ follows the clock       ▲ moves to the end once
//! ```
//!
//! Reads move the two ends, and commands report what they change between the ends. The counts are no part of the replicated state, and
//! no command depends on them.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

/// The delayed messages in one range of a stream's schedule. The default value belongs to no stream.
#[derive(Clone, Debug, Default)]
pub(crate) struct DelayCount {
    pub(crate) generation: u64,
    pub(crate) places: Range<(u64, u64)>,
    /// For 0, and for each id at which a group starts: the number of messages from that id on.
    pub(crate) from_id: BTreeMap<u64, u64>,
    /// The number of messages that each group has cancelled.
    pub(crate) cancelled: BTreeMap<Bytes, u64>,
    /// For a group, the id of a due message up to which the schedule has nothing that the group will deliver.
    pub(crate) searched: BTreeMap<Bytes, u64>,
}

impl DelayCount {
    pub(crate) fn add(&mut self, id: u64, change: i64) {
        for (_, count) in self.from_id.range_mut(..=id) {
            *count = count.saturating_add_signed(change);
        }
    }

    pub(crate) fn add_cancelled(&mut self, group: &Bytes, change: i64) {
        // A slice would keep its whole entry in memory.
        let count = self.cancelled.entry(Bytes::copy_from_slice(group)).or_default();
        *count = count.saturating_add_signed(change);
        if *count == 0 {
            self.cancelled.remove(group);
        }
    }
}

/// The counts of a shard, by the name of the stream.
#[derive(Debug, Default)]
pub(crate) struct DelayCounts {
    by_name: BTreeMap<Vec<u8>, DelayCount>,
    /// The counts at the last savepoint, as far as commands have taken them since.
    undo: BTreeMap<Vec<u8>, DelayCount>,
}

impl DelayCounts {
    pub(crate) fn get(&self, name: &[u8]) -> Option<&DelayCount> {
        self.by_name.get(name)
    }

    /// Removes a count, so that a command can change it.
    pub(crate) fn take(&mut self, name: &[u8], has_savepoint: bool) -> Option<DelayCount> {
        let count = self.by_name.remove(name)?;
        if has_savepoint {
            self.undo.entry(name.to_vec()).or_insert_with(|| count.clone());
        }
        Some(count)
    }

    pub(crate) fn set(&mut self, name: &[u8], count: Option<DelayCount>) {
        match count {
            Some(count) => self.by_name.insert(name.to_vec(), count),
            None => self.by_name.remove(name),
        };
    }

    pub(crate) fn open_savepoint(&mut self) {
        self.undo.clear();
    }

    pub(crate) fn rollback(&mut self) {
        self.by_name.extend(std::mem::take(&mut self.undo));
    }
}
