//! What a leader does for long Redis programs: it proposes their steps, and holds other commands on their databases back.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ringfort_request::Operation;
use ringfort_request::redis::keys;
use ringfort_types::{Index, Key, Monotonic, NamespaceId};

use super::Replica;
use crate::command::{ProgramAction, ProgramStep};
use crate::program::{ProgramPhase, ProgramRecord};

/// The part of a leader's programs that the applied state does not show yet.
#[derive(Debug, Default)]
pub(super) struct OwnPrograms {
    /// The databases that are about to be locked.
    claimed: BTreeSet<u32>,
    /// The entries of steps that may not be applied yet, each with the id of its program.
    steps: VecDeque<(Index, u64)>,
}

impl OwnPrograms {
    pub(super) fn has_claims(&self) -> bool {
        !self.claimed.is_empty()
    }
}

impl Replica {
    /// The long programs in the applied state, by their ids.
    #[inline]
    #[must_use]
    pub fn programs(&self) -> &BTreeMap<u64, ProgramRecord> {
        &self.machine.programs.by_id
    }

    /// The long programs that hold a lock in the applied state, by their databases.
    #[inline]
    #[must_use]
    pub fn locked_databases(&self) -> &BTreeMap<u32, ProgramRecord> {
        self.machine.locks.databases()
    }

    /// Whether the applied state allows a program to lock a database.
    #[must_use]
    pub fn can_lock(&self, database: u32) -> bool {
        self.machine.can_lock(database)
    }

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
        proposal.is_some()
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

    /// The part of the history that long programs have added lately, in bytes. Mirrors and backups need time to read that part.
    #[must_use]
    pub fn spared_history_bytes(&self, now: Monotonic) -> u64 {
        let uptime = self.machine.outages.uptime(self.clock.now(now));
        self.machine.programs.spared.bytes(uptime).min(self.history_bytes())
    }

    /// The bytes that committed programs are still going to add to the history.
    #[must_use]
    pub fn promised_bytes(&self) -> u64 {
        self.committed_programs().filter(|_| self.is_recording()).map(|it| it.bytes).sum()
    }

    pub(super) fn committed_programs(&self) -> impl Iterator<Item = &ProgramRecord> {
        self.locked_databases().values().filter(|it| it.phase() == ProgramPhase::Committed)
    }

    /// Whether an operation has to wait for a long program.
    pub(super) fn awaits_program(&self, operation: &Operation) -> bool {
        let is_held = |key: &Key| {
            keys::split(key.as_bytes()).is_some_and(|(database, _)| {
                self.programs.claimed.contains(&database)
                    || self.locked_databases().contains_key(&database)
            })
        };
        operation.namespace() == NamespaceId::default() && operation.keys().iter().any(is_held)
    }
}
