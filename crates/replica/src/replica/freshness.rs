//! How old the applied state of a replica may be. Leases and [probes](super::reads) give the bound, and locks raise it for their keys.

use std::time::Duration;

use bytes::Bytes;
use ringfort_raft::Group;
use ringfort_types::{Key, Monotonic, NamespaceId};

use super::reads::Reads;
use super::state::AppliedState;
use crate::layout;
use crate::read::{self, ListQuery};

/// The parts of a replica that know the age of its applied state.
#[derive(Clone, Copy)]
pub struct Freshness<'a> {
    pub(super) raft: &'a Group,
    pub(super) reads: &'a Reads,
    pub(super) state: &'a AppliedState,
}

impl Freshness<'_> {
    /// Whether a stale read that arrived at `since` has to wait until the replica is [current](Self::is_current). Without a lease, even
    /// a leader's state can be too old for a low limit, and no other replica would do better.
    #[must_use]
    pub fn is_too_old_for(
        &self,
        now: Monotonic,
        since: Monotonic,
        limit: Option<Duration>,
    ) -> bool {
        let is_too_old = |limit: Duration| {
            let left = limit.saturating_sub(limit / 10);
            now.since(since) < limit && self.staleness(now).is_none_or(|bound| bound > left)
        };
        !self.raft.wakes_for_reads()
            && limit.is_some_and(is_too_old)
            && !self.is_current(now, since)
    }

    /// The largest possible age of the applied state. `None` if it is not known since the start.
    #[must_use]
    pub fn staleness(&self, now: Monotonic) -> Option<Duration> {
        if self.raft.can_read_now(now) {
            return Some(Duration::ZERO);
        }
        // A former leader knows that no other replica committed anything during its lease.
        let led = self.raft.last_leadership().filter(|(index, _)| *index <= self.raft.applied());
        self.reads.fresh.max(led.map(|(_, until)| until)).map(|fresh| now.since(fresh))
    }

    /// Whether the applied state contains everything that was acknowledged before `since`. That
    /// follows from the lease, or from a probe sent after that time.
    #[inline]
    #[must_use]
    pub fn is_current(&self, now: Monotonic, since: Monotonic) -> bool {
        self.raft.can_read_now(now) || self.reads.fresh.is_some_and(|fresh| fresh >= since)
    }

    /// The largest possible age of what a stale read shows of a key. A locked key may be outdated since its prepare.
    #[must_use]
    pub fn staleness_of(&self, now: Monotonic, key: &Key) -> Option<Duration> {
        self.staleness_within(now, || {
            let key = layout::data_key(NamespaceId::default(), key.as_bytes());
            (key.clone(), layout::after(&key))
        })
    }

    /// The staleness of this replica's state for the key range of a listing.
    #[must_use]
    pub fn staleness_of_range(&self, now: Monotonic, query: &ListQuery) -> Option<Duration> {
        self.staleness_within(now, || read::bounds(query))
    }

    fn staleness_within(
        &self,
        now: Monotonic,
        bounds: impl FnOnce() -> (Bytes, Bytes),
    ) -> Option<Duration> {
        let bound = self.staleness(now)?;
        if self.state.machine.locks.is_empty() {
            return Some(bound);
        }
        let (start, end) = bounds();
        // An overdue key of a locked database is shown as it was when the lock began.
        let time = self.state.clock.now(now);
        let programs = self.state.machine.locks.programs_within(&start, &end);
        let frozen =
            programs.filter(|_| self.state.machine.next_due().is_some_and(|due| due <= time));
        let bound = bound
            + Duration::from_millis(
                frozen.map(|it| time.0.saturating_sub(it.time_ms)).max().unwrap_or(0),
            );
        let locks = self.state.machine.locks.within(&start, &end);
        let mut in_doubt = locks.filter(|lock| lock.is_in_doubt(self.state.clock.now(now)));
        in_doubt.try_fold(bound, |bound, lock| Some(bound.max(now.since(lock.since?))))
    }

    /// A time at which no transaction had committed whose prepare is applied next.
    pub(super) fn prepared_since(&self, now: Monotonic) -> Option<Monotonic> {
        // A leader applies its own prepare before it votes.
        if self.raft.has_applied_to_current_term() {
            return Some(now);
        }
        let age = u64::try_from(self.staleness(now)?.as_nanos()).ok()?;
        now.0.checked_sub(age).map(Monotonic)
    }
}
