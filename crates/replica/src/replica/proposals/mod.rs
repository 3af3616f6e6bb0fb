//! The commands of a replica, from their arrival to their answer.
//!
//! ```text
//!   submitted ──▶ deferred ──▶ waits for a lock ──▶ queued ──▶ proposed ──▶ applied, and answered
//!                 └───── only if necessary ─────┘
//! ```
//!
//! [`Proposals`] holds the commands of all stages. A [`Proposer`](proposer::Proposer) moves them on, by the rules in [`submission`].

use std::collections::VecDeque;

use bytes::Bytes;
use ringfort_raft::{Group, LeaderHint, ProposeError};
use ringfort_request::redis::{EffectRef, Effects, Events};
use ringfort_types::{Applied, FeatureLevel, Key, Monotonic, NodeNumber};

use super::command_memory::CommandMemory;
use super::deferred::DeferredCommands;
use super::idempotency::PendingIdempotencyKeys;
use super::leadership::Leadership;
use super::locking::Locking;
use super::milestones::Milestones;
use super::pending_deadlines::PendingDeadlines;
use super::rounds::RoundOrder;
use crate::command::{PayloadBuilder, Round};
use crate::interface::{Load, Output, Ticket};
use crate::machine::Answer;
use crate::meta::Trimmed;

pub(super) mod estimates;
pub(super) mod proposer;
mod submission;

/// The commands that are not answered yet.
#[derive(Debug, Default)]
pub struct Proposals {
    /// The cluster's active feature level, as far as this replica knows.
    pub(super) level: FeatureLevel,
    pub(super) payload_bytes_target: usize,
    /// When the last time stamp was proposed.
    pub(super) stamped: Monotonic,
    queue: PayloadBuilder,
    queued: Queued,
    /// Tickets of all proposed commands, followed by those of the queued ones. `None` for the
    /// replica's own commands.
    tickets: VecDeque<Option<Ticket>>,
    proposed: VecDeque<Proposal>,
    /// Bytes of proposals that are not applied, and of the values that they will read.
    proposed_bytes: usize,
    /// Client commands proposed since the last turn.
    new_commands: u32,
    /// Requests that were refused between two polls.
    refused: Vec<(Ticket, ProposeError)>,
    /// Set if a payload of this turn was refused. All later ones are refused too, until the queue
    /// is empty.
    refusing: Option<ProposeError>,
    /// Whether Raft has refused the last trim of the history.
    is_trim_refused: bool,
    /// Commands that wait until the store shows which of their keys have expired.
    deferred: DeferredCommands,
    pub(super) locking: Locking,
    pub(super) rounds: RoundOrder,
    keyed: PendingIdempotencyKeys,
    pub(super) deadlines: PendingDeadlines,
}

#[derive(Debug)]
struct Proposal {
    position: Applied,
    milestones: Milestones,
    bytes: usize,
    /// Number of its commands, whose tickets are in [`Proposals::tickets`].
    commands: usize,
    /// Bytes of the answers that will be remembered.
    remembered: u64,
    large_puts: Vec<(Key, usize)>,
    /// The keys under which its answers will be remembered.
    keyed: Vec<Bytes>,
    /// The keys that the proposal locks.
    prepared: Vec<Key>,
}

/// What the commands in the queue need, and what they write.
#[derive(Debug, Default)]
struct Queued {
    memory: CommandMemory,
    large_puts: Vec<(Key, usize)>,
    keyed: Vec<Bytes>,
    trims_history: bool,
}

impl Proposals {
    pub(super) fn new(level: FeatureLevel, payload_bytes_target: usize, now: Monotonic) -> Self {
        Self { level, payload_bytes_target, stamped: now, ..Self::default() }
    }

    /// The requests in progress here, including those that no client waits for any more.
    #[must_use]
    pub fn load(&self) -> Load {
        let (queued, queued_bytes) = match self.queue.is_empty() {
            true => (0, 0),
            false => (self.queue.commands(), self.queue.len() + self.queued.memory.read),
        };
        let proposed = self.tickets.len() - queued;
        let bytes =
            queued_bytes + self.proposed_bytes + self.deferred.bytes + self.locking.waiting_bytes;
        Load { queued: queued + self.deferred.commands.len(), proposed, bytes }
    }

    /// The part of the [load](Self::load) that waits for locks.
    #[must_use]
    pub fn blocked_bytes(&self) -> usize {
        self.locking.waiting_bytes
    }

    /// Whether this request is the latest in the queue or the log. A command that is deferred or waits for a lock is in neither.
    #[inline]
    #[must_use]
    pub fn is_latest(&self, ticket: Ticket) -> bool {
        self.tickets.back() == Some(&Some(ticket))
    }

    /// Whether a command or a Redis program waits for a lock.
    #[must_use]
    pub fn awaits_lock(&self) -> bool {
        self.locking.is_awaited() || self.rounds.wait.for_locks
    }

    /// Whether Raft has refused a proposal since the last poll.
    #[must_use]
    pub fn is_refusing(&self) -> bool {
        self.refusing.is_some()
    }

    /// Whether the last [trim](crate::UpkeepTurn::trim_history) has not entered the log, for example because too much was uncommitted.
    #[must_use]
    pub fn is_trim_refused(&self) -> bool {
        self.is_trim_refused
    }

    #[must_use]
    pub fn keyspace_events(&self) -> Events {
        self.queue.events
    }

    /// The feature level of this replica's proposals.
    #[must_use]
    pub fn active_level(&self) -> FeatureLevel {
        self.level
    }

