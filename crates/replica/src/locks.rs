//! The locks of a shard. Each is a record in the store, and all are in memory too.
//!
//! ```text
//! lock     number(v)  stamp(v)  key…
//! key      data key(v,…)  old head(v,…), empty: absent  old length(v)  change
//! change   00 none   01 delete: version(v)   02 put: head(v,…) value(v,…)   03 delayed append: delay in ms(v) head(v,…) value(v,…)
//! ```

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use ringfort_request::TxnId;
use ringfort_request::redis::keys;
use ringfort_types::{Monotonic, NamespaceId, ShardTime, Version};

use crate::layout::{self, DATA_PREFIX_BYTES, Head};
use crate::program::{ProgramPhase, ProgramRecord};
use crate::varint::{put_bytes, put_varint, read_bytes, read_varint};

/// What one attempt has prepared in a shard.
#[derive(Clone, Debug)]
pub(crate) struct Lock {
    /// Unique in the shard, and not 0.
    pub(crate) number: u64,
    pub(crate) stamp: ShardTime,
    /// Each key once. A stream or a channel is here with each of its messages.
    pub(crate) keys: Vec<LockedKey>,
}

#[derive(Clone, Debug)]
pub(crate) struct LockedKey {
    pub(crate) data_key: Bytes,
    /// The head and the length of the present value. So ending a lock reads nothing.
    pub(crate) old: Option<(Head, usize)>,
    /// `None`: the lock is shared.
    pub(crate) change: Option<Change>,
}

#[derive(Clone, Debug)]
pub(crate) enum Change {
    /// Deletes the key. The version is the one that the answer reports.
    Delete(Version),
    Put(Head, Bytes),
    /// Appends a message with a delay of so many milliseconds.
    Delayed(u64, Head, Bytes),
}

impl Lock {
    pub(crate) fn encode(&self) -> Bytes {
        let out = &mut BytesMut::with_capacity(self.bytes() + 64 * self.keys.len());
        put_varint(out, self.number);
        put_varint(out, self.stamp.0);
        for LockedKey { data_key, old, change } in &self.keys {
            put_bytes(out, data_key);
            put_bytes(out, &old.map_or_default(|(head, _)| head.encode()));
            put_varint(out, old.map_or(0, |(_, len)| len as u64));
            match change {
                None => out.put_u8(0),
                Some(Change::Delete(version)) => {
                    out.put_u8(1);
                    put_varint(out, version.0);
                }
                Some(Change::Put(head, value) | Change::Delayed(_, head, value)) => {
                    if let Some(Change::Delayed(delay_ms, ..)) = change {
                        out.put_u8(3);
                        put_varint(out, *delay_ms);
                    } else {
                        out.put_u8(2);
                    }
                    put_bytes(out, &head.encode());
                    put_bytes(out, value);
                }
            }
        }
        out.split().freeze()
    }

    /// `None` if the bytes are malformed.
    pub(crate) fn decode(mut rest: Bytes) -> Option<Self> {
        let rest = &mut rest;
        let (number, stamp, mut keys) =
            (read_varint(rest)?, ShardTime(read_varint(rest)?), Vec::new());
        while !rest.is_empty() {
            let (data_key, head) = (read_bytes(rest)?, read_bytes(rest)?);
            let len = usize::try_from(read_varint(rest)?).ok()?;
            let old = if head.is_empty() { None } else { Some((Head::decode(&head)?.0, len)) };
            let change = match rest.try_get_u8().ok()? {
                0 => None,
                1 => Some(Change::Delete(Version(read_varint(rest)?))),
                2 => Some(Change::Put(Head::decode(&read_bytes(rest)?)?.0, read_bytes(rest)?)),
                3 => Some(Change::Delayed(
                    read_varint(rest)?,
                    Head::decode(&read_bytes(rest)?)?.0,
                    read_bytes(rest)?,
                )),
                _ => return None,
            };
            keys.push(LockedKey { data_key, old, change });
        }
        Some(Self { number, stamp, keys })
    }

    /// The size of the lock's keys and values, in bytes.
    fn bytes(&self) -> usize {
        let value = |key: &LockedKey| {
            if let Some(Change::Put(_, value) | Change::Delayed(.., value)) = &key.change {
                value.len()
            } else {
                0
            }
        };
        self.keys.iter().map(|key| key.data_key.len() + value(key)).sum()
    }
}

/// All locks on one key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyLock {
    holders: u32,
    pub(crate) is_write: bool,
    /// The key's deadline. It does not expire while it is locked.
    due: Option<ShardTime>,
    /// No holder had committed at this time. `None`: no such time is known. It is not a part of the state.
    pub(crate) since: Option<Monotonic>,
}

impl KeyLock {
    /// Whether the key's deadline has passed.
    pub(crate) fn is_overdue(self, now: ShardTime) -> bool {
        self.due.is_some_and(|due| due <= now)
    }

