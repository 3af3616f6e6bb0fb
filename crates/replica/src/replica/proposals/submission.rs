//! The way of a client's command into the queue: the command may be [deferred](crate::replica::deferred), or wait for a
//! [lock](crate::replica::locking). The removal of the expired keys that the command touches is queued before it.

use ringfort_engine::StorageEngine;
use ringfort_raft::Group;
use ringfort_request::{Condition, Operation};
use ringfort_types::{Monotonic, NamespaceId};

use super::Proposals;
use super::estimates::Estimates;
use super::proposer::Proposer;
use crate::machine::{MachineError, READ_BYTES_MAX};
use crate::read;
use crate::replica::command_memory::large_puts;
use crate::replica::idempotency::scopes;
use crate::replica::leadership::Leadership;
use crate::replica::locking::Blocked;
use crate::replica::rounds::concern_redis;
use crate::replica::state::AppliedState;
use crate::replica::submitted::Submitted;

impl Proposer<'_> {
    /// See [`Replica::submit`](crate::Replica::submit).
    #[inline]
    pub(in crate::replica) fn submit(
        &mut self,
        engine: &dyn StorageEngine,
        now: Monotonic,
        command: Submitted<'_>,
    ) -> Result<(), MachineError> {
        self.release_deferred(engine, now)?;
        if self.proposals.has_to_defer(self.raft, self.state, now, command.operations) {
            let memory = self.estimates().memory_of(engine, command);
            self.proposals.deferred.push(command, memory);
            return Ok(());
        }
        self.queue_unless_locked(engine, now, command)
    }

    /// Queues the commands that wait for locks, and then the deferred ones, if they no longer have to wait.
    pub(in crate::replica) fn release_deferred(
        &mut self,
        engine: &dyn StorageEngine,
        now: Monotonic,
    ) -> Result<(), MachineError> {
        if !self.proposals.can_release_deferred(self.raft, self.state, now) {
            return Ok(());
        }
        for blocked in self.proposals.locking.take_to_retry(&self.state.machine.locks) {
            match self.first_locked(engine, now, blocked.command.submitted())? {
                Some(position) => self.proposals.locking.wait(Blocked { position, ..blocked }),
                None => self.queue_unlocked(engine, now, blocked.command.submitted())?,
            }
        }
        for command in std::mem::take(&mut self.proposals.deferred).commands {
            self.queue_unless_locked(engine, now, command.submitted())?;
        }
        Ok(())
    }

    /// Queues a command, makes it wait for a lock, or answers it.
    #[inline]
    fn queue_unless_locked(
        &mut self,
        engine: &dyn StorageEngine,
        now: Monotonic,
        command: Submitted<'_>,
    ) -> Result<(), MachineError> {
        if command.step.is_none() && self.proposals.locking.is_unused(&self.state.machine.locks) {
            return self.queue_command(engine, now, command);
        }
        let Some(position) = self.first_locked(engine, now, command)? else {
            return self.queue_unlocked(engine, now, command);
        };
        if self.proposals.locking.may_wait(self.state, command, position) {
            let memory = self.estimates().memory_of(engine, command);
            let blocked = Blocked { command: command.to_waiting(), position, memory };
            self.proposals.locking.wait(blocked);
        }
        Ok(())
    }

    fn first_locked(
        &self,
        engine: &dyn StorageEngine,
        now: Monotonic,
        command: Submitted<'_>,
    ) -> Result<Option<usize>, MachineError> {
        let Proposals { locking, rounds, .. } = &*self.proposals;
        locking.first_locked(engine, self.state, rounds.wait, now, command)
    }

    fn queue_unlocked(
        &mut self,
        engine: &dyn StorageEngine,
        now: Monotonic,
        command: Submitted<'_>,
    ) -> Result<(), MachineError> {
        match self.proposals.locking.may_queue(&self.state.machine.locks, command) {
            true => self.queue_command(engine, now, command),
            false => Ok(()),
        }
    }

    fn queue_command(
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
                self.caches.note_read(key.as_bytes(), now);
            }
        }
        self.expire_touched(engine, now, operations)?;
        let identity = &*self.estimates().canonical_identity(engine, identity, operations)?;
        let memory = self.estimates().memory_of(engine, command);
        if self.proposals.queued.memory.read + memory.read > READ_BYTES_MAX {
            // Otherwise this command could be refused because of what the others read.
            self.propose(now);
        }
        let proposals = &mut *self.proposals;
        proposals.queued.memory.read += memory.read;
        proposals.queued.memory.remembered += memory.remembered;
        proposals.queued.large_puts.extend(large_puts(operations));
        for scope in scopes(identity, operations) {
            proposals.keyed.begin(scope.clone());
            proposals.queued.keyed.push(scope);
        }
        proposals.deadlines.handle_queued(operations);
        proposals.rounds.is_queued |= concern_redis(operations);
        match step {
            None => {
                proposals.queue.operations(NamespaceId::default(), identity, atomic, operations);
            }
            Some(step) => {
                proposals.locking.handle_queued(step, operations);
                proposals.queue.step(NamespaceId::default(), step, identity, operations);
            }
        }
        proposals.tickets.push_back(Some(ticket));
        self.propose_if_large(now);
        Ok(())
    }

    fn expire_touched(
        &mut self,
        engine: &dyn StorageEngine,
        now: Monotonic,
        operations: &[Operation],
    ) -> Result<(), MachineError> {
        let shard_now = self.state.clock.now(now);
        if self.state.machine.next_due().is_none_or(|due| due > shard_now) {
            return Ok(());
        }
        let (mut due, group, namespace) = (Vec::new(), self.state.group, NamespaceId::default());
        for operation in operations.iter().filter(|operation| operation.namespace() == namespace) {
            due.extend(read::due(engine, group, namespace, operation.key(), shard_now)?);
        }
        if !due.is_empty() {
            self.proposals.own_command().expire(&due);
        }
        Ok(())
    }

    #[inline]
    fn estimates(&self) -> Estimates<'_> {
        Estimates { state: self.state, proposals: self.proposals }
    }
}

impl Proposals {
    /// Whether the deadline of a put may have passed before the put is applied.
    fn has_expired_pending_put(&self, state: &AppliedState, now: Monotonic) -> bool {
        self.deadlines.earliest().is_some_and(|due| due <= state.clock.now(now))
    }

    /// Whether a new command has to wait.
    fn has_to_defer(
        &self,
        raft: &Group,
        state: &AppliedState,
        now: Monotonic,
        operations: &[Operation],
    ) -> bool {
        let is_blind = |operation: &Operation| {
            matches!(operation, Operation::Put { condition: Condition::Always, .. })
        };
        !self.deferred.commands.is_empty()
            || is_new_leader(raft)
            || (self.rounds.wait.for_writes && concern_redis(operations))
            || (self.has_expired_pending_put(state, now) && !operations.iter().all(is_blind))
    }

    /// Whether commands wait that no longer have to.
    #[inline]
    pub(in crate::replica) fn can_release_deferred(
        &self,
        raft: &Group,
        state: &AppliedState,
        now: Monotonic,
    ) -> bool {
        (!self.deferred.commands.is_empty() || self.locking.has_unlocked(&state.machine.locks))
            && !is_new_leader(raft)
            && !self.rounds.wait.for_writes
            && !self.has_expired_pending_put(state, now)
    }
}

/// Whether this replica is leader, but has not applied everything from earlier terms.
#[inline]
fn is_new_leader(raft: &Group) -> bool {
    raft.leads() && !raft.has_applied_to_current_term()
}
