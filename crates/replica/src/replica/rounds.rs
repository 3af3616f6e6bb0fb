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

use ringfort_request::redis::keys;
use ringfort_request::{Operation, ShardStep};
use ringfort_types::{Index, NamespaceId};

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

    /// Whether every command of this leader that changes a Redis key is applied.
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