    /// Whether the stored value may not be the key's true state.
    pub(crate) fn is_in_doubt(self, now: ShardTime) -> bool {
        self.is_write || self.is_overdue(now)
    }
}

/// The data keys of a Redis database: the first one, and the exclusive end.
pub(crate) fn database_range(database: u32) -> (Bytes, Bytes) {
    let (namespace, tag) = (NamespaceId::default(), keys::tag(database));
    (layout::data_key(namespace, &tag), layout::data_end_of_prefix(namespace, &tag))
}

/// The locks of transactions, by attempt and by data key, and the locks of long Redis programs.
#[derive(Debug, Default)]
pub(crate) struct Locks {
    by_id: BTreeMap<TxnId, Lock>,
    by_key: BTreeMap<Bytes, KeyLock>,
    by_database: BTreeMap<u32, ProgramRecord>,
    bytes: usize,
    /// Counts the locks that have ended.
    ended: u64,
}

impl Locks {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_id.is_empty() && self.by_database.is_empty()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn ended(&self) -> u64 {
        self.ended
    }

    pub(crate) fn all(&self) -> &BTreeMap<TxnId, Lock> {
        &self.by_id
    }

    #[inline]
    pub(crate) fn of_key(&self, data_key: &[u8]) -> Option<KeyLock> {
        self.by_key.get(data_key).copied()
    }

    /// The long programs that hold a lock, by their database.
    pub(crate) fn databases(&self) -> &BTreeMap<u32, ProgramRecord> {
        &self.by_database
    }

    /// The long program that has locked the database of a key.
    #[inline]
    pub(crate) fn program_of(&self, data_key: &[u8]) -> Option<&ProgramRecord> {
        if self.by_database.is_empty() || layout::namespace_of(data_key) != NamespaceId::default() {
            return None;
        }
        self.by_database.get(&keys::split(&data_key[DATA_PREFIX_BYTES..])?.0)
    }

    /// Whether a transaction or a long program keeps a key from being removed.
    pub(crate) fn holds(&self, data_key: &[u8]) -> bool {
        self.of_key(data_key).is_some() || self.program_of(data_key).is_some()
    }

    /// Whether a committed program is being applied to the database of a key.
    #[inline]
    pub(crate) fn is_half_applied(&self, data_key: &[u8]) -> bool {
        self.program_of(data_key).is_some_and(|it| it.phase() == ProgramPhase::Committed)
    }

    /// Whether a committed flush is about to remove a record of the store.
    #[inline]
    pub(crate) fn is_flushed(&self, store_key: &[u8]) -> bool {
        !self.by_database.is_empty()
            && store_key.first() == Some(&layout::DATA)
            && self.program_of(store_key).is_some_and(|it| it.unflushed.is_some())
            && keys::is_name(&store_key[DATA_PREFIX_BYTES..])
    }

    /// The long programs that have locked a part of a range.
    pub(crate) fn programs_within(
        &self,
        start: &[u8],
        end: &[u8],
    ) -> impl Iterator<Item = &ProgramRecord> {
        self.by_database.values().filter(move |program| {
            let (first, after) = database_range(program.owner.database);
            first[..] < *end && *start < after[..]
        })
    }

    /// Takes the new state of a program that holds a lock, or has just ended its lock.
    pub(crate) fn set_program(&mut self, program: &ProgramRecord) {
        if program.holds_lock() {
            self.by_database.insert(program.owner.database, program.clone());
        } else {
            self.by_database.remove(&program.owner.database);
            self.ended += 1;
        }
    }

    /// The locks of transactions on the keys of a range.
    pub(crate) fn within<'a>(
        &'a self,
        start: &[u8],
        end: &'a [u8],
    ) -> impl Iterator<Item = KeyLock> + use<'a> {
        let from = self.by_key.range::<[u8], _>((Bound::Included(start), Bound::Unbounded));
        from.take_while(move |(key, _)| key[..] < *end).map(|(_, lock)| *lock)
    }

    /// Adds the lock of an attempt that has none.
    pub(crate) fn insert(&mut self, id: TxnId, lock: Lock, since: Option<Monotonic>) {
        for key in &lock.keys {
            let (is_write, due) = (key.change.is_some(), key.old.and_then(|(head, _)| head.due));
            let first = KeyLock { holders: 0, is_write, due, since };
            self.by_key.entry(key.data_key.clone()).or_insert(first).holders += 1;
        }
        self.bytes += lock.bytes();
        self.by_id.insert(id, lock);
    }

    pub(crate) fn remove(&mut self, id: TxnId) -> Option<Lock> {
        let lock = self.by_id.remove(&id)?;
        for key in &lock.keys {
            if let Entry::Occupied(mut entry) = self.by_key.entry(key.data_key.clone()) {
                entry.get_mut().holders -= 1;
                if entry.get().holders == 0 {
                    entry.remove();
                }
            }
        }
        self.bytes -= lock.bytes();
        self.ended += 1;
        Some(lock)
    }
}
