//! Recognises small writes that do not grow the data, such as the renewal of a lock. A full node still accepts these.

use ringfort_engine::StorageEngine;
use ringfort_request::Operation;

use super::state::AppliedState;
use crate::command::{Action, CommandOperation};
use crate::layout::{self, Head};

/// The most bytes of values that a small overwrite stores.
const OVERWRITE_BYTES_MAX: usize = 4 << 10;

impl AppliedState {
    /// Whether operations are small, and only read, delete or replace what the applied state has. An increment of an existing counter
    /// qualifies although it may add a digit, because a counter has at most 20 characters.
    #[must_use]
    pub fn is_small_overwrite(&self, engine: &dyn StorageEngine, operations: &[Operation]) -> bool {
        let written = |operation: &Operation| {
            let (value, ttl) = match operation {
                Operation::Get { .. } | Operation::Check { .. } | Operation::Delete { .. } => {
                    return Some(0);
                }
                Operation::Put { value, ttl, .. } => (Some(value.len()), *ttl),
                Operation::PutKeepingTtl { value, .. } => (Some(value.len()), None),
                Operation::Increment { .. } => (None, None),
                Operation::Expire { ttl, .. } => (None, *ttl),
                Operation::Publish { .. }
                | Operation::Append { .. }
                | Operation::Consume { .. }
                | Operation::OnShard { .. } => return None,
            };
            if value.is_some_and(|bytes| bytes > OVERWRITE_BYTES_MAX) {
                return None;
            }
            let (head, stored) = self.stored(engine, &layout::data_key_of(operation))?;
            let bytes = value.unwrap_or(stored);
            // A first deadline adds a record.
            (bytes <= stored && (ttl.is_none() || head.due.is_some())).then_some(bytes)
        };
        let bytes: Option<usize> = operations.iter().map(written).sum();
        bytes.is_some_and(|bytes| bytes <= OVERWRITE_BYTES_MAX)
    }

    /// The size of the value, if a small overwrite only sets the time to live of a key: it changes no value, or puts the stored one again.
    #[must_use]
    pub fn renewed_bytes(
        &self,
        engine: &dyn StorageEngine,
        operation: &Operation,
    ) -> Option<usize> {
        let data_key = layout::data_key_of(operation);
        let (_, bytes) = self.stored(engine, &data_key)?;
        let is_renewal = match operation {
            Operation::Expire { ttl: Some(_), .. } => true,
            Operation::Put { value, ttl: Some(_), .. } if value.len() == bytes => {
                matches!(engine.get(self.group, &data_key), Ok(Some(stored)) if stored.ends_with(value))
            }
            _ => false,
        };
        is_renewal.then_some(bytes)
    }

    /// Whether an operation in another leader's entry may be part of a [small overwrite](Self::is_small_overwrite).
    #[must_use]
    pub fn is_overwritten_by(
        &self,
        engine: &dyn StorageEngine,
        operation: &CommandOperation,
    ) -> bool {
        let bytes = match &operation.action {
            Action::Put { value, .. } | Action::PutKeepingTtl(value) => value.len(),
            Action::Increment { .. } | Action::SetTtl(_) => 0,
            _ => return false,
        };
        bytes <= OVERWRITE_BYTES_MAX
            && self.stored(engine, &operation.data_key).is_some_and(|(_, stored)| bytes <= stored)
    }

    /// The head and the size of a value. A value that cannot be read counts as absent: applying an entry reports that failure.
    pub(super) fn stored(
        &self,
        engine: &dyn StorageEngine,
        data_key: &[u8],
    ) -> Option<(Head, usize)> {
        engine.head(self.group, data_key).ok().flatten().and_then(Head::of_stored)
    }
}
