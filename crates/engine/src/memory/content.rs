//! The content of one store: records by hash, keys in order, and open snapshots.
//!
//! ```text
//!  records   hash of key → record              point reads and writes
//!  index     keys in order                     scans; changed only by new and deleted keys
//!  history   superseded records by key         only those that an open snapshot has not read yet
//!  views     one per snapshot: its sequence number and the last key read
//! ```
//!
//! Invariants:
//! - `records` and `index` have the same keys between two batches.
//! - A record never changes while a snapshot needs it, so snapshots can share it.
//! - `history` has each record that was written by batch `w`, superseded by batch `u`, and is
//!   needed by a view: a view taken after batch `S`, with `w <= S < u`, that has not passed its
//!   key. It has no record that no view needed when it was superseded.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringfort_types::{Applied, GroupId};

use super::history::History;
use super::view::View;
use crate::batch::{BodyPatch, WriteBatch, WriteOperation};
use crate::records::{IndexBuilder, KeyHasher, OrderedIndex, PointTable, Record, Sequence};
use crate::store::{Range, ScanControl, SnapshotId, StoreSize};
use crate::stream::StreamHeader;

/// A longer key is loaded only when it is read.
const WARMED_KEY_BYTES_MAX: usize = 256;

/// The content of one store since it was created, loaded or installed.
pub(super) struct Content {
    pub(super) group: GroupId,
    hasher: Arc<KeyHasher>,
    pub(super) applied: Applied,
    pub(super) size: StoreSize,
    pub(super) sequence: Sequence,
    pub(super) records: PointTable,
    pub(super) index: OrderedIndex,
    pub(super) history: History,
    pub(super) views: BTreeMap<SnapshotId, View>,
}

impl Content {
    /// An empty content.
    pub(super) fn new(group: GroupId, hasher: Arc<KeyHasher>) -> Self {
        Self {
            group,
            hasher,
            applied: Applied::default(),
            size: StoreSize::default(),
            sequence: Sequence::default(),
            records: PointTable::new(),
            index: OrderedIndex::default(),
            history: History::default(),
            views: BTreeMap::new(),
        }
    }

    /// Returns the record of a key.
    #[inline]
    pub(super) fn find(&self, key: &[u8]) -> Option<&Record> {
        self.records.find(self.hasher.hash(key), key)
    }

    /// See [`StorageEngine::warm`](crate::StorageEngine::warm).
    pub(super) fn warm(&self, prefix: &[u8], rests: &mut dyn Iterator<Item = &[u8]>) {
        if prefix.is_empty() {
            return self.records.warm(rests.map(|key| self.hasher.hash(key)));
        }
        let mut joined = [0; WARMED_KEY_BYTES_MAX];
        let Some(start) = joined.get_mut(..prefix.len()) else { return };
        start.copy_from_slice(prefix);
        self.records.warm(rests.filter_map(|rest| {
            let key = joined.get_mut(..prefix.len() + rest.len())?;
            key[prefix.len()..].copy_from_slice(rest);
            Some(self.hasher.hash(key))
        }));
    }

    /// Applies a batch.
    pub(super) fn write(&mut self, batch: &WriteBatch, scratch: &mut Vec<u8>) {
        self.sequence = self.sequence.next();
        // The last deleted key, which is still in the index. The next new key can often take its place there, as the next answer of a
        // session does.
        let mut deleted = None;
        for operation in batch.operations.iter() {
            let (key, record) = match operation {
                WriteOperation::Put { key, head, body } if self.overwrite(key, [head, body]) => {
                    continue;
                }
                WriteOperation::Put { key, head, body } => {
                    (key, Record::new(self.sequence, key, [head, body], scratch))
                }
                WriteOperation::Patch { key, head, patch } if self.patch(key, (head, patch)) => {
                    continue;
                }
                WriteOperation::Patch { key, head, patch } => {
                    let old = self.find(key).map_or_default(Record::value);
                    (key, Record::patched(self.sequence, key, old, (head, patch)))
                }
                WriteOperation::Delete { key } => {
                    if self.delete(key)
                        && let Some(earlier) = deleted.replace(key)
                    {
                        self.index.remove(earlier);
                    }
                    continue;
                }
            };
            if self.put(record) {
                match deleted.take() {
                    Some(old) => self.index.replace(old, key),
                    None => self.index.insert(key),
                }
            }
        }
        if let Some(key) = deleted {
            self.index.remove(key);
        }
        self.applied = batch.applied;
    }

