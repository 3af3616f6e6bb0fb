//! Reads of a replica's applied state.

use bytes::Bytes;
use ringfort_engine::StorageEngine;
use ringfort_request::{Done, Found, Operation, ShardAnswer, SnapshotResults};
use ringfort_types::{Applied, Key, Monotonic, NamespaceId, Version};

use super::Replica;
use crate::layout::{self, Head};
use crate::machine::{MachineError, Reply};
use crate::read::{self, ListPage, ListQuery, ReadResult, Times};

impl Replica {
    /// Reads a key from the applied state. The caller must know whether this state may be returned.
    ///
    /// # Errors
    /// The engine failed. The replica must stop.
    pub fn get(
        &self,
        engine: &dyn StorageEngine,
        now: Monotonic,
        key: &Key,
    ) -> Result<ReadResult, MachineError> {
        if self.is_key_restoring(key) || !self.machine.is_primary() {
            return Ok(ReadResult::Due);
        }
        let result = read::get(engine, self.group, NamespaceId::default(), key, self.times(now))?;
        if matches!(result, ReadResult::Found(Some(_))) {
            self.note_read(key.as_bytes(), now);
        }
        Ok(result)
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

    /// Executes a [`TxnStep::Read`](ringfort_request::TxnStep::Read). The caller must know that the applied state is current.
    ///
    /// # Errors
    /// The engine failed. The replica must stop.
    pub fn read_together(
        &self,
        engine: &dyn StorageEngine,
        now: Monotonic,
        operations: &[Operation],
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
                self.note_read(key.as_bytes(), now);
            }
            results.push(if is_get { Done::Read(found) } else { Done::Put(current) });
        }
        let (revision, last_removal) = (self.machine.revision(), removal);
        Ok(ShardAnswer::Snapshot(SnapshotResults { results, revision, last_removal }).into())
    }

    /// Size of a key's value in the applied state or in a large pending write; 0 if the key does
    /// not exist or cannot be read.
    #[must_use]
    pub fn value_bytes(&self, engine: &dyn StorageEngine, key: &Key) -> usize {
        let data_key = layout::data_key(NamespaceId::default(), key.as_bytes());
        let stored = engine.head(self.group, &data_key).ok().flatten().and_then(Head::of_stored);
        stored.map_or(0, |(_, len)| len).max(self.pending_put_bytes(key))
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
    pub fn applied_state(
        &self,
        engine: &dyn StorageEngine,
    ) -> Result<(Applied, u128), MachineError> {
        Ok((engine.applied(self.group)?, self.machine.state_hash(engine)?))
    }

    /// A hash of the shard's state.
    ///
    /// # Errors
    /// The engine failed.
    pub fn state_hash(&self, engine: &dyn StorageEngine) -> Result<u128, MachineError> {
        self.machine.state_hash(engine)
    }

    /// Encodes `key` in the form that an Expire command uses.
    #[must_use]
    pub fn expiry_name(key: &Key) -> Bytes {
        layout::data_key(NamespaceId::default(), key.as_bytes())
    }
}
