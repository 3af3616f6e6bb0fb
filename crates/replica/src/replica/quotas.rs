//! What a leader does for quotas: it logs their definitions, and chooses the ranges in which existing data is counted.
//! The [keys of Redis databases](crate::database_sizes) are counted in the same way.

use ringfort_engine::{Range, StorageEngine};
use ringfort_request::quota::Quotas;
use ringfort_types::{Index, Monotonic};

use super::counters::may_read;
use super::leadership::Leadership;
use super::upkeep::UpkeepTurn;
use crate::command::QuotaStep;
use crate::machine::MachineError;
use crate::usage::COUNT_ROWS;

impl UpkeepTurn<'_> {
    /// Proposes newer definitions, or the next ranges to count, and takes the records that it reads from `rows_left`.
    /// Returns whether the shard has logged these definitions and has counted everything.
    ///
    /// # Errors
    /// The engine failed. The replica must stop.
    pub fn advance_quotas(
        &mut self,
        engine: &mut dyn StorageEngine,
        now: Monotonic,
        wanted: &Quotas,
        rows_left: &mut usize,
    ) -> Result<bool, MachineError> {
        if self.raft.applied() < self.upkeep.last_step || !self.raft.serves() || *rows_left == 0 {
            return Ok(false);
        }
        let (logged, mut step) = (&self.state.machine.usage.definitions, QuotaStep::default());
        self.upkeep.caches.led.retain(|prefix, _| {
            logged.position_of_prefix(prefix).is_some_and(|it| logged.list[it].is_cache)
        });
        // A cluster without quotas logs nothing.
        if wanted.version > logged.version && !(wanted.list.is_empty() && logged.list.is_empty()) {
            *rows_left = rows_left.saturating_sub(wanted.list.len());
            step.definitions = Some(wanted.clone());
        } else {
            let (group, ranges) = (self.state.group, self.state.uncounted_ranges());
            let fetch = |engine: &mut dyn StorageEngine| {
                let ranges = ranges.iter().map(|it| Range::new(&it.start, Some(&it.end)));
                ranges.filter(|range| !engine.fetch_range(group, *range, COUNT_ROWS)).count() == 0
            };
            if ranges.is_empty() || !may_read(engine, &mut self.upkeep.fetches, fetch) {
                return Ok(ranges.is_empty());
            }
            for range in ranges {
                if *rows_left > 0 {
                    step.counts.push(self.state.shorten(engine, range, rows_left)?);
                }
            }
        }
        self.upkeep.last_step = self.propose_quota_step(now, &step).unwrap_or_default();
        Ok(false)
    }

    /// Proposes a step together with the queued commands. Returns the index of the entry, unless Raft has refused the entry.
    pub(super) fn propose_quota_step(&mut self, now: Monotonic, step: &QuotaStep) -> Option<Index> {
        self.proposals.own_command().quota_step(step);
        self.propose(now)
    }

    /// Proposes the next range, and takes its records from `rows_left`. Returns false if the disk or an earlier step has to finish first.
    ///
    /// # Errors
    /// The engine failed. The replica must stop.
    pub fn count_database(
        &mut self,
        engine: &mut dyn StorageEngine,
        now: Monotonic,
        rows_left: &mut usize,
    ) -> Result<bool, MachineError> {
        let (sizes, group) = (&self.state.machine.database_sizes, self.state.group);
        let is_free = self.raft.applied() >= self.upkeep.last_step && *rows_left > 0;
        let wanted = sizes.wanted().filter(|_| is_free);
        let Some(rest) = wanted.and_then(|it| sizes.uncounted(it, self.proposals.level)) else {
            return Ok(false);
        };
        let range = Range::new(&rest.start, Some(&rest.end));
        let fetch = |engine: &mut dyn StorageEngine| engine.fetch_range(group, range, COUNT_ROWS);
        if !may_read(engine, &mut self.upkeep.fetches, fetch) {
            return Ok(false);
        }
        let database = Some(self.state.shorten(engine, rest, rows_left)?);
        let step = QuotaStep { database, ..QuotaStep::default() };
        self.upkeep.last_step = self.propose_quota_step(now, &step).unwrap_or_default();
        Ok(true)
    }
}
