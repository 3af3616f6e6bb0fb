//! The applied state of a replica, and the reads of its keys.
//!
//! The other reads are in the modules of their subjects: [`history`](super::history), [`backup`](super::backup),
//! [`messages`](super::messages) and so on. Whether the state is recent enough for a read is a question of
//! [`freshness`](super::freshness).

use ringfort_engine::{StorageEngine, StoreSize};
use ringfort_request::{Condition, Done, Found, Operation, ShardAnswer, SnapshotResults};
use ringfort_types::{Applied, GroupId, Key, Monotonic, NamespaceId, ShardTime, Version};

use super::clock::ShardClock;
use super::read_memory::ReadMemory;
use crate::command::CommandIdentity;
use crate::layout::{self, Head};
use crate::machine::{Machine, MachineError, Reply};
use crate::read::{self, ListPage, ListQuery, ReadResult, Times};

/// The state machine of a replica, with the clock that tells which of its keys have expired.
#[derive(Debug)]
pub struct AppliedState {
    pub(super) group: GroupId,
    pub(super) machine: Machine,
    pub(super) clock: ShardClock,
    /// Random number that clients do not know.
    pub(super) seed: u64,
    pub(super) read_memory: ReadMemory,
}

impl AppliedState {
    /// The current revision of the shard.
    #[inline]
    #[must_use]
    pub fn revision(&self) -> Version {
        self.machine.revision()
    }

    /// Number of keys, and bytes of keys and values.
    #[inline]
    #[must_use]
    pub fn size(&self) -> StoreSize {
        self.machine.size()
    }

    /// Bytes of remembered answers and sessions.
    #[inline]
    #[must_use]
    pub fn retry_bytes(&self) -> u64 {
        self.machine.retry_bytes()
    }

    /// The shard's time now.
    #[inline]
    #[must_use]
    pub fn shard_time(&self, now: Monotonic) -> ShardTime {
        self.clock.now(now)
    }

    /// Whether a deadline had passed when a request arrived at `since`.
    #[must_use]
    pub fn was_expired(&self, now: Monotonic, since: Monotonic, due: ShardTime) -> bool {
        due <= self.shard_time_at(now, since)
    }

    /// The shard's time at `since`, calculated from the current clock.
    pub(super) fn shard_time_at(&self, now: Monotonic, since: Monotonic) -> ShardTime {
        // The clock may have been set since then, and does not know earlier times.
        let passed = u64::try_from(now.since(since).as_millis()).unwrap_or(u64::MAX);
        ShardTime(self.clock.now(now).0.saturating_sub(passed))
    }

    #[inline]
    pub(super) fn get(
        &self,
        engine: &dyn StorageEngine,
        now: Monotonic,
        key: &Key,
    ) -> Result<ReadResult, MachineError> {
        if self.is_key_restoring(key) || !self.machine.is_primary() {
            return Ok(ReadResult::Due);
        }
        read::get(engine, self.group, NamespaceId::default(), key, self.times(now))
    }

    /// Reads a key for a stale read. A key that has expired only by this replica's clock still
    /// exists, because an entry that renews it may not be applied yet.
    ///
    /// # Errors
    /// The engine failed. The replica must stop.
    pub fn get_applied(
        &self,
        engine: &dyn StorageEngine,
        now: Monotonic,
        key: &Key,
    ) -> Result<Option<Found>, MachineError> {
        read::get_applied(engine, self.group, NamespaceId::default(), key, self.times(now))
    }

    /// Reads and checks several keys. `note_read` is called for each key whose value is found.
    pub(super) fn read_together(
        &self,
        engine: &dyn StorageEngine,
        now: Monotonic,
        operations: &[Operation],
        note_read: impl Fn(&Key),
    ) -> Result<Reply, MachineError> {
        if let Some(shard) = self.not_primary() {
            return Ok(Reply::NotPrimary(shard.primary.as_str().into()));
        }
        if self.is_restoring(operations) {
            return Ok(Reply::Restoring);
        }
        let (mut results, mut removal) = (Vec::new(), self.machine.last_removal());
        let times @ Times { now: shard_now, locks, .. } = self.times(now);
        for (position, each) in operations.iter().enumerate() {
            let (key, operation) = (each.key(), Some(position));
            let data_key = layout::data_key(NamespaceId::default(), key.as_bytes());
            let stored = engine.head(self.group, &data_key)?;
            let head = stored
                .map(|stored| Head::of_stored(stored).ok_or(MachineError::Malformed("value")));
            let (head, mut current) = (head.transpose()?.map(|(head, _)| head), Version::ABSENT);
            match head {
                _ if locks.of_key(&data_key).is_some_and(|lock| lock.is_in_doubt(shard_now))
                    || locks.is_half_applied(&data_key) =>
                {
                    return Ok(Reply::Locked { operation });
                }
                // It may have been written since an earlier read.
                Some(Head { version, due }) if times.is_expired(&data_key, due) => {
                    removal = removal.max(version);
                }
                Some(Head { due: Some(due), .. }) if due <= shard_now => {
                    return Ok(Reply::Locked { operation });
                }
                Some(head) => current = head.version,
                None => {}
            }
            let (is_get, wanted) =
                (matches!(each, Operation::Get { .. }), each.condition().value());
            let found =
                if is_get || wanted.is_some() { self.get_applied(engine, now, key)? } else { None };
            let has_value =
                wanted.is_none_or(|wanted| found.as_ref().is_some_and(|it| it.value == wanted));
            if !has_value || !each.condition().holds(current) {
                return Ok(Reply::PreconditionFailed { current, operation });
            }
            if found.is_some() {
                note_read(key);
            }
            results.push(if is_get { Done::Read(found) } else { Done::Put(current) });
        }
        let (revision, last_removal) = (self.machine.revision(), removal);
        Ok(ShardAnswer::Snapshot(SnapshotResults { results, revision, last_removal }).into())
    }

    /// Lists keys from the applied state.
    ///
    /// # Errors
    /// The engine failed. The replica must stop.
    pub fn list(
        &self,
        engine: &dyn StorageEngine,
        now: Monotonic,
        query: &ListQuery,
    ) -> Result<ListPage, MachineError> {
        read::list(engine, self.group, query, self.times(now))
    }

    fn times(&self, now: Monotonic) -> Times<'_> {
        let applied = self.machine.expiry_time(self.machine.time());
        Times { applied, now: self.clock.now(now), locks: &self.machine.locks }
    }

    /// The applied position of the store and a hash of its state. Replicas with the same applied
    /// position have the same hash.
    ///
    /// # Errors
    /// The engine failed.
    pub fn position_and_hash(
        &self,
        engine: &dyn StorageEngine,
    ) -> Result<(Applied, u128), MachineError> {
        Ok((engine.applied(self.group)?, self.machine.state_hash(engine)?))
    }

    /// Whether a command is a put that can be proposed without a look at its key or at remembered idempotency keys.
    #[must_use]
    pub fn is_blind_put(
        &self,
        now: Monotonic,
        identity: &CommandIdentity,
        operations: &[Operation],
    ) -> bool {
        matches!(operations, [Operation::Put { condition: Condition::Always, .. }])
            && !matches!(identity, CommandIdentity::Key { .. })
            // An expired key is removed first.
            && self.machine.next_due().is_none_or(|due| due > self.clock.now(now))
    }
}
