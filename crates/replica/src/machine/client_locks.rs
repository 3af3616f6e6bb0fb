//! Keeps the locks of the SDKs and of `ringfort lock` through a downtime that only one clock has measured.
//!
//! If that clock is ahead, a lock would expire while its holder still works. So such a lock gets the downtime back. Its expiry record has a
//! mark, by which the end of an outage finds the lock among the deadlines, without reading any other key's value.

use bytes::Bytes;
use ringfort_engine::{Range, ScanControl, StorageEngine};
use ringfort_types::limits::{LOCK_ID_BYTES, LOCK_ID_PREFIX};
use ringfort_types::request::Condition;
use ringfort_types::{FeatureLevel, ShardTime, Version};

use super::old_value::OldValue;
use super::{EntryContext, Machine, MachineError};
use crate::layout::{self, DATA_PREFIX_BYTES};

/// The byte after the version in the expiry record of a lock.
const MARK: u8 = 1;

/// Whether a put with a time to live acquires or renews a lock. In an election, a space and the candidate's value follow the holder's id.
pub(super) fn is_client_lock(at: EntryContext, condition: &Condition, value: &[u8]) -> bool {
    let digits = || value.get(..LOCK_ID_BYTES)?.strip_prefix(LOCK_ID_PREFIX.as_bytes());
    matches!(condition, Condition::Absent | Condition::VersionIn(_))
        && at.level >= FeatureLevel::DOWNTIME
        && digits().is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
}

impl Machine {
    /// Whether some lock had not expired at the last applied time stamp, unless it was released.
    pub(crate) fn may_have_client_locks(&self) -> bool {
        self.meta.locks_due > self.meta.time
    }

    pub(super) fn put_lock(
        &mut self,
        data_key: &[u8],
        value: Bytes,
        due: ShardTime,
        before: Option<&OldValue>,
    ) -> Version {
        let record = layout::expiry_key(due, data_key);
        let version = self.put(data_key, value, Some(due), before);
        self.staged.put(
            record,
            [&version.0.to_le_bytes()[..], &[MARK]].concat().into(),
            Bytes::new(),
        );
        self.meta.locks_due = self.meta.locks_due.max(due);
        version
    }

    /// Moves the deadline of each lock that was held when the outage began. No change may be staged for an expiry record.
    ///
    /// A lock gets a new version, as by a renewal. Its holder then finds its own id in the key, and continues with that version.
    pub(super) fn prolong_locks(
        &mut self,
        engine: &dyn StorageEngine,
        at: EntryContext,
        downtime_ms: u64,
    ) -> Result<(), MachineError> {
        let began = ShardTime(at.stamp.0.saturating_sub(downtime_ms));
        if self.meta.locks_due <= began || !self.is_primary() {
            return Ok(());
        }
        let [start, end] = [began, self.meta.locks_due].map(|time| layout::expiry_range(time).1);
        let mut locks = Vec::new();
        engine.scan(self.group, Range::new(&start, Some(&end)), &mut |key, value| {
            if value.get(size_of::<Version>()) == Some(&MARK) {
                locks.extend(layout::parse_expiry_key(key));
            }
            ScanControl::Continue
        })?;
        for (due, data_key) in locks {
            // A transaction that writes the key, or a restore, decides what becomes of it.
            let is_claimed = self.locks.of_key(&data_key).is_some_and(|lock| lock.is_write)
                || self.locks.program_of(&data_key).is_some()
                || self.is_closed(layout::namespace_of(&data_key), &data_key[DATA_PREFIX_BYTES..]);
            if let Some(old) = self.before(engine, &data_key, true)?.filter(|_| !is_claimed) {
                let due = ShardTime(due.0.saturating_add(downtime_ms));
                self.put_lock(&data_key, old.value.clone(), due, Some(&old));
            }
        }
        Ok(())
    }
}
