//! Proposals: queued commands become entries, and applied entries answer the requests.

use ringfort_engine::StorageEngine;
use ringfort_raft::ProposeError;
use ringfort_request::Operation;
use ringfort_types::{Applied, Monotonic, NamespaceId};

use super::command_memory::{self, CommandMemory};
use super::expiry::ExpiryState;
use super::milestones::Milestones;
use super::rounds::concern_redis;
use super::submitted::Submitted;
use super::{Proposal, Replica};
use crate::command::CommandIdentity;
use crate::interface::{Output, Ticket};
use crate::machine::{Answer, MachineError, READ_BYTES_MAX};

impl Replica {
    /// Queues operations with one identity for the next entry. If they touch expired keys, those
    /// are removed first. The caller has checked that this replica is the leader.
    ///
    /// # Errors
    /// The engine failed. The replica must stop.
    pub fn enqueue(
        &mut self,
        engine: &dyn StorageEngine,
        now: Monotonic,
        ticket: Ticket,
        identity: &CommandIdentity,
        atomic: bool,
        operations: &[Operation],
    ) -> Result<(), MachineError> {
        let (step, until) = (None, Monotonic(u64::MAX));
        self.submit(engine, now, Submitted { ticket, identity, atomic, operations, step, until })
    }

    /// As [`Replica::enqueue`], for any command.
    ///
    /// # Errors
    /// The engine failed. The replica must stop.
    pub fn submit(
        &mut self,
        engine: &dyn StorageEngine,
        now: Monotonic,
        command: Submitted<'_>,
    ) -> Result<(), MachineError> {
        let now = self.advance(now);
        self.release_deferred(engine, now)?;
        if self.has_to_defer(now, command.operations) {
            let memory = self.memory_of(engine, command);
            self.deferred.push(command, memory);
            return Ok(());
        }
        self.queue_unless_locked(engine, now, command)
    }

    pub(super) fn queue_command(
        &mut self,
        engine: &dyn StorageEngine,
        now: Monotonic,
        command: Submitted<'_>,
    ) -> Result<(), MachineError> {
        let Submitted { ticket, identity, atomic, operations, step, .. } = command;
        for operation in operations {
            // The node that accepted the request has seen this level, even if this node's copy of the catalog is older.
            if let Some(level) = operation.level() {
                self.raise_level(level);
            }
            if let Operation::Get { key } = operation {
                self.note_read(key.as_bytes(), now);
            }
        }
        self.expire_touched(engine, now, operations)?;
        let identity = &*self.canonical_identity(engine, identity, operations)?;
        let memory = self.memory_of(engine, command);
        if self.queued.memory.read + memory.read > READ_BYTES_MAX {
            // Otherwise this command could be refused because of what the others read.
            self.propose(now);
        }
        self.queued.memory.read += memory.read;
        self.queued.memory.remembered += memory.remembered;
        self.queued.large_puts.extend(command_memory::large_puts(operations));
        self.register_keyed(identity, operations);
        self.expiry.deadlines.handle_queued(operations);
        self.rounds.is_queued |= concern_redis(operations);
        match step {
            None => self.queue.operations(NamespaceId::default(), identity, atomic, operations),
            Some(step) => {
                self.locking.handle_queued(step, operations);
                self.queue.step(NamespaceId::default(), step, identity, operations);
            }
        }
        self.tickets.push_back(Some(ticket));
        self.propose_if_large(now);
        Ok(())
    }

    pub(super) fn answer(
        &mut self,
        position: Applied,
        answers: impl ExactSizeIterator<Item = Answer>,
        out: &mut Output,
    ) {
        while let Some(proposed) =
            self.proposed.pop_front_if(|proposed| proposed.position.index <= position.index)
        {
            self.proposed_bytes -= proposed.bytes;
            self.keyed.end(proposed.keyed);
            self.locking.end_pending(proposed.prepared);
            let tickets = self.tickets.drain(..proposed.commands);
            if proposed.position == position {
                assert_eq!(tickets.len(), answers.len(), "one answer for each command");
                let pairs = tickets.zip(answers);
                let at = proposed.milestones;
                out.answers
                    .extend(pairs.filter_map(|(ticket, answer)| Some((ticket?, answer, at))));
                return;
            }
            // Another leader's entry is at this index, so this proposal was replaced.
            out.lost.extend(tickets.flatten());
        }
    }

