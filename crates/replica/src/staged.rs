//! The changes of a batch before they are written to the engine. Reads see them, and an atomic
//! command can undo its own.

use bytes::Bytes;
use hashbrown::HashTable;
use ringfort_engine::{EngineError, StorageEngine, Value, ValueHead, WriteOperation};
use ringfort_types::GroupId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Capacity that is kept from one batch to the next.
const OPERATIONS_KEPT_MAX: usize = 16;

/// The changes so far, at most one for each key.
#[derive(Debug)]
pub(crate) struct StagedWrites {
    operations: Vec<WriteOperation>,
    /// The hash of each key, with its position in `operations`. It is used only for lookups, so no result depends on its order.
    positions: HashTable<(u64, usize)>,
    hash_seed: u64,
    /// The number of changes in the previous batch.
    expected: usize,
    /// The number of changes when the savepoint was created, if there is one.
    savepoint: Option<usize>,
    /// Changes from before the savepoint that were replaced since.
    replaced: Vec<(usize, WriteOperation)>,
}

/// The value of a key.
#[derive(Clone, Debug)]
pub(crate) enum StoredValue<'a> {
    /// A staged value, as its head and its body.
    Staged(&'a Bytes, &'a Bytes),
    /// A value in the engine.
    Engine(Value<'a>),
}

impl StoredValue<'_> {
    /// The first part, or the whole value.
    pub(crate) fn head(&self) -> &[u8] {
        match self {
            Self::Staged(head, _) => head,
            Self::Engine(value) => value,
        }
    }

    /// Like [`Self::body`], without a copy.
    pub(crate) fn body_slice(&self, head_len: usize) -> &[u8] {
        match self {
            Self::Staged(_, body) => body,
            Self::Engine(value) => &value[head_len..],
        }
    }

    /// The value without its first `head_len` bytes.
    pub(crate) fn body(&self, head_len: usize) -> Bytes {
        match self {
            Self::Staged(_, body) => (*body).clone(),
            Self::Engine(value) => Bytes::copy_from_slice(&value[head_len..]),
        }
    }
}

impl StagedWrites {
    /// Creates an empty set of changes. `hash_seed` must be unknown to clients.
    pub(crate) fn new(hash_seed: u64) -> Self {
        let (operations, positions, expected, savepoint, replaced) = Default::default();
        Self { operations, positions, hash_seed, expected, savepoint, replaced }
    }

    /// Whether there is no change.
    pub(crate) fn is_empty(&self) -> bool {
        self.operations.is_empty()
    }

    /// The keys that are set or removed.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.operations.iter().map(key_of)
    }

    /// Sets a key.
    pub(crate) fn put(&mut self, key: Bytes, head: Bytes, body: Bytes) {
        self.stage(WriteOperation::Put { key, head, body });
    }

    /// Removes a key.
    pub(crate) fn delete(&mut self, key: Bytes) {
        self.stage(WriteOperation::Delete { key });
    }

    /// The value of a key, including staged changes.
    pub(crate) fn get<'a>(
        &'a self,
        engine: &'a dyn StorageEngine,
        group: GroupId,
        key: &[u8],
    ) -> Result<Option<StoredValue<'a>>, EngineError> {
        if let Some(staged) = self.find(key) {
            return Ok(match staged {
                WriteOperation::Put { head, body, .. } => Some(StoredValue::Staged(head, body)),
                WriteOperation::Delete { .. } => None,
            });
        }
        Ok(engine.get(group, key)?.map(StoredValue::Engine))
    }

    /// Like [`StagedWrites::get`] without the value: the head of its first part, and its whole length.
    pub(crate) fn head(
        &self,
        engine: &dyn StorageEngine,
        group: GroupId,
        key: &[u8],
    ) -> Result<Option<(ValueHead, usize)>, EngineError> {
        Ok(match self.find(key) {
            Some(WriteOperation::Put { head, body, .. }) => {
                Some((ValueHead::of(head), head.len() + body.len()))
            }
            Some(WriteOperation::Delete { .. }) => None,
            None => engine.head(group, key)?.map(|head| (head, head.value_len())),
        })
    }

    /// Creates a savepoint. There must be none.
    pub(crate) fn open_savepoint(&mut self) {
        self.savepoint = Some(self.operations.len());
    }

    pub(crate) fn has_savepoint(&self) -> bool {
        self.savepoint.is_some()
    }

    /// Removes the savepoint and keeps the changes since.
    pub(crate) fn close_savepoint(&mut self) {
        self.savepoint = None;
        self.replaced.clear();
    }

    /// Undoes the changes since the savepoint, and removes it.
    pub(crate) fn rollback(&mut self) {
        let Some(savepoint) = self.savepoint.take() else { return };
        for (position, operation) in (savepoint..).zip(self.operations.drain(savepoint..)) {
            let hash = xxh3_64_with_seed(key_of(&operation), self.hash_seed);
            if let Ok(entry) = self.positions.find_entry(hash, |(_, at)| *at == position) {
                entry.remove();
            }
        }
        for (position, operation) in self.replaced.drain(..).rev() {
            self.operations[position] = operation;
        }
    }

    /// Returns all changes, to be written.
    pub(crate) fn take(&mut self) -> Vec<WriteOperation> {
        self.positions.clear();
        self.replaced.clear();
        std::mem::take(&mut self.operations)
    }

    /// Returns the vector of [`StagedWrites::take`], so that its capacity is reused.
    pub(crate) fn recycle(&mut self, mut operations: Vec<WriteOperation>) {
        self.expected = operations.len();
        operations.clear();
        if operations.capacity() <= OPERATIONS_KEPT_MAX {
            self.operations = operations;
        }
    }

    fn find(&self, key: &[u8]) -> Option<&WriteOperation> {
        if self.operations.is_empty() {
            return None;
        }
        let is_same = |(_, position): &(u64, usize)| key_of(&self.operations[*position]) == key;
        let (_, position) = self.positions.find(xxh3_64_with_seed(key, self.hash_seed), is_same)?;
        Some(&self.operations[*position])
    }

    fn stage(&mut self, operation: WriteOperation) {
        let (next, key) = (self.operations.len(), key_of(&operation));
        if next == 0 {
            self.operations.reserve(self.expected + self.expected / 2);
        }
        let hash = xxh3_64_with_seed(key, self.hash_seed);
        let is_same = |(_, position): &(u64, usize)| key_of(&self.operations[*position]) == key;
        let (_, position) =
            *self.positions.entry(hash, is_same, |(hash, _)| *hash).or_insert((hash, next)).get();
        match self.operations.get_mut(position) {
            Some(slot) => {
                let old = std::mem::replace(slot, operation);
                if self.savepoint.is_some_and(|savepoint| position < savepoint) {
                    self.replaced.push((position, old));
                }
            }
            None => self.operations.push(operation),
        }
    }
}

fn key_of(operation: &WriteOperation) -> &Bytes {
    match operation {
        WriteOperation::Put { key, .. } | WriteOperation::Delete { key } => key,
    }
}
