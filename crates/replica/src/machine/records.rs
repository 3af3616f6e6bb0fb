//! What idempotency keys and sessions have in common: records that answer retries, and their deadlines.

use bytes::Bytes;
use ringfort_engine::StorageEngine;
use ringfort_types::ShardTime;
use ringfort_types::limits::RETRY_MEMORY_MS;

use super::{Answer, Machine, MachineError, Reply};
use crate::staged::StoredValue;
use crate::{layout, retry};

impl Machine {
    /// Reads a record with answers. All retries of one batch share its memory.
    pub(super) fn shared_record(
        &mut self,
        engine: &dyn StorageEngine,
        key: &Bytes,
    ) -> Result<Option<Bytes>, MachineError> {
        Ok(self.staged.get(engine, self.group, key)?.map(|stored| match stored {
            StoredValue::Staged(record, _) => record.into_bytes(),
            StoredValue::Engine(record) => {
                self.replayed.entry(key.clone()).or_insert_with(|| record.into_bytes()).clone()
            }
        }))
    }

    pub(super) fn forget_at(&mut self, due: ShardTime, key: &[u8]) {
        let value = self.forget_value(key);
        self.staged.put(layout::forget_key(due, key), value, Bytes::new());
        self.next_forget = Some(self.next_forget.map_or(due, |next| next.min(due)));
    }
}

/// The remembered answer, or [`Reply::Mismatch`] if it belongs to another request.
pub(super) fn replay(remembered: Bytes, fingerprint: u128) -> Result<Answer, MachineError> {
    let (known, reply) =
        retry::decode_remembered(remembered).ok_or(MachineError::Malformed("remembered answer"))?;
    let replayed = known == fingerprint;
    Ok(Answer { reply: if replayed { reply } else { Reply::Mismatch }, replayed })
}

pub(super) fn retry_due(stamp: ShardTime) -> ShardTime {
    ShardTime(stamp.0.saturating_add(RETRY_MEMORY_MS + 1))
}

/// Bytes of a record and of the key that says when to delete it.
pub(super) fn record_bytes(key: &[u8], len: usize) -> u64 {
    (2 * key.len() + 9 + len) as u64
}
