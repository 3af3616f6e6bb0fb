//! Keeps rounds of Redis programs and other writes of Redis keys apart.
//!
//! The leader runs a round on its applied state, and the round's effects have no conditions. That is correct only if no entry between
//! that state and the round changes a Redis key. So a round runs only when the replica is *settled*: every such command of this leader,
//! the previous round included, has been applied.
//!
//! ```text
//!   log   … round 1 ── put over HTTP ──────────── round 2 ── next put over HTTP
//!                           │ programs wait, and further writes of Redis keys are deferred
//! ```
//!
//! Rounds and other writes thus take turns, and neither starves. Commands on other keys are deferred only behind a deferred command.
//! The removal of an expired key needs no turn, because programs regard that key as absent. An eviction does.

use ringfort_request::redis::{Events, keys};
use ringfort_request::{Operation, ShardStep};
use ringfort_types::{Index, Monotonic, NamespaceId};

use super::Replica;
use super::leadership::Leadership;
use crate::command::Round;
use crate::interface::Ticket;
use crate::orphans::Orphans;

/// What the Redis programs of a shard wait for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoundWait {
    /// A round runs as soon as the replica is settled. Other writes of Redis keys are deferred until then.
    pub for_writes: bool,
    /// A program has met a lock. No further Redis key is locked until that program has run.
    pub for_locks: bool,
}

/// The commands of this leader that may change Redis keys.
#[derive(Debug, Default)]
pub(super) struct RoundOrder {
    pub(super) wait: RoundWait,
    /// Whether the queue has such a command.
    pub(super) is_queued: bool,
    /// The last entry with such a command.
    last: Index,
}

impl RoundOrder {
    /// The queue has become an entry, or has been refused.
    pub(super) fn handle_proposed(&mut self, index: Option<Index>) {
        if std::mem::take(&mut self.is_queued) {
            self.last = index.unwrap_or(self.last);
        }
    }

    pub(super) fn step_down(&mut self) {
        (self.wait, self.last) = (RoundWait::default(), Index::default());
    }

    /// Whether every such command is applied.
    pub(super) fn is_applied(&self, applied: Index) -> bool {
        !self.is_queued && applied >= self.last
    }
}

/// Whether operations name a Redis key, or may close or load one.
#[inline]
pub(super) fn concern_redis(operations: &[Operation]) -> bool {
    operations.iter().any(|operation| match operation {
        Operation::OnShard { step: ShardStep::Restore(_) | ShardStep::Mirror(_), .. } => true,
        _ => {
            operation.keys().iter().any(|key| key.as_bytes().starts_with(keys::PREFIX))
                && operation.namespace() == NamespaceId::default()
        }
    })
}

impl Replica {
    /// Whether this replica leads a primary shard that may have pages without a key.
    #[inline]
    #[must_use]
    pub fn has_to_sweep(&self) -> bool {
        let orphans = &self.state.machine.orphans;
        (orphans.count() > 0 || orphans.walk.is_some())
            && self.raft.leads()
            && self.state.machine.is_primary()
    }

    /// Whether the sweeper has work and may do it. During a restore, a page may arrive before its key.
    #[must_use]
    pub fn may_sweep(&self) -> bool {
        let closes_redis = |closed: &bytes::Bytes| {
            closed.starts_with(keys::PREFIX) || keys::PREFIX.starts_with(closed)
        };
        self.has_to_sweep() && !self.state.restoring().is_some_and(closes_redis)
    }

    /// The trees that may be garbage.
    pub fn orphans(&mut self) -> &mut Orphans {
        &mut self.state.machine.orphans
    }

    /// Whether a round may run now. It then has to be [queued](Self::enqueue_round) before any other command.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.proposals.is_settled(&self.raft)
    }

    /// Says what programs wait for. Returns whether commands may have been released, so that the replica has to be polled.
    pub fn set_round_wait(&mut self, wait: RoundWait) -> bool {
        let before = std::mem::replace(&mut self.proposals.rounds.wait, wait);
        if before.for_locks && !wait.for_locks {
            self.proposals.locking.try_again();
        }
        before != wait && (self.can_queue_more())
    }

    /// Sets the keyspace events of future proposals.
    pub fn set_keyspace_events(&mut self, events: Events) {
        self.proposals.set_keyspace_events(events);
    }

    /// Queues the effects of a round.
    pub fn enqueue_round(&mut self, now: Monotonic, ticket: Ticket, round: &Round) {
        let now = self.advance(now);
        self.proposals.queue_round(ticket, round);
        self.proposer().propose_if_large(now);
    }
}
