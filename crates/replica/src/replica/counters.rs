//! The counters of quotas in the applied state, and the ranges in which a leader has existing data counted.

use ringfort_engine::{Range, ScanControl, StorageEngine};
use ringfort_request::Operation;
use ringfort_request::quota::Quotas;

use super::state::AppliedState;
use crate::command::CountedRange;
use crate::layout;
use crate::machine::MachineError;
use crate::usage::{COUNT_ROWS, Counter, Tally, end_of_part};

/// A counted range ends when its keys and values have this many bytes.
const COUNT_BYTES_MAX: usize = 1 << 20;
/// One step counts for at most this many quotas.
const RANGES_MAX: usize = 16;
/// After this many fruitless fetches, a range is read even if that waits for the disk. The engine's cache may be too small.
const FETCHES_MAX: u32 = 4;

impl AppliedState {
    /// The definitions in the applied state.
    #[inline]
    #[must_use]
    pub fn quotas(&self) -> &Quotas {
        &self.machine.usage.definitions
    }

    /// The counters in the applied state, in the order of the definitions.
    pub(super) fn quota_counters(&self) -> &[Counter] {
        &self.machine.usage.counters
    }

    /// See [`Machine::recount`](crate::Machine::recount).
    ///
    /// # Errors
    /// The engine failed.
    pub fn recount(&self, engine: &dyn StorageEngine) -> Result<Vec<(Tally, Tally)>, MachineError> {
        self.machine.recount(engine)
    }

    /// The usage of an operation's key or stream in the applied state.
    ///
    /// A record that cannot be read counts as absent. Applying an entry reports that failure.
    #[must_use]
    pub fn stored_usage(&self, engine: &dyn StorageEngine, operation: &Operation) -> u64 {
        let store_key = match operation.namespace() {
            Operation::STREAMS => layout::stream_key(operation.key().as_bytes()),
            _ => layout::data_key_of(operation),
        };
        self.machine.tally_of(engine, &store_key).map_or(0, |it| it.key_bytes + it.stream_bytes)
    }

    /// For the first quotas whose count is incomplete, all their remaining keys or streams.
    pub(super) fn uncounted_ranges(&self) -> Vec<CountedRange> {
        let ranges =
            self.quotas().list.iter().zip(self.quota_counters()).filter_map(|(quota, counter)| {
                let (start, prefix) = (counter.record.uncounted.clone()?, quota.prefix.clone());
                Some(CountedRange { end: end_of_part(&prefix, &start).0, start, prefix })
            });
        ranges.take(RANGES_MAX).collect()
    }

    /// Limits a range to what every replica can read in one step.
    pub(super) fn shorten(
        &self,
        engine: &dyn StorageEngine,
        whole: CountedRange,
        rows_left: &mut usize,
    ) -> Result<CountedRange, MachineError> {
        let (range, mut bytes, mut end) = (Range::new(&whole.start, Some(&whole.end)), 0, None);
        let scanned = engine.scan_heads(self.group, range, COUNT_ROWS, &mut |key, head| {
            (*rows_left, bytes) = (*rows_left - 1, bytes + key.len() + head.value_len());
            end = (*rows_left == 0 || bytes >= COUNT_BYTES_MAX).then(|| layout::after(key));
            if end.is_some() { ScanControl::Stop } else { ScanControl::Continue }
        })?;
        *rows_left = rows_left.saturating_sub(1 + scanned.skipped);
        let end = end.or_else(|| scanned.cut_after.as_deref().map(layout::after));
        Ok(CountedRange { end: end.unwrap_or(whole.end), ..whole })
    }
}

/// Runs `fetch`, and returns whether the read may follow. `fetches` counts the attempts that have asked the disk.
pub(super) fn may_read(
    engine: &mut dyn StorageEngine,
    fetches: &mut u32,
    fetch: impl FnOnce(&mut dyn StorageEngine) -> bool,
) -> bool {
    let begun = engine.reads_begun();
    let is_ready = fetch(engine) || *fetches > FETCHES_MAX;
    *fetches = if is_ready { 0 } else { *fetches + u32::from(engine.reads_begun() > begun) };
    is_ready
}
