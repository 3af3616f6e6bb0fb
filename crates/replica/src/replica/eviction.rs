//! Eviction: keys with a deadline are removed before it, to make room. The node decides how many.
//!
//! An eviction is an Expire command like that of expiry, which contains keys and versions and no time. Applying it therefore needs no
//! setting, and a key that was written again meanwhile stays. The keys come from the records of deadlines, so a key without one is never
//! evicted. Neither is the clock of a Redis database.

use bytes::Bytes;
use ringfort_engine::{ScanControl, StorageEngine};
use ringfort_request::redis::keys::{self, CollectionHead};
use ringfort_types::{Monotonic, ShardTime};

use super::state::AppliedState;
use crate::layout::{self, DATA_PREFIX_BYTES, Head};
use crate::machine::MachineError;

/// While a database is locked, a search reads at least this many deadlines at a time.
const LOCKED_PAGE_KEYS: usize = 512;

/// The place of a key in the order in which its shard evicts: by deadline, then by key. It is the same on all replicas.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EvictionPlace {
    pub(super) due: ShardTime,
    /// The key of the record of the deadline.
    pub(super) record: Bytes,
    /// The Redis databases that were locked when the key was found. Their keys were not counted, so they stay even if their locks end.
    pub spared: Vec<u32>,
}

impl EvictionPlace {
    /// Reads what [`Self::to_bytes`] has written. `None` if it is malformed.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        Some(Self {
            due: layout::expiry_due(bytes)?,
            record: Bytes::copy_from_slice(bytes),
            spared: Vec::new(),
        })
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

    pub(super) fn spares(&self, data_key: &[u8]) -> bool {
        let key = data_key.get(DATA_PREFIX_BYTES..).unwrap_or_default();
        keys::is_field_clock(key)
            || keys::split(key).is_some_and(|(database, _)| self.spared.contains(&database))
    }

    fn data_key(&self) -> Bytes {
        layout::parse_expiry_key(&self.record).map_or_default(|(_, key)| key)
    }
}

/// Keys with a deadline, in the order in which they are evicted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Evictable {
    /// The keys. There may be none although more follow, if many were deleted.
    pub places: Vec<EvictionPlace>,
    /// If there may be more keys, the point after which the search continues.
    pub behind: Option<EvictionPlace>,
    /// Whether the search has passed keys of a locked database.
    pub has_locked: bool,
}

/// The first deadlines, as far as they all belong to locked databases. There may be millions, so each search continues behind them.
#[derive(Debug, Default)]
pub(super) struct LockedDeadlines {
    /// The databases, each with the time of its lock.
    locks: Vec<(u32, u64)>,
    last: Option<Bytes>,
}

impl LockedDeadlines {
    pub(super) fn evictable(
        &mut self,
        engine: &dyn StorageEngine,
        state: &mut AppliedState,
        after: Option<&EvictionPlace>,
        count_max: usize,
    ) -> Result<Evictable, MachineError> {
        let spared = Vec::from_iter(state.locked_databases().keys().copied());
        let parse = |record: &[u8]| {
            let place = EvictionPlace::parse(record)
                .map(|it| EvictionPlace { spared: spared.clone(), ..it });
            place.ok_or(MachineError::Malformed("expiry record"))
        };
        let ((after, count_max), (passed, _)) =
            (self.page(state, after, count_max), self.page(state, None, 0));
        let (after, end) = (after.as_deref(), layout::EXPIRY_ALL.1);
        let mut places = Vec::new();
        let cut =
            state.machine.scan_deadlines(engine, after, end, count_max, &mut |record, _| {
                places.push(parse(record));
                if places.len() < count_max { ScanControl::Continue } else { ScanControl::Stop }
            })?;
        let mut places = places.into_iter().collect::<Result<Vec<_>, _>>()?;
        let behind = match places.len() == count_max {
            true => places.last().cloned(),
            false => cut.as_deref().map(parse).transpose()?,
        };
        places.retain(|place| {
            !keys::is_field_clock(place.data_key().get(DATA_PREFIX_BYTES..).unwrap_or_default())
        });
        let found = places.len();
        places.retain(|place| spared.is_empty() || !place.spares(&place.data_key()));
        let has_locked = places.len() < found || passed.is_some();
        if has_locked && places.is_empty() && after == passed.as_deref() {
            // After the last deadline, the search begins again, because other databases may have got earlier deadlines.
            let last = behind.as_ref().map(EvictionPlace::to_bytes);
            *self = Self { locks: state.database_locks(), last };
        }
        Ok(Evictable { places, behind, has_locked })
    }

    /// The record after which a search begins, and the number of records that it reads.
    pub(super) fn page(
        &self,
        state: &AppliedState,
        after: Option<&EvictionPlace>,
        count: usize,
    ) -> (Option<Bytes>, usize) {
        let locks = state.database_locks();
        let passed = self.last.clone().filter(|_| self.locks == locks);
        (
            after.map(EvictionPlace::to_bytes).or(passed),
            if locks.is_empty() { count } else { count.max(LOCKED_PAGE_KEYS) },
        )
    }
}

impl AppliedState {
    /// Whether some key may have a deadline, and can be evicted.
    #[must_use]
    pub fn has_deadlines(&self) -> bool {
        self.machine.may_evict && self.machine.is_primary()
    }

    fn database_locks(&self) -> Vec<(u32, u64)> {
        self.locked_databases().iter().map(|(database, lock)| (*database, lock.time_ms)).collect()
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
}