    /// Reuses a record if that is possible. A new record would mostly be memory that the processor has not cached.
    #[inline]
    fn overwrite(&mut self, key: &[u8], value: [&[u8]; 2]) -> bool {
        self.views.is_empty()
            && self
                .records
                .find_mut(self.hasher.hash(key), key)
                .is_some_and(|it| it.overwrite(self.sequence, value))
    }

    /// See [`StorageEngine::spare_bytes`](crate::StorageEngine::spare_bytes).
    pub(super) fn spare_bytes(&self, key: &[u8]) -> Option<usize> {
        self.find(key).filter(|it| !is_needed(&self.views, it, self.sequence.next()))?.spare_bytes()
    }

    /// Applies a patch in place. Returns false if the patch needs a copy.
    fn patch(&mut self, key: &[u8], patch: (&[u8], &BodyPatch)) -> bool {
        let Some(record) = self.records.find_mut(self.hasher.hash(key), key) else { return false };
        let old_len = record.value().len() as u64;
        let is_patched =
            !is_needed(&self.views, record, self.sequence) && record.patch(self.sequence, patch);
        self.size.bytes = self.size.bytes - old_len + record.value().len() as u64;
        is_patched
    }

    /// Returns whether the key is new. The caller then has to add it to the index.
    fn put(&mut self, record: Record) -> bool {
        self.size.bytes += record.joined().len() as u64;
        let Some(old) = self.records.put(record, &self.hasher) else {
            self.size.keys += 1;
            return true;
        };
        self.supersede(old);
        false
    }

    /// Returns whether the key existed. The caller then has to remove it from the index.
    fn delete(&mut self, key: &[u8]) -> bool {
        let Some(old) = self.records.remove(key, &self.hasher) else { return false };
        self.size.keys -= 1;
        self.supersede(old);
        true
    }

    /// Keeps a replaced or deleted record if a snapshot still needs it.
    fn supersede(&mut self, old: Record) {
        self.size.bytes -= old.joined().len() as u64;
        if is_needed(&self.views, &old, self.sequence) {
            self.history.keep(old, self.sequence);
        }
    }

    /// Visits keys and values of a range in order.
    pub(super) fn scan(
        &self,
        range: Range<'_>,
        visitor: &mut dyn FnMut(&[u8], &[u8]) -> ScanControl,
    ) {
        for key in self.index.walk(range) {
            if !range.contains(key) {
                return;
            }
            let Some(record) = self.find(key) else {
                unreachable!("a key of the index has a record");
            };
            if visitor(key, record.value()) == ScanControl::Stop {
                return;
            }
        }
    }

    /// Starts a snapshot.
    pub(super) fn add_view(&mut self, id: SnapshotId) {
        let header = StreamHeader { group: self.group, applied: self.applied, size: self.size };
        self.views.insert(id, View::new(self.sequence, header));
    }

    /// Ends a snapshot and drops the records that only it needed.
    pub(super) fn remove_view(&mut self, id: SnapshotId) {
        if self.views.remove(&id).is_none() {
            return;
        }
        if self.views.is_empty() {
            self.history.clear();
        } else if self.history.len() > 0 {
            let views = &self.views;
            self.history
                .retain(|key, from, until| views.values().any(|view| view.needs(key, from, until)));
        }
    }
}

/// Whether a snapshot still has to read a record that the batch `until` supersedes.
fn is_needed(views: &BTreeMap<SnapshotId, View>, record: &Record, until: Sequence) -> bool {
    views.values().any(|view| view.needs(record.key(), record.sequence(), until))
}

/// Builds a content from records in key order.
pub(super) struct ContentBuilder {
    content: Content,
    index: IndexBuilder,
}

impl ContentBuilder {
    pub(super) fn new(group: GroupId, hasher: Arc<KeyHasher>) -> Self {
        Self { content: Content::new(group, hasher), index: IndexBuilder::default() }
    }

    /// Reserves space for a number of records. Called before the first record.
    pub(super) fn reserve(&mut self, records: usize) {
        self.content.records = PointTable::with_capacity(records);
    }

    /// Appends a record whose key is larger than all earlier keys.
    pub(super) fn push(&mut self, key_len: usize, joined: &[u8]) {
        let record = Record::from_joined(Sequence::default(), key_len, joined);
        self.index.push(record.key());
        let Content { records, hasher, size, .. } = &mut self.content;
        size.keys += 1;
        size.bytes += joined.len() as u64;
        records.put_new(record, hasher);
    }

    /// Returns the content with its applied position.
    pub(super) fn finish(mut self, applied: Applied) -> Content {
        self.content.index = self.index.finish();
        self.content.applied = applied;
        self.content
    }
}
