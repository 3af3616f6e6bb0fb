//! Counts the keys of each Redis database and their deadlines, for `DBSIZE` and `INFO`.
//!
//! A database gets its counter as a [quota](crate::usage) does: the leader logs ranges of the existing keys, and a write changes the counter
//! only if these ranges have passed its key. A counter includes the expired keys that have not been removed.

use std::cell::Cell;
use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use ringfort_request::redis::keys;
use ringfort_types::{FeatureLevel, NamespaceId, ShardTime};

use crate::command::CountedRange;
use crate::layout::{self, DATA_PREFIX_BYTES, Head};
use crate::staged::StagedWrites;

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct SizeRecord {
    #[prost(uint64, tag = 1)]
    pub(crate) keys: u64,
    /// The first data key that has not been counted. `None` means that the count is complete.
    #[prost(bytes = "bytes", optional, tag = 2)]
    pub(crate) uncounted: Option<Bytes>,
    /// `None` means that the count began below [`FeatureLevel::REDIS_FIGURES`].
    #[prost(message, optional, tag = 3)]
    pub(crate) deadlines: Option<DeadlinesRecord>,
}

/// The number of counted keys that have a deadline, and the two halves of the sum of those deadlines.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct DeadlinesRecord {
    #[prost(uint64, tag = 1)]
    pub(crate) keys: u64,
    #[prost(uint64, tag = 2)]
    sum_low: u64,
    #[prost(uint64, tag = 3)]
    sum_high: u64,
}

/// A key as the counters see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    Absent,
    Lasting,
    Until(ShardTime),
}

impl From<Option<Head>> for Presence {
    fn from(head: Option<Head>) -> Self {
        head.map_or(Self::Absent, |head| head.due.map_or(Self::Lasting, Self::Until))
    }
}

#[derive(Debug, Default)]
pub(crate) struct DatabaseSizes {
    pub(crate) records: BTreeMap<u32, SizeRecord>,
    /// The changes that the store lacks, each with its database, and how many of them precede the savepoint.
    changes: Vec<(u32, Presence, Presence)>,
    savepoint: usize,
    /// A database that is in use, and has no complete count. It is not a part of the state.
    wanted: Cell<Option<u32>>,
}

impl DatabaseSizes {
    /// Counts a key that is created, written or removed.
    #[inline]
    pub(crate) fn note(&mut self, data_key: &[u8], old: Option<Head>, new: Option<Head>) {
        let (old, new) = (Presence::from(old), Presence::from(new));
        if old == new {
            return;
        }
        let Some(database) = database_of(data_key) else { return };
        match self.records.get_mut(&database).filter(|record| record.covers(data_key)) {
            Some(record) => {
                record.replace(old, new);
                self.changes.push((database, old, new));
            }
            None => self.wanted.set(Some(database)),
        }
    }

    /// The counter of a database. If the count is incomplete, or lacks what this level counts, the leader is asked to complete it.
    pub(crate) fn counted(&self, database: u32, level: FeatureLevel) -> Option<&SizeRecord> {
        let record = self.records.get(&database).filter(|record| record.uncounted.is_none());
        if self.current(database, level).is_none_or(|record| record.uncounted.is_some()) {
            self.wanted.set(Some(database));
        }
        record
    }

    /// The database that the leader should count next.
    #[inline]
    pub(crate) fn wanted(&self) -> Option<u32> {
        self.wanted.get()
    }

    /// The keys of a database that have not been counted.
    pub(crate) fn uncounted(&self, database: u32, level: FeatureLevel) -> Option<CountedRange> {
        let prefix = keys::key(database, b"");
        let (first, end) = range_of_names(database);
        let start = self.current(database, level).map_or(Some(first), |it| it.uncounted.clone())?;
        Some(CountedRange { prefix, start, end })
    }

