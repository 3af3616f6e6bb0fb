//! What a leader does for long Redis programs: it proposes their steps. [`Locking`](super::locking::Locking) holds other commands on
//! their databases back.

use bytes::Bytes;
use ringfort_engine::{Range, StorageEngine};
use ringfort_types::Monotonic;

use super::counters::may_read;
use super::upkeep::UpkeepTurn;
use crate::command::{CountedRange, ProgramAction, ProgramStep};
use crate::database_sizes::range_of_names;
use crate::machine::MachineError;
use crate::program::ProgramRecord;
use crate::usage::COUNT_ROWS;

impl UpkeepTurn<'_> {
    /// Proposes a step at once, and returns whether it has entered the log. The replica has to be polled.
    pub fn propose_step(&mut self, now: Monotonic, step: &ProgramStep) -> bool {
        let applied = self.raft.applied();
        // A round has to see the lock.
        self.proposals.rounds.is_queued |= matches!(step.action, Some(ProgramAction::Lock(_)));
        self.proposals.own_command().program(step);
        let proposal = self.propose(now);
        self.upkeep.programs.steps.retain(|(index, _)| *index > applied);
        self.upkeep.programs.steps.extend(proposal.map(|index| (index, step.id)));
        if let (Some(ProgramAction::Flush(range)), Some(record), Some(_)) =
            (&step.action, self.state.machine.programs.by_id.get(&step.id), proposal)
        {
            self.upkeep.programs.flushed.insert(record.owner.database, range.end.clone());
        }
        proposal.is_some()
    }

    /// The step that removes at most `keys_max` further keys for a program. `None`: no step is left to propose, or the disk reads first.
    ///
    /// # Errors
    /// The engine failed. The replica must stop.
    pub fn next_flush_step(
        &mut self,
        engine: &mut dyn StorageEngine,
        id: u64,
        keys_max: usize,
    ) -> Result<Option<ProgramAction>, MachineError> {
        let Some(ProgramRecord { owner, unflushed: Some(applied), .. }) =
            self.state.programs().get(&id)
        else {
            return Ok(None);
        };
        let proposed = self.upkeep.programs.flushed.get(&owner.database);
        let under_way = self.upkeep.programs.steps_under_way(id, self.raft.applied());
        let start = proposed.filter(|_| under_way > 0).unwrap_or(applied).clone();
        let (group, (_, end)) = (self.state.group, range_of_names(owner.database));
        let fetch = |engine: &mut dyn StorageEngine| {
            engine.fetch_range(group, Range::new(&start, Some(&end)), COUNT_ROWS)
        };
        if start >= end || !may_read(engine, &mut self.upkeep.programs.fetches, fetch) {
            return Ok(None);
        }
        let rest = CountedRange { start, end, prefix: Bytes::new() };
        let range = self.state.shorten(engine, rest, &mut keys_max.clamp(1, COUNT_ROWS))?;
        Ok(Some(ProgramAction::Flush(range)))
    }
}
