//! Eviction: keys with a deadline are removed before it, to make room. The node decides how many.
//!
//! An eviction is an Expire command like that of expiry, which contains keys and versions and no time. Applying it therefore needs no
//! setting, and a key that was written again meanwhile stays. The keys come from the records of deadlines, so a key without one is never
//! evicted.

use bytes::Bytes;
use ringfort_engine::{ScanControl, StorageEngine};
use ringfort_request::redis::keys::{self, CollectionHead};
use ringfort_types::{Monotonic, ShardTime};

use super::Replica;
use crate::layout::{self, DATA_PREFIX_BYTES, Head};
use crate::machine::{MachineError, Removed};

/// The place of a key in the order in which its shard evicts: by deadline, then by key. It is the same on all replicas.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EvictionPlace {
    pub(super) due: ShardTime,
    /// The key of the record of the deadline.
    pub(super) record: Bytes,
}

impl EvictionPlace {
    /// Reads what [`Self::to_bytes`] has written. `None` if it is malformed.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        Some(Self { due: layout::expiry_due(bytes)?, record: Bytes::copy_from_slice(bytes) })
    }

    /// The form for other nodes.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        self.record.clone()
    }

    /// Whether the key may be a Redis collection, whose size no sample of other keys can tell.
    #[must_use]
    pub fn may_be_collection(&self) -> bool {
        self.data_key().get(DATA_PREFIX_BYTES..).is_some_and(keys::is_name)
    }

    fn data_key(&self) -> Bytes {
        layout::parse_expiry_key(&self.record).map(|(_, key)| key).unwrap_or_default()
    }
}

/// Keys with a deadline, in the order in which they are evicted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Evictable {
    /// The keys. There may be none although more follow, if many were deleted.
    pub places: Vec<EvictionPlace>,
    /// If there may be more keys, the point after which the search continues.
    pub behind: Option<EvictionPlace>,
    /// The search has ended at a key of a locked database. An eviction of later keys would take that key too, if its lock ended first.
    pub has_locked: bool,
}

impl Replica {
    /// Whether some key may have a deadline, and can be evicted.
    #[must_use]
    pub fn has_deadlines(&self) -> bool {
        self.machine.next_due().is_some() && self.machine.is_primary()
    }

    /// Whether [`Self::evictable`] would not wait for the disk. Otherwise the engine begins to read.
    pub fn fetch_evictable(
        &self,
        engine: &mut dyn StorageEngine,
        after: Option<&EvictionPlace>,
        count_max: usize,
    ) -> bool {
        self.machine.fetch_deadlines(engine, after.map(|after| &*after.record), count_max)
    }

    /// The first keys with a deadline in the applied state, or those after a place: at most `count_max`, which is not zero.
    ///
    /// # Errors
    /// The engine failed. The replica must stop.
    pub fn evictable(
        &mut self,
        engine: &dyn StorageEngine,
        after: Option<&EvictionPlace>,
        count_max: usize,
    ) -> Result<Evictable, MachineError> {
        let parse = |record: &[u8]| {
            EvictionPlace::parse(record).ok_or(MachineError::Malformed("expiry record"))
        };
        let (after, end) = (after.map(|after| &*after.record), layout::EXPIRY_ALL.1);
        let mut places = Vec::new();
        let cut =
            self.machine.scan_deadlines(engine, after, end, count_max, &mut |record, _| {
                places.push(parse(record));
                if places.len() < count_max { ScanControl::Continue } else { ScanControl::Stop }
            })?;
        let mut places = places.into_iter().collect::<Result<Vec<_>, _>>()?;
        let behind = match places.len() == count_max {
            true => places.last().cloned(),
            false => cut.as_deref().map(parse).transpose()?,
        };
        let locked = places.iter().position(|place| {
            self.has_locks() && self.machine.locks.program_of(&place.data_key()).is_some()
        });
        places.truncate(locked.unwrap_or(usize::MAX));
        Ok(Evictable {
            places,
            behind: behind.filter(|_| locked.is_none()),
            has_locked: locked.is_some(),
        })
    }

    /// Milliseconds until a key expires; negative if it has. Unlike deadlines, they can be compared between shards.
    #[must_use]
    pub fn ms_left(&self, now: Monotonic, place: &EvictionPlace) -> i128 {
        i128::from(place.due.0) - i128::from(self.clock.now(now).0)
    }

    /// Whether [`Self::evictable_bytes`] would not wait for the disk. Otherwise the engine begins to read.
    pub fn fetch_evictable_bytes(
        &self,
        engine: &mut dyn StorageEngine,
        of: &EvictionPlace,
    ) -> bool {
        engine.fetch_head(self.group, &of.data_key())
    }

    /// Bytes of a key and its value, with the pages of a Redis collection.
    ///
    /// # Errors
    /// The engine failed. The replica must stop.
    pub fn evictable_bytes(
        &self,
        engine: &dyn StorageEngine,
        of: &EvictionPlace,
    ) -> Result<u64, MachineError> {
        let data_key = of.data_key();
        let value =
            engine.head(self.group, &data_key)?.and_then(Head::of_stored).map(|(_, len)| len);
        let (key, len) =
            (data_key.get(DATA_PREFIX_BYTES..).unwrap_or_default(), value.unwrap_or(0));
        let mut bytes = (key.len() + len) as u64;
        if keys::may_have_pages(key, len)
            && let Some(stored) = engine.get(self.group, &data_key)?
            && let Some((head, _)) = CollectionHead::decode(&stored[stored.len() - len..])
        {
            // Any API can write the size.
            bytes += head.pages.map_or(0, |pages| pages.bytes.min(self.size().bytes));
        }
        Ok(bytes)
    }

    /// Evicts all keys up to and including a place, beginning with the next tick. Does nothing if this replica is not the leader.
    pub fn evict(&mut self, last: EvictionPlace) {
        // Without deadlines there may be no tick until much later.
        if self.leads() && self.has_deadlines() {
            self.expiry.evict(last);
        }
    }

    /// Takes what was removed since the last call. Evicted and expired keys count only on the leader, so that the replicas together count each once.
    pub fn take_removed(&mut self) -> Removed {
        std::mem::take(&mut self.removed)
    }

    /// Counts what the entries that were just applied have removed. `are_own`: this replica proposed them.
    pub(super) fn count_removed(&mut self, are_own: bool) {
        let Removed { bytes, evicted_keys, expired_redis_keys } = self.machine.take_removed();
        self.removed.bytes += bytes;
        if are_own {
            self.removed.evicted_keys += evicted_keys;
            self.removed.expired_redis_keys += expired_redis_keys;
        }
    }
}
