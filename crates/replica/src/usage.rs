//! Counts the bytes that a shard has below the prefix of each quota.
//!
//! A new quota first counts the existing keys, and then the existing streams, in the order of the store. A write changes a counter only
//! if that count has passed its key, so nothing counts twice.

use bytes::Bytes;
use prost::Message;
use ringfort_request::quota::{self, Quota, Quotas, plain_usage};
use ringfort_request::{MARKS_STREAM, Operation, end_of_prefix};
use ringfort_types::NamespaceId;

use crate::layout::{self, DATA_PREFIX_BYTES};
use crate::locks::{Change, Lock};
use crate::messages::Stream;
use crate::staged::StagedWrites;

/// The number of records that one read of a count asks the engine for.
pub(crate) const COUNT_ROWS: usize = 1024;

/// What one shard has below the prefix of one quota.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Tally {
    #[prost(uint64, tag = 1)]
    pub keys: u64,
    #[prost(uint64, tag = 2)]
    pub key_bytes: u64,
    /// The bytes of streams and their messages, which are never evicted.
    #[prost(uint64, tag = 3)]
    pub stream_bytes: u64,
}

impl Tally {
    /// `value` needs to be given only if it [may name pages](ringfort_request::redis::keys::may_have_pages).
    pub(crate) fn of_key(key: &[u8], (value_len, value): (usize, &[u8])) -> Self {
        let key_bytes = quota::usage_of(key, value).max(plain_usage(key.len(), value_len));
        Self { keys: 1, key_bytes, stream_bytes: 0 }
    }

    pub(crate) fn of_stream(name: &[u8], stream: &Stream) -> Self {
        if stream.generation == 0 || name == MARKS_STREAM {
            return Self::default();
        }
        let stream_bytes =
            (1 + stream.count) * plain_usage(name.len(), 0) + stream.bytes + stream.error_bytes;
        Self { stream_bytes, ..Self::default() }
    }

    /// The sums wrap, so that they return to their true values when forged sizes of collections are deleted.
    pub(crate) fn replace(&mut self, old: Self, new: Self) {
        let replace = |sum: &mut u64, old, new| *sum = sum.wrapping_add(new).wrapping_sub(old);
        replace(&mut self.keys, old.keys, new.keys);
        replace(&mut self.key_bytes, old.key_bytes, new.key_bytes);
        replace(&mut self.stream_bytes, old.stream_bytes, new.stream_bytes);
    }
}

/// The stored part of a [`Counter`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct UsageRecord {
    #[prost(message, required, tag = 1)]
    pub tally: Tally,
    /// The first key of the store that has not been counted. `None` means that the count is complete.
    #[prost(bytes = "bytes", optional, tag = 2)]
    pub uncounted: Option<Bytes>,
}

/// The usage of one quota in one shard.
#[derive(Debug, Default)]
pub struct Counter {
    pub record: UsageRecord,
    /// The growth that prepared transactions have been promised.
    pub locked_bytes: u64,
    /// What has been evicted since the changes were last taken.
    pub evicted: Tally,
    store_key: Bytes,
    is_unsaved: bool,
    is_changed: bool,
}

/// The quotas that a shard has logged, each with its counter.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    pub(crate) definitions: Quotas,
    pub(crate) counters: Vec<Counter>,
    pub(crate) has_cache: bool,
    /// The positions of the counters that the store lacks, and of those that the worker has not seen.
    unsaved: Vec<usize>,
    changed: Vec<usize>,
    /// The earlier tallies since the last savepoint.
    undo: Vec<(usize, Tally)>,
}

impl Usage {
    /// Creates counters from a record for each definition. A quota without a record begins to count.
    pub(crate) fn new(definitions: Quotas, records: Vec<Option<UsageRecord>>) -> Self {
        let has_cache = definitions.list.iter().any(|quota| quota.is_cache);
        let mut usage = Self { definitions, has_cache, ..Self::default() };
        for (position, record) in records.into_iter().enumerate() {
            let prefix = usage.definitions.list[position].prefix.clone();
            let (store_key, is_new) = (layout::usage_key(&prefix), record.is_none());
            let record = record.unwrap_or_default();
            usage.counters.push(Counter { record, store_key, ..Counter::default() });
            if is_new {
                usage.edit(position).record.uncounted =
                    Some(layout::data_key(NamespaceId::default(), &prefix));
            }
        }
        usage.mark_all_changed();
        usage
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.counters.is_empty()
    }

