//! Commands that wait until the store shows which of their keys have expired.
//!
//! With a command, the leader writes the removal of expired keys that it touches, each with its
//! version. It finds them in the store, so it would miss a put that is only in the log. Readers may
//! see that key as expired before the command is applied, and the command would then find it:
//!
//! ```text
//!   log    put, due at 50 ─── any entry with time stamp 60 ──────────── put if the key exists
//!                                                           ▲ applied up to here: a read finds no key
//! ```
//!
//! Commands therefore wait in these cases:
//! - A new leader has not applied everything that earlier leaders committed.
//! - The deadline of a pending put has passed. That takes a time to live below the time of a commit.
//!   A put without a condition does not wait for this, because it does not depend on the old value.
//!
//! A command on a Redis key also waits while a [round](super::rounds) has its turn.
//!
//! Commands keep their order: all wait while one does.

use ringfort_engine::StorageEngine;
use ringfort_raft::ProposeError;
use ringfort_request::{Condition, Operation};
use ringfort_types::Monotonic;

use super::Replica;
use super::command_memory::CommandMemory;
use super::leadership::Leadership;
use super::pending_deadlines::PendingDeadlines;
use super::rounds::concern_redis;
use super::submitted::{Submitted, Waiting};
use crate::interface::Ticket;
use crate::machine::MachineError;

/// Deferred commands in order of arrival.
#[derive(Debug, Default)]
pub(super) struct DeferredCommands {
    commands: Vec<Waiting>,
    /// Approximate memory of the commands, and of the values that they will read.
    bytes: usize,
    /// Bytes of the answers that will be remembered.
    remembered: u64,
}

impl DeferredCommands {
    pub(super) fn len(&self) -> usize {
        self.commands.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn remembered(&self) -> u64 {
        self.remembered
    }

    pub(super) fn push(&mut self, command: Submitted<'_>, memory: CommandMemory) {
        self.bytes += command.bytes() + memory.read;
        self.remembered += memory.remembered;
        self.commands.push(command.to_waiting());
    }

    /// Removes all commands and returns their tickets.
    pub(super) fn take_tickets(&mut self) -> impl Iterator<Item = Ticket> + use<> {
        std::mem::take(self).commands.into_iter().map(|command| command.submitted().ticket)
    }
}

impl Replica {
    /// Whether this replica is leader, but has not applied everything from earlier terms.
    fn is_new_leader(&self) -> bool {
        self.raft.leads() && !self.raft.has_applied_to_current_term()
    }

    /// Whether the deadline of a put may have passed before the put is applied.
    fn has_expired_pending_put(&self, now: Monotonic) -> bool {
        self.expiry.deadlines.earliest().is_some_and(|due| due <= self.state.clock.now(now))
    }

    /// Whether a new command has to wait.
    pub(super) fn has_to_defer(&self, now: Monotonic, operations: &[Operation]) -> bool {
        let is_blind = |operation: &Operation| {
            matches!(operation, Operation::Put { condition: Condition::Always, .. })
        };
        !self.deferred.is_empty()
            || self.is_new_leader()
            || (self.rounds.wait.for_writes && concern_redis(operations))
            || (self.has_expired_pending_put(now) && !operations.iter().all(is_blind))
    }

    /// Whether commands wait that no longer have to.
    pub(super) fn can_release_deferred(&self, now: Monotonic) -> bool {
        (!self.deferred.is_empty() || self.has_unlocked())
            && !self.is_new_leader()
            && !self.rounds.wait.for_writes
            && !self.has_expired_pending_put(now)
    }

    /// Makes commands ignore the deadlines of pending puts. That is a fault, which a simulation has to detect.
    #[doc(hidden)]
    pub fn forget_pending_deadlines(&mut self) {
        self.expiry.deadlines = PendingDeadlines::default();
    }

    /// Queues the commands that wait for locks, and then the deferred ones, if they no longer have to wait.
    pub(super) fn release_deferred(
        &mut self,
        engine: &dyn StorageEngine,
        now: Monotonic,
    ) -> Result<(), MachineError> {
        if !self.can_release_deferred(now) {
            return Ok(());
        }
        self.release_unlocked(engine, now)?;
        for command in std::mem::take(&mut self.deferred).commands {
            self.queue_unless_locked(engine, now, command.submitted())?;
        }
        Ok(())
    }

    /// Refuses the deferred commands. They had no effect and never will.
    pub(super) fn refuse_deferred(&mut self, error: ProposeError) {
        self.refused.extend(self.deferred.take_tickets().map(|ticket| (ticket, error)));
    }
}
