//! Lets a leader log the ranges in which the [keys of Redis databases](crate::database_sizes) are counted.

use ringfort_engine::{Range, StorageEngine};
use ringfort_types::Monotonic;

use super::counters::may_read;
use super::upkeep::UpkeepTurn;
use crate::command::QuotaStep;
use crate::machine::MachineError;
use crate::usage::COUNT_ROWS;

impl UpkeepTurn<'_> {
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
        if !may_read(engine, &mut self.upkeep.fetches, |it| {
            it.fetch_range(group, range, COUNT_ROWS)
        }) {
            return Ok(false);
        }
        let database = Some(self.state.shorten(engine, rest, rows_left)?);
        let step = QuotaStep { database, ..QuotaStep::default() };
        self.upkeep.last_step = self.propose_quota_step(now, &step).unwrap_or_default();
        Ok(true)
    }
}