    /// Counts the change of a key. The values are as for [`Tally::of_key`].
    #[inline]
    pub(crate) fn note_key(
        &mut self,
        data_key: &[u8],
        old: Option<(usize, &[u8])>,
        new: Option<(usize, &[u8])>,
    ) {
        if !self.is_empty() {
            let key = &data_key[DATA_PREFIX_BYTES..];
            let tally = |value: Option<_>| value.map_or_default(|it| Tally::of_key(key, it));
            self.note(key, data_key, tally(old), tally(new));
        }
    }

    /// Counts the change of a key or a stream, which has this name and this key in the store.
    pub(crate) fn note(&mut self, name: &[u8], store_key: &[u8], old: Tally, new: Tally) {
        if old != new
            && let Some(position) = self.definitions.position_of(name)
            && let UsageRecord { tally, uncounted } = &self.counters[position].record
            && uncounted.as_ref().is_none_or(|first| *store_key < first[..])
        {
            self.undo.push((position, *tally));
            self.edit(position).record.tally.replace(old, new);
        }
    }

    /// Counts the growth in a lock that begins or ends.
    pub(crate) fn note_lock(&mut self, lock: &Lock, begins: bool) {
        for key in &lock.keys {
            let name = &key.data_key[DATA_PREFIX_BYTES..];
            if let Some(position) = self.definitions.position_of(name)
                && let Some(Change::Put(_, value) | Change::Delayed(.., value)) = &key.change
                && layout::namespace_of(&key.data_key) != Operation::CHANNELS
            {
                let old = key.old.map_or(0, |(_, len)| plain_usage(name.len(), len));
                let growth = plain_usage(name.len(), value.len()).saturating_sub(old);
                let locked = &mut self.mark_changed(position).locked_bytes;
                *locked = if begins { *locked + growth } else { *locked - growth };
            }
        }
    }

    /// Returns a counter whose record is going to change.
    pub(crate) fn edit(&mut self, position: usize) -> &mut Counter {
        if !std::mem::replace(&mut self.counters[position].is_unsaved, true) {
            self.unsaved.push(position);
        }
        self.mark_changed(position)
    }

    fn mark_changed(&mut self, position: usize) -> &mut Counter {
        let counter = &mut self.counters[position];
        if !std::mem::replace(&mut counter.is_changed, true) {
            self.changed.push(position);
        }
        counter
    }

    pub(crate) fn mark_all_changed(&mut self) {
        (0..self.counters.len()).for_each(|position| _ = self.mark_changed(position));
    }

    pub(crate) fn take_changed(&mut self, mut visit: impl FnMut(usize, &Quota, &Counter)) {
        for position in self.changed.drain(..) {
            let counter = &mut self.counters[position];
            visit(position, &self.definitions.list[position], counter);
            (counter.is_changed, counter.evicted) = (false, Tally::default());
        }
    }

    pub(crate) fn open_savepoint(&mut self) {
        self.undo.clear();
    }

    pub(crate) fn rollback(&mut self) {
        for (position, tally) in self.undo.drain(..).rev() {
            self.counters[position].record.tally = tally;
        }
    }

    /// Stages the records that have changed.
    #[inline]
    pub(crate) fn save(&mut self, staged: &mut StagedWrites) {
        self.undo.clear();
        while let Some(position) = self.unsaved.pop() {
            let Counter { record, store_key, is_unsaved, .. } = &mut self.counters[position];
            staged.put(store_key.clone(), record.encode_to_vec().into(), Bytes::new());
            *is_unsaved = false;
        }
    }
}

/// For a count that has reached `uncounted`: the end of the quota's keys or streams, and the key with which the count continues then.
pub(crate) fn end_of_part(prefix: &[u8], uncounted: &[u8]) -> (Bytes, Option<Bytes>) {
    let streams = layout::stream_key(prefix);
    match uncounted.first() {
        Some(&layout::DATA) => {
            (layout::data_end_of_prefix(NamespaceId::default(), prefix), Some(streams))
        }
        _ => (end_of_prefix(&streams).unwrap_or_default(), None),
    }
}
