//! Records that were overwritten or deleted while a snapshot still needs them.
//!
//! A record written at sequence number `w` and superseded at `u` belongs to a snapshot with the
//! number `S` if `w <= S < u`. So a snapshot sees at most one superseded record of a key.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::{BTreeMap, btree_map};
use std::ops::Bound;

use crate::records::{Record, Sequence};

/// A record and the sequence number at which it was superseded.
struct Superseded {
    record: Record,
    until: Sequence,
}

/// Uses a record as a map key, which avoids a copy of its key. It is the first superseded record of
/// the key, and stays until all of them are dropped.
struct ByKey(Record);

impl Borrow<[u8]> for ByKey {
    fn borrow(&self) -> &[u8] {
        self.0.key()
    }
}

impl PartialEq for ByKey {
    fn eq(&self, other: &Self) -> bool {
        self.0.key() == other.0.key()
    }
}

impl Eq for ByKey {}

impl PartialOrd for ByKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ByKey {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.key().cmp(other.0.key())
    }
}

/// Iterator over the keys of superseded records, in order. Created by [`History::range`].
pub(super) struct SupersededKeys<'a>(btree_map::Range<'a, ByKey, Vec<Superseded>>);

impl<'a> Iterator for SupersededKeys<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        self.0.next().map(|(key, _)| key.0.key())
    }
}

/// Superseded records by key.
#[derive(Default)]
pub(super) struct History {
    keys: BTreeMap<ByKey, Vec<Superseded>>,
    records: u64,
}

impl History {
    /// Adds a record that was superseded at `until`.
    pub(super) fn keep(&mut self, record: Record, until: Sequence) {
        self.records += 1;
        let superseded = Superseded { record: record.clone(), until };
        if let Some(versions) = self.keys.get_mut(record.key()) {
            versions.push(superseded);
        } else {
            self.keys.insert(ByKey(record), vec![superseded]);
        }
    }

    /// Returns the superseded record of a key that the snapshot with the sequence number `at` sees.
    pub(super) fn visible(&self, key: &[u8], at: Sequence) -> Option<&Record> {
        if self.keys.is_empty() {
            return None;
        }
        let versions = self.keys.get(key)?;
        let visible = |kept: &&Superseded| kept.record.sequence() <= at && at < kept.until;
        Some(&versions.iter().find(visible)?.record)
    }

    /// Iterates over keys from a bound on, in order.
    pub(super) fn range(&self, from: Bound<&[u8]>) -> SupersededKeys<'_> {
        SupersededKeys(self.keys.range::<[u8], _>((from, Bound::Unbounded)))
    }

    /// Drops each record for which `needed` returns false. Its arguments are the key, and the
    /// sequence numbers at which the record was written and superseded.
    pub(super) fn retain(&mut self, needed: impl Fn(&[u8], Sequence, Sequence) -> bool) {
        let mut records = 0;
        self.keys.retain(|key, versions| {
            versions.retain(|kept| needed(key.0.key(), kept.record.sequence(), kept.until));
            records += versions.len() as u64;
            !versions.is_empty()
        });
        self.records = records;
    }

    /// Drops all records.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Number of records.
    pub(super) fn len(&self) -> u64 {
        self.records
    }
}
