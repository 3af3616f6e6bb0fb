//! Keeps a range of keys readable as it was at one moment, without a lock and without a copy.
//!
//! A reader walks over the store in steps, and takes only the keys whose version is not above the revision of that moment. Before a batch
//! replaces or removes such a key that the walk has not passed, the key is *displaced*: it is put aside for the reader.
//!
//! ```text
//!   passed            │ rest of the range
//!   a   b   c   d     │ e    f         g      h
//!                     │ old  replaced  new    removed
//!                     │ walk displaced never  displaced
//! ```
//!
//! Each key of that moment thus reaches the reader exactly once, and new keys cost no memory. Snapshots are not a part of the state.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use bytes::Bytes;
use ringfort_engine::{EngineError, StorageEngine, WriteOperation, WriteOperations};
use ringfort_types::{GroupId, ShardTime, Version};

use crate::layout::{DATA_PREFIX_BYTES, Head};

/// The memory of a displaced key, besides its bytes.
const DISPLACED_BYTES: usize = 128;

/// A key, and the milliseconds that remained until its deadline.
pub type SnapshotKey = (Bytes, Option<u64>);

/// The keys of a range at one moment, without their values. Writes stop paying for a snapshot when it is dropped.
#[derive(Debug)]
pub struct KeySnapshot {
    pub(crate) prefix: Bytes,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
pub(crate) struct State {
    pub(crate) revision: Version,
    pub(crate) time: ShardTime,
    /// The data keys that the walk has not passed.
    pub(crate) rest: Range<Bytes>,
    displaced: VecDeque<SnapshotKey>,
    displaced_bytes: usize,
}

/// The open snapshots of a state machine.
#[derive(Debug, Default)]
pub(crate) struct KeySnapshots(RefCell<Vec<Weak<Mutex<State>>>>);

impl KeySnapshot {
    /// The time by which the keys have expired or not.
    #[must_use]
    pub fn time(&self) -> ShardTime {
        self.state().time
    }

    /// The memory of the displaced keys that have not been read.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.state().displaced_bytes
    }

    /// Whether the snapshot has to be taken again, because a restore or another replica's state has replaced keys.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        Arc::weak_count(&self.state) == 0
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

impl KeySnapshots {
    /// No transaction may hold a write lock in the range, because its writes would get versions from before the snapshot.
    pub(crate) fn open(
        &self,
        prefix: Bytes,
        rest: Range<Bytes>,
        revision: Version,
        time: ShardTime,
    ) -> KeySnapshot {
        let state = State { revision, time, rest, displaced: VecDeque::new(), displaced_bytes: 0 };
        let (state, mut all) = (Arc::new(Mutex::new(state)), self.0.borrow_mut());
        all.retain(|it| it.strong_count() > 0);
        all.push(Arc::downgrade(&state));
        KeySnapshot { prefix, state }
    }

    /// Has to see each batch before the engine does. A batch has at most one operation for each key.
    #[inline]
    pub(crate) fn displace(
        &mut self,
        engine: &dyn StorageEngine,
        group: GroupId,
        batch: &WriteOperations,
    ) -> Result<(), EngineError> {
        for weak in std::mem::take(self.0.get_mut()) {
            let Some(state) = weak.upgrade() else { continue };
            if lock(&state).displace(engine, group, batch)? {
                self.0.get_mut().push(weak);
            }
        }
        Ok(())
    }
}

impl State {
    pub(crate) fn take_displaced(&mut self, count: usize) -> Vec<SnapshotKey> {
        let keys = Vec::from_iter(self.displaced.drain(..count.min(self.displaced.len())));
        self.displaced_bytes -= keys.iter().map(|it| DISPLACED_BYTES + it.0.len()).sum::<usize>();
        keys
    }

    /// Returns false if the batch writes an old version, which the walk would take for a key of the snapshot.
    fn displace(
        &mut self,
        engine: &dyn StorageEngine,
        group: GroupId,
        batch: &WriteOperations,
    ) -> Result<bool, EngineError> {
        for operation in batch.iter() {
            let (WriteOperation::Put { key, .. }
            | WriteOperation::Patch { key, .. }
            | WriteOperation::Delete { key }) = operation;
            if !(&self.rest.start[..]..&self.rest.end[..]).contains(&key) {
                continue;
            }
            let is_old = |(head, _): &(Head, usize)| head.version <= self.revision;
            if let WriteOperation::Put { head, .. } | WriteOperation::Patch { head, .. } = operation
                && Head::decode(head).as_ref().is_none_or(is_old)
            {
                return Ok(false);
            }
            let old = engine.head(group, key)?.and_then(Head::of_stored).filter(is_old);
            if let Some((Head { due, .. }, _)) = old
                && due.is_none_or(|due| due > self.time)
            {
                let key = Bytes::copy_from_slice(&key[DATA_PREFIX_BYTES..]);
                self.displaced_bytes += DISPLACED_BYTES + key.len();
                self.displaced.push_back((key, due.map(|due| due.millis_since(self.time))));
            }
        }
        Ok(true)
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    // Only one thread uses a snapshot, and a panic ends the process.
    state.lock().unwrap_or_else(PoisonError::into_inner)
}
