//! Applies the entry that ends an outage, and gives remembered answers the downtime back.
//!
//! The key that says when to forget an answer, a session or a mark has the shard's total downtime at its creation as its value. If the
//! total has grown when the key is due, the key moves by the difference. So the end of an outage costs the same for any number of answers.

use bytes::{Buf, Bytes};
use ringfort_engine::StorageEngine;
use ringfort_request::MARKS_STREAM;
use ringfort_types::ShardTime;

use super::{EntryContext, Machine, MachineError};
use crate::layout;
use crate::outages::Downtime;

impl Machine {
    pub(super) fn end_outage(
        &mut self,
        engine: &dyn StorageEngine,
        at: EntryContext,
        downtime: Downtime,
    ) -> Result<(), MachineError> {
        self.outages.add(at.stamp, at.term, downtime);
        self.save(Bytes::from_static(layout::OUTAGES), &self.outages.clone());
        if !self.recording.is_empty() {
            self.recording.prolong(downtime.ms);
            self.store_recording();
        }
        if downtime.spares_locks {
            self.prolong_locks(engine, at, downtime.ms)?;
        }
        Ok(())
    }

    /// The value of the forget key of a record.
    pub(super) fn forget_value(&self, record_key: &[u8]) -> Bytes {
        match self.outages.total_ms() {
            total if total == 0 || ages_in_downtime(record_key) => Bytes::new(),
            total => Bytes::copy_from_slice(&total.to_le_bytes()),
        }
    }

    /// The milliseconds of downtime since a forget key with this value was created.
    pub(super) fn downtime_since(&self, mut forget_value: &[u8]) -> u64 {
        self.outages.total_ms().saturating_sub(forget_value.try_get_u64_le().unwrap_or(0))
    }

    /// Moves the forget key of a record, which was `due` and which the caller has deleted. Returns false if the record gets no more time.
    pub(super) fn postpone(
        &mut self,
        engine: &dyn StorageEngine,
        now: ShardTime,
        key: &Bytes,
        due: ShardTime,
        downtime_ms: u64,
    ) -> Result<bool, MachineError> {
        if downtime_ms == 0 || ages_in_downtime(key) {
            return Ok(false);
        }
        match layout::is_session_key(key) {
            true => self.postpone_session(engine, now, &key.clone(), downtime_ms)?,
            false => self.forget_at(ShardTime(due.0.saturating_add(downtime_ms)), key),
        }
        Ok(true)
    }
}

/// Messages do, except for the marks to which watch tokens refer.
fn ages_in_downtime(record_key: &[u8]) -> bool {
    layout::parse_message_key(record_key).is_some_and(|(_, stream)| stream != MARKS_STREAM)
}