    /// This replica is no longer leader. Its proposals may be committed or may still become so.
    pub(super) fn step_down(&mut self, out: &mut Output) {
        self.expiry = ExpiryState::default();
        self.rounds.step_down();
        self.programs = super::programs::OwnPrograms::default();
        self.led_quotas = super::quotas::LedQuotas::default();
        out.lost.extend(self.reads.give_up());
        let queued = if self.queue.is_empty() { 0 } else { self.queue.commands() };
        let proposed = self.tickets.len() - queued;
        out.lost.extend(self.tickets.drain(..proposed).flatten());
        for proposed in self.proposed.drain(..) {
            self.keyed.end(proposed.keyed);
            self.locking.end_pending(proposed.prepared);
        }
        let error = ProposeError::NotLeader(self.raft.leader());
        self.refused.extend(self.locking.give_up().map(|ticket| (ticket, error)));
        self.proposed_bytes = 0;
        self.refuse_deferred(error);
    }

    /// Removes all pending requests and returns them: the replica stops.
    pub fn abandon(&mut self) -> Vec<Ticket> {
        self.proposed_bytes = 0;
        self.proposed.clear();
        let mut lost: Vec<_> = self.tickets.drain(..).flatten().collect();
        lost.extend(self.deferred.take_tickets());
        lost.extend(self.locking.give_up());
        lost.extend(self.locking.answers.drain(..).map(|(ticket, _)| ticket));
        lost.extend(self.reads.give_up());
        lost.extend(self.refused.drain(..).map(|(ticket, _)| ticket));
        lost
    }

    pub(super) fn propose_if_large(&mut self, now: Monotonic) {
        if self.queue.len() >= self.payload_bytes_target {
            self.propose(now);
        }
    }

    pub(super) fn propose(&mut self, now: Monotonic) {
        if self.queue.is_empty() {
            return;
        }
        let commands = self.queue.commands();
        let CommandMemory { read, remembered } = std::mem::take(&mut self.queued.memory);
        let large_puts = std::mem::take(&mut self.queued.large_puts);
        let keyed = std::mem::take(&mut self.queued.keyed);
        let trims_history = std::mem::take(&mut self.queued.trims_history);
        let prepared = self.locking.take_queued();
        // The clock follows the log, so this is not lower than any time stamp in it.
        let stamp = self.state.clock.now(now);
        let clients = self.tickets.iter().rev().take(commands).flatten().count();
        self.new_commands += u32::try_from(clients).unwrap_or(u32::MAX);
        let payload = self.queue.finish(stamp, self.levels.active);
        let bytes = payload.len() + read;
        // Later payloads of this turn may have operations of the same batch on the same key, which
        // must not overtake refused ones.
        // The time stamp of a leader that has not counted the downtime would hide that time from all replicas.
        let too_early =
            self.time.is_counting(&self.raft).then_some(ProposeError::TooMuchUncommitted);
        let refused = self.refusing.or(too_early).map_or(Ok(()), Err);
        match refused.and_then(|()| self.raft.propose(now, payload)) {
            Ok(position) => {
                self.stamped = now;
                self.expiry.handle_proposed(position.index, stamp);
                self.rounds.handle_proposed(Some(position.index));
                self.proposed_bytes += bytes;
                let position = position.into();
                let milestones = Milestones::new(self.now);
                let proposed = Proposal {
                    position,
                    milestones,
                    bytes,
                    commands,
                    remembered,
                    large_puts,
                    keyed,
                    prepared,
                };
                self.proposed.push_back(proposed);
            }
            // Leadership was lost since the request arrived, or too much is uncommitted.
            Err(error) => {
                self.refusing = Some(error);
                self.is_trim_refused |= trims_history;
                self.rounds.handle_proposed(None);
                self.keyed.end(keyed);
                self.locking.end_pending(prepared);
                self.refuse_queued(commands, error);
            }
        }
    }

    fn refuse_queued(&mut self, commands: usize, error: ProposeError) {
        self.expiry.handle_refused();
        let queued = self.tickets.split_off(self.tickets.len() - commands);
        self.refused.extend(queued.into_iter().flatten().map(|ticket| (ticket, error)));
    }
}
