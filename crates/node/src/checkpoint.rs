//! Keeps the log short: selects which stores are flushed, a few at a time, so that the oldest segment of the log can be removed.
//!
//! ```text
//!   wanted ──▶ flush under way ──▶ generation durable ──▶ Compact record submitted ──▶ record durable
//!     ▲ │          │ disk full, …                                                        │
//!     └─┘          ▼                                                                     ▼
//!   state     put off for a while                                           old generation removed
//!   ahead of
//!   the log
//! ```
//!
//! If other nodes commit faster than this disk writes, state is applied ahead of the local log. A flush then waits for a later turn, so
//! that a generation never holds entries that the local log lacks. Until then that replica applies only entries that are durable here,
//! because under steady writes such a turn would otherwise never come.
//!
//! The record is the commit point: after a crash before it, the replica restarts from the old generation, which still exists.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use ringfort_engine::Generation;
use ringfort_types::{GroupId, Monotonic};

/// Time before a failed flush is repeated.
pub(crate) const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The stores to flush, and those that are being flushed.
#[derive(Debug, Default)]
pub(crate) struct Checkpoints {
    wanted: VecDeque<GroupId>,
    under_way: BTreeSet<GroupId>,
    not_before: Monotonic,
}

impl Checkpoints {
    /// Adds groups whose stores the log needs flushed.
    pub(crate) fn want(&mut self, groups: impl IntoIterator<Item = GroupId>) {
        for group in groups {
            if !self.under_way.contains(&group) && !self.wanted.contains(&group) {
                self.wanted.push_back(group);
            }
        }
    }

    /// Whether no flush is wanted or under way.
    pub(crate) fn is_idle(&self) -> bool {
        self.wanted.is_empty() && self.under_way.is_empty()
    }

    /// Whether a flush is under way.
    pub(crate) fn is_flushing(&self) -> bool {
        !self.under_way.is_empty()
    }

    /// Whether a flush may start, if at most `most` may be under way.
    pub(crate) fn is_due(&self, now: Monotonic, most: usize) -> bool {
        self.under_way.len() < most && !self.wanted.is_empty() && now >= self.not_before
    }

    /// The next store to flush, if fewer than `most` are under way: the first that fits on the disk. The others stay queued.
    pub(crate) fn next(
        &mut self,
        now: Monotonic,
        most: usize,
        fits: impl Fn(GroupId) -> bool,
    ) -> Option<GroupId> {
        if !self.is_due(now, most) {
            return None;
        }
        let Some(next) = self.wanted.iter().position(|group| fits(*group)) else {
            self.not_before = now + RETRY_DELAY;
            return None;
        };
        let next = self.wanted.remove(next);
        self.under_way.extend(next);
        next
    }

    /// Handles the end of a group's flush, if it is under way: it is recorded, or was not needed.
    pub(crate) fn finish(&mut self, group: GroupId) {
        self.under_way.remove(&group);
    }

    /// Forgets a group whose replica was closed or removed.
    pub(crate) fn forget(&mut self, group: GroupId) {
        self.finish(group);
        self.wanted.retain(|wanted| *wanted != group);
    }

    /// Handles the failure of a flush under way. It is repeated after a while, because a full disk does not get space at once.
    pub(crate) fn put_off(&mut self, now: Monotonic, group: GroupId) {
        self.not_before = now + RETRY_DELAY;
        self.put_back(group);
    }

    /// The first store in the queue.
    pub(crate) fn first(&self) -> Option<GroupId> {
        self.wanted.front().copied()
    }

    /// Puts a store under way back to the front of the queue.
    pub(crate) fn put_back(&mut self, group: GroupId) {
        self.finish(group);
        if !self.wanted.contains(&group) {
            self.wanted.push_front(group);
        }
    }
}

/// The generation after the last one used.
pub(crate) fn next_generation(last: Generation) -> Generation {
    Generation(last.0 + 1)
}
