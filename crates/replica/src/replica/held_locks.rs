//! The locks of transactions and of long programs in the applied state.

use std::time::Duration;

use bytes::Bytes;
use ringfort_request::TxnId;
use ringfort_types::{Monotonic, ShardId};

use super::state::AppliedState;
use crate::layout::DATA_PREFIX_BYTES;
use crate::program::ProgramPhase;
use crate::read::{self, ListQuery};

/// A lock, for operators and for those who end it.
#[derive(Clone, Debug)]
pub struct HeldLock {
    /// The attempt of the transaction that holds the lock.
    pub id: TxnId,
    /// The time since the attempt was prepared.
    pub age: Duration,
    /// The locked keys.
    pub keys: Vec<Bytes>,
}

impl AppliedState {
    /// Whether a transaction or a long program has a lock in the shard.
    #[must_use]
    pub fn has_locks(&self) -> bool {
        !self.machine.locks.is_empty()
    }

    /// Whether the shard has locks of transactions, or commits whose locks may not have ended.
    #[must_use]
    pub fn has_transactions(&self) -> bool {
        !self.machine.locks.all().is_empty() || !self.machine.commits.is_empty()
    }

    /// The attempts that this shard has committed, each with its locks in other shards.
    pub fn commits(&self) -> impl Iterator<Item = (TxnId, &[(ShardId, u64)])> {
        self.machine.commits.iter().map(|(id, locks)| (*id, &locks[..]))
    }

    /// The locks that have at least this age.
    pub fn locks(&self, now: Monotonic, age_min: Duration) -> impl Iterator<Item = HeldLock> {
        let now = self.clock.now(now);
        self.machine.locks.all().iter().filter_map(move |(id, lock)| {
            let age = Some(Duration::from_millis(now.millis_since(lock.stamp)))
                .filter(|age| *age >= age_min)?;
            let keys = lock.keys.iter().map(|key| key.data_key.slice(DATA_PREFIX_BYTES..));
            Some(HeldLock { id: *id, age, keys: keys.collect() })
        })
    }

    /// Whether a linearizable listing that was requested at `asked` has to wait for a lock. One that was taken later does not matter.
    #[must_use]
    pub fn is_range_locked(&self, now: Monotonic, asked: Monotonic, query: &ListQuery) -> bool {
        let ((start, end), then) = (read::bounds(query), self.shard_time_at(now, asked));
        let mut locks = self.machine.locks.within(&start, &end);
        // The keys of a locked database do not expire, and any of them may be the overdue key.
        let has_overdue = self.machine.next_due().is_some_and(|due| due <= then);
        let mut programs = self.machine.locks.programs_within(&start, &end);
        programs.any(|it| has_overdue || it.phase() == ProgramPhase::Committed)
            || locks
                .any(|lock| lock.is_overdue(then) || (lock.is_write && lock.since < Some(asked)))
    }
}
