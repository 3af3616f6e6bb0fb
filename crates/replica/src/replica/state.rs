//! Reads of a replica's applied state.

use bytes::Bytes;
use ringfort_engine::StorageEngine;
use ringfort_request::Found;
use ringfort_types::{Applied, Key, Monotonic, NamespaceId};

use super::Replica;
use crate::layout::{self, Head};
use crate::machine::MachineError;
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

    fn times(&self, now: Monotonic) -> Times {
        Times { applied: self.machine.time(), now: self.clock.now(now) }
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

    /// The key as an Expire command contains it.
    #[must_use]
    pub fn expiry_name(key: &Key) -> Bytes {
        layout::data_key(NamespaceId::default(), key.as_bytes())
    }
}
