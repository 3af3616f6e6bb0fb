//! What a leader does for quotas: it logs their definitions, and chooses the ranges in which existing data is counted.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringfort_engine::{Range, ScanControl, StorageEngine};
use ringfort_request::Operation;
use ringfort_request::quota::{Quota, Quotas};
use ringfort_types::{Index, Monotonic};

use super::Replica;
use super::caches::Cache;
use super::leadership::Leadership;
use crate::command::{CountedRange, QuotaStep};
use crate::layout;
use crate::machine::MachineError;
use crate::usage::{COUNT_ROWS, Counter, Tally, end_of_part};

/// A counted range ends when its keys and values have this many bytes.
const COUNT_BYTES_MAX: usize = 1 << 20;
/// One step counts for at most this many quotas.
const RANGES_MAX: usize = 16;
/// After this many fruitless fetches, a range is read even if that waits for the disk. The engine's cache may be too small.
const FETCHES_MAX: u32 = 4;

/// The work of one term as leader.
#[derive(Debug, Default)]
pub(super) struct LedQuotas {
    /// The entry of the last definitions or counts.
    pub(super) last_step: Index,
    pub(super) fetches: u32,
    /// The caches by their prefixes.
    pub(super) caches: BTreeMap<Bytes, Cache>,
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

impl Replica {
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

    /// Makes the next call of [`Self::take_usage`] visit all quotas.
    pub fn mark_usage_changed(&mut self) {
        self.machine.usage.mark_all_changed();
    }

    /// Visits the counters that have changed since the last call, each with its position and its definition.
    ///
    /// A leader also adapts the tables in which it notes the reads of caches. They get at most `table_bits` for each key.
    pub fn take_usage(&mut self, table_bits: u64, mut visit: impl FnMut(usize, &Quota, &Counter)) {
        let (leads, revision) = (self.raft.leads(), self.revision());
        let (usage, caches) = (&mut self.machine.usage, &mut self.led_quotas.caches);
        if usage.has_cache {
            self.timeline.note(revision, self.now);
        }
        usage.take_changed(|position, quota, counter| {
            if leads && quota.is_cache {
                let cache = caches.entry(quota.prefix.clone()).or_default();
                cache.reads.resize(counter.record.tally.keys.saturating_mul(table_bits) / 64);
            }
            visit(position, quota, counter);
        });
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

    /// Proposes newer definitions, or the next ranges to count, and takes the records that it reads from `rows_left`.
    /// Returns whether the shard has logged these definitions and has counted everything.
    ///
    /// # Errors
    /// The engine failed. The replica must stop.
    pub fn advance_quotas(
        &mut self,
        (engine, now): (&mut dyn StorageEngine, Monotonic),
        wanted: &Quotas,
        rows_left: &mut usize,
    ) -> Result<bool, MachineError> {
        if self.raft.applied() < self.led_quotas.last_step || !self.raft.serves() || *rows_left == 0
        {
            return Ok(false);
        }
        let (logged, mut step) = (&self.machine.usage.definitions, QuotaStep::default());
        self.led_quotas.caches.retain(|prefix, _| {
            logged.position_of_prefix(prefix).is_some_and(|it| logged.list[it].is_cache)
        });
        // A cluster without quotas logs nothing.
        if wanted.version > logged.version && !(wanted.list.is_empty() && logged.list.is_empty()) {
            *rows_left = rows_left.saturating_sub(wanted.list.len());
            step.definitions = Some(wanted.clone());
        } else {
            let (group, ranges) = (self.group, self.uncounted_ranges());
            let fetch = |engine: &mut dyn StorageEngine| {
                let ranges = ranges.iter().map(|it| Range::new(&it.start, Some(&it.end)));
                ranges.filter(|range| !engine.fetch_range(group, *range, COUNT_ROWS)).count() == 0
            };
            if ranges.is_empty() || !may_read(engine, &mut self.led_quotas.fetches, fetch) {
                return Ok(ranges.is_empty());
            }
            for range in ranges {
                if *rows_left > 0 {
                    step.counts.push(self.shorten(engine, range, rows_left)?);
                }
            }
        }
        self.led_quotas.last_step = self.propose_quota_step(now, &step).unwrap_or_default();
        Ok(false)
    }

    /// For the first quotas whose count is incomplete, all their remaining keys or streams.
    fn uncounted_ranges(&self) -> Vec<CountedRange> {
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

    /// Proposes a step together with the queued commands. Returns the index of the entry, unless Raft has refused the entry.
    pub(super) fn propose_quota_step(&mut self, now: Monotonic, step: &QuotaStep) -> Option<Index> {
        let now = self.advance(now);
        self.queue.quota_step(step);
        self.tickets.push_back(None);
        self.propose(now);
        self.proposed.back().filter(|_| self.refusing.is_none()).map(|it| it.position.index)
    }

    /// Whether Raft has refused a proposal since the last poll.
    #[must_use]
    pub fn is_refusing(&self) -> bool {
        self.refusing.is_some()
    }
}
