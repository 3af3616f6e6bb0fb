//! The size of a replica's log: the bytes of its entries since the base.
//!
//! ```text
//!   base            applied            last in the log
//!    │    applied      │     pending       │
//! ───┴─────────────────┴───────────────────┴──▶ index
//! ```
//!
//! A flush frees the entries that are applied when it begins. Entries may be applied before they
//! are written to the log. Pending ones may be replaced; they are then counted again, which is
//! rare.

use ringfort_raft::Group;
use ringfort_types::{Entry, Index};

/// The size of the entries since the base.
#[derive(Debug, Default)]
pub struct LogSize {
    applied: u64,
    /// Bytes that applied entries have written besides their payloads, since the last flush has ended.
    rewritten: u64,
    /// Bytes of entries in the log that are not applied.
    pending: u64,
    /// The last index written to the log.
    last: Index,
}

impl LogSize {
    /// The size of a reopened log, whose entries are applied up to `applied`.
    pub(super) fn new(base: Index, applied: Index, entries: &[Entry]) -> Self {
        let last = entries.last().map_or(base, |entry| entry.index);
        let (done, pending) =
            entries.split_at(entries.partition_point(|entry| entry.index <= applied));
        Self { applied: bytes_of(done), rewritten: 0, pending: bytes_of(pending), last }
    }

    /// Bytes of all entries since the base.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.applied + self.pending
    }

    /// Bytes of applied entries since the base. A flush that begins now makes them unnecessary.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// About the bytes that a start would write to replay the applied entries.
    #[must_use]
    pub fn replay_bytes(&self) -> u64 {
        self.applied + self.rewritten
    }

    /// Entries are written to the log, which then contains all entries of the group.
    pub(super) fn append(&mut self, entries: &[Entry], raft: &Group) {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return };
        if first.index <= self.last {
            self.pending = bytes_of(&raft.entries_from(raft.applied().next()));
        } else {
            // Entries that are already applied were counted then.
            let fresh = entries.iter().filter(|entry| entry.index > raft.applied());
            self.pending += fresh.map(entry_bytes).sum::<u64>();
        }
        self.last = last.index;
    }

    /// Counts `entries` as applied, and returns their size in bytes together with what they have `rewritten`.
    pub(super) fn apply(&mut self, entries: &[Entry], rewritten: u64) -> u64 {
        let in_log = entries.iter().filter(|entry| entry.index <= self.last);
        self.pending = self.pending.saturating_sub(in_log.map(entry_bytes).sum());
        let bytes = bytes_of(entries);
        self.applied += bytes;
        self.rewritten += rewritten;
        bytes + rewritten
    }

    /// The log was compacted, which removed entries with `dropped` bytes.
    pub(super) fn compact(&mut self, dropped: u64) {
        self.applied = self.applied.saturating_sub(dropped);
        self.rewritten = 0;
    }

    pub(super) fn add_replayed(&mut self, payload_bytes: u64) {
        self.applied += payload_bytes;
    }
}

fn bytes_of(entries: &[Entry]) -> u64 {
    entries.iter().map(entry_bytes).sum()
}

/// Approximate size of an entry in the log: its payload and a header.
fn entry_bytes(entry: &Entry) -> u64 {
    entry.payload.len() as u64 + 64
}