    /// Whether all nodes can apply [`ProgramAction::Flush`](crate::command::ProgramAction::Flush).
    #[must_use]
    pub fn can_flush(&self) -> bool {
        self.level >= FeatureLevel::FLUSHES
    }

    #[inline]
    pub(super) fn is_queue_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Whether the next poll has a command to propose, or a request to answer without an entry.
    #[inline]
    pub(super) fn needs_poll(&self) -> bool {
        !self.queue.is_empty() || !self.refused.is_empty() || !self.locking.answers.is_empty()
    }

    /// Whether no request is queued, deferred or refused.
    pub(super) fn rests(&self) -> bool {
        self.queue.is_empty() && self.deferred.commands.is_empty() && self.refused.is_empty()
    }

    /// See [`Replica::is_settled`](crate::Replica::is_settled).
    pub(super) fn is_settled(&self, raft: &Group) -> bool {
        raft.serves()
            && raft.has_applied_to_current_term()
            && self.rounds.is_applied(raft.applied())
    }

    pub(super) fn set_keyspace_events(&mut self, events: Events) {
        self.queue.events = events;
    }

    /// Counts a command of the replica itself, which the caller has to add to the returned queue.
    pub(super) fn own_command(&mut self) -> &mut PayloadBuilder {
        self.tickets.push_back(None);
        &mut self.queue
    }

    pub(super) fn queue_trim(&mut self, trimmed: Trimmed) {
        self.own_command().trim(trimmed);
        (self.queued.trims_history, self.is_trim_refused) = (true, false);
    }

    pub(super) fn queue_round(&mut self, ticket: Ticket, round: &Round<impl Effects>) {
        round.effects.each().for_each(|effect| {
            if let EffectRef::Put { due: Some(due), .. } | EffectRef::Patch { due: Some(due), .. } =
                effect
            {
                self.deadlines.handle_queued_deadline(due);
            }
        });
        let remembered = round.answers.iter().map(|answer| answer.answer.len() as u64);
        self.queued.memory.remembered += remembered.sum::<u64>();
        self.rounds.is_queued = true;
        self.queue.round(round);
        self.tickets.push_back(Some(ticket));
    }

    /// Returns the request to its client with the next poll.
    pub(super) fn refuse(&mut self, ticket: Ticket, error: ProposeError) {
        self.refused.push((ticket, error));
    }

    /// Begins a poll. Once the queue is empty, the refusal of a payload no longer affects new commands.
    #[inline]
    pub(super) fn begin_poll(&mut self, out: &mut Output) {
        out.commands += std::mem::take(&mut self.new_commands);
        if let Some(error) = self.refusing.take_if(|_| self.queue.is_empty()) {
            // They may follow a refused operation of their batch on the same key.
            self.refuse_deferred(error);
        }
    }

    /// Reports the requests that have ended without an entry.
    #[inline]
    pub(super) fn end_poll(&mut self, now: Monotonic, out: &mut Output) {
        out.refused.append(&mut self.refused);
        for (ticket, reply) in self.locking.answers.drain(..) {
            out.answers.push((ticket, Answer { reply, replayed: false }, Milestones::new(now)));
        }
    }

    /// Marks the proposals that an input has made durable or committed. `from`: the input was a message of this node.
    pub(super) fn note_milestones(
        &mut self,
        raft: &Group,
        now: Monotonic,
        from: Option<NodeNumber>,
    ) {
        let (durable, commit) = (raft.durable(), raft.commit());
        let reached = self.proposed.iter_mut();
        for proposal in reached.take_while(|of| of.position.index <= durable.max(commit)) {
            if proposal.position.index <= durable {
                proposal.milestones.handle_synced(now);
            }
            if proposal.position.index <= commit {
                proposal.milestones.handle_committed(now, from);
            }
        }
    }

    /// Gives the answers of an applied entry to the requests of its proposal.
    pub(super) fn answer(
        &mut self,
        position: Applied,
        answers: impl ExactSizeIterator<Item = Answer>,
        out: &mut Output,
    ) {
        self.deadlines.handle_applied(position.index);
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
    pub(super) fn step_down(&mut self, leader: LeaderHint, out: &mut Output) {
        self.deadlines = PendingDeadlines::default();
        self.rounds.step_down();
        self.locking.claimed.clear();
        let queued = if self.queue.is_empty() { 0 } else { self.queue.commands() };
        let proposed = self.tickets.len() - queued;
        out.lost.extend(self.tickets.drain(..proposed).flatten());
        for proposed in self.proposed.drain(..) {
            self.keyed.end(proposed.keyed);
            self.locking.end_pending(proposed.prepared);
        }
        let error = ProposeError::NotLeader(leader);
        self.refused.extend(self.locking.give_up().map(|ticket| (ticket, error)));
        self.proposed_bytes = 0;
        self.refuse_deferred(error);
    }

    /// Removes all pending requests, and returns them together with the given reads.
    pub(super) fn abandon(&mut self, reads: Vec<Ticket>) -> Vec<Ticket> {
        self.proposed_bytes = 0;
        self.proposed.clear();
        let mut lost: Vec<_> = self.tickets.drain(..).flatten().collect();
        lost.extend(self.deferred.take_tickets());
        lost.extend(self.locking.give_up());
        lost.extend(self.locking.answers.drain(..).map(|(ticket, _)| ticket));
        lost.extend(reads);
        lost.extend(self.refused.drain(..).map(|(ticket, _)| ticket));
        lost
    }

    /// Refuses the deferred commands. They had no effect and never will.
    fn refuse_deferred(&mut self, error: ProposeError) {
        self.refused.extend(self.deferred.take_tickets().map(|ticket| (ticket, error)));
    }
}
