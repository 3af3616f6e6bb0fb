//! What a leader does for long Redis programs: it proposes their steps, and holds other commands on their databases back.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use ringfort_engine::{Range, StorageEngine};
use ringfort_request::Operation;
use ringfort_request::redis::keys;
use ringfort_types::{FeatureLevel, Index, Key, Monotonic, NamespaceId};

use super::Replica;
use super::counters::may_read;
use crate::command::{CountedRange, ProgramAction, ProgramStep};
use crate::database_sizes::range_of_names;
use crate::machine::MachineError;
use crate::program::ProgramRecord;
use crate::usage::COUNT_ROWS;

/// The part of a leader's programs that the applied state does not show yet.
#[derive(Debug, Default)]
pub(super) struct OwnPrograms {
    /// The databases that are about to be locked.
    claimed: BTreeSet<u32>,
    /// The entries of steps that may not be applied yet, each with the id of its program.
    steps: VecDeque<(Index, u64)>,
    /// By database: where the last proposed step of a flush ends.
    flushed: BTreeMap<u32, Bytes>,
    /// The attempts to read the next keys of a flush that have asked the disk.
    fetches: u32,
}

impl OwnPrograms {
    pub(super) fn has_claims(&self) -> bool {
        !self.claimed.is_empty()
    }
}

impl Replica {
    /// Makes commands on exactly these databases wait as if they were locked, so that transactions cannot starve a program. Returns
    /// whether the replica has to be polled.
    pub fn claim_databases(&mut self, databases: BTreeSet<u32>) -> bool {
        let has_changed = self.programs.claimed != databases;
        if has_changed {
            self.programs.claimed = databases;
            self.locking.try_again();
        }
        has_changed
    }

    /// Proposes a step at once, and returns whether it has entered the log. The replica has to be polled.
    pub fn propose_step(&mut self, now: Monotonic, step: &ProgramStep) -> bool {
        let (now, applied) = (self.advance(now), self.raft.applied());
        // A round has to see the lock.
        self.rounds.is_queued |= matches!(step.action, Some(ProgramAction::Lock(_)));
        self.queue.program(step);
        self.tickets.push_back(None);
        self.propose(now);
        let proposal = self.proposed.back().filter(|_| self.refusing.is_none());
        self.programs.steps.retain(|(index, _)| *index > applied);
        self.programs.steps.extend(proposal.map(|it| (it.position.index, step.id)));
        if let (Some(ProgramAction::Flush(range)), Some(record), Some(_)) =
            (&step.action, self.state.machine.programs.by_id.get(&step.id), proposal)
        {
            self.programs.flushed.insert(record.owner.database, range.end.clone());
        }
        proposal.is_some()
    }

    /// Whether all nodes can apply [`ProgramAction::Flush`].
    #[must_use]
    pub fn can_flush(&self) -> bool {
        self.levels.active >= FeatureLevel::FLUSHES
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
        let proposed = self.programs.flushed.get(&owner.database);
        let start = proposed.filter(|_| self.steps_under_way(id) > 0).unwrap_or(applied).clone();
        let (group, (_, end)) = (self.group, range_of_names(owner.database));
        let fetch = |engine: &mut dyn StorageEngine| {
            engine.fetch_range(group, Range::new(&start, Some(&end)), COUNT_ROWS)
        };
        if start >= end || !may_read(engine, &mut self.programs.fetches, fetch) {
            return Ok(None);
        }
        let rest = CountedRange { start, end, prefix: Bytes::new() };
        let range = self.state.shorten(engine, rest, &mut keys_max.clamp(1, COUNT_ROWS))?;
        Ok(Some(ProgramAction::Flush(range)))
    }

    /// The number of a program's steps that are proposed and not applied.
    #[must_use]
    pub fn steps_under_way(&self, id: u64) -> usize {
        self.programs
            .steps
            .iter()
            .filter(|step| step.1 == id && step.0 > self.raft.applied())
            .count()
    }

    /// Whether an operation has to wait for a long program.
    pub(super) fn awaits_program(&self, operation: &Operation) -> bool {
        let is_held = |key: &Key| {
            keys::split(key.as_bytes()).is_some_and(|(database, _)| {
                self.programs.claimed.contains(&database)
                    || self.state.locked_databases().contains_key(&database)
            })
        };
        operation.namespace() == NamespaceId::default() && operation.keys().iter().any(is_held)
    }
}