    /// Adds the keys up to the first `uncounted` one.
    pub(crate) fn advance(
        &mut self,
        database: u32,
        level: FeatureLevel,
        keys: Vec<Presence>,
        uncounted: Option<Bytes>,
    ) {
        let mut record = self.current(database, level).cloned().unwrap_or_else(|| SizeRecord {
            deadlines: (level >= FeatureLevel::REDIS_FIGURES).then(DeadlinesRecord::default),
            ..SizeRecord::default()
        });
        for key in keys {
            record.replace(Presence::Absent, key);
        }
        self.records.insert(database, SizeRecord { uncounted, ..record });
        self.changes.push((database, Presence::Absent, Presence::Absent));
        self.choose_next();
    }

    /// The record from which a count continues. A count without deadlines begins again when the level allows them.
    fn current(&self, database: u32, level: FeatureLevel) -> Option<&SizeRecord> {
        let record = self.records.get(&database);
        record.filter(|it| it.deadlines.is_some() || level < FeatureLevel::REDIS_FIGURES)
    }

    /// Prefers a database whose count has not begun, and then those whose count is incomplete.
    pub(crate) fn choose_next(&self) {
        let begun = self.records.iter().find(|(_, it)| it.uncounted.is_some()).map(|(it, _)| *it);
        self.wanted.update(|wanted| wanted.filter(|it| !self.records.contains_key(it)).or(begun));
    }

    pub(crate) fn open_savepoint(&mut self) {
        self.savepoint = self.changes.len();
    }

    pub(crate) fn rollback(&mut self) {
        for (database, old, new) in self.changes.drain(self.savepoint..) {
            self.records.entry(database).and_modify(|it| it.replace(new, old));
        }
    }

    /// Stages the records that have changed.
    #[inline]
    pub(crate) fn save(&mut self, staged: &mut StagedWrites) {
        self.savepoint = 0;
        self.changes.dedup_by_key(|(database, ..)| *database);
        while let Some((database, ..)) = self.changes.pop() {
            let record = self.records[&database].encode_to_vec();
            staged.put(layout::database_size_key(database), record.into(), Bytes::new());
        }
    }
}

impl SizeRecord {
    pub(crate) fn covers(&self, data_key: &[u8]) -> bool {
        self.uncounted.as_ref().is_none_or(|first| *data_key < first[..])
    }

    pub(crate) fn replace(&mut self, old: Presence, new: Presence) {
        for (key, sign) in [(old, -1_i64), (new, 1)] {
            self.keys = self.keys.wrapping_add_signed(sign * i64::from(key != Presence::Absent));
            if let (Some(deadlines), Presence::Until(due)) = (&mut self.deadlines, key) {
                let sum = deadlines.sum().wrapping_add_signed(i128::from(sign) * i128::from(due.0));
                let half = |bits: u128| u64::try_from(bits & u128::from(u64::MAX)).unwrap_or(0);
                *deadlines = DeadlinesRecord {
                    keys: deadlines.keys.wrapping_add_signed(sign),
                    sum_low: half(sum),
                    sum_high: half(sum >> 64),
                };
            }
        }
    }
}

impl DeadlinesRecord {
    pub(crate) fn sum(self) -> u128 {
        u128::from(self.sum_high) << 64 | u128::from(self.sum_low)
    }
}

/// The database of a data key that Redis clients can name.
#[inline]
pub(crate) fn database_of(data_key: &[u8]) -> Option<u32> {
    let (database, [keys::NAMES, ..]) = keys::split(data_key.get(DATA_PREFIX_BYTES..)?)? else {
        return None;
    };
    (layout::namespace_of(data_key) == NamespaceId::default()).then_some(database)
}

/// The start and the exclusive end of the data keys that the clients of a database can name.
pub(crate) fn range_of_names(database: u32) -> (Bytes, Bytes) {
    let (prefix, namespace) = (keys::key(database, b""), NamespaceId::default());
    (layout::data_key(namespace, &prefix), layout::data_end_of_prefix(namespace, &prefix))
}
