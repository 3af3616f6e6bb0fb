//! When a store is written again to return the space of its removed data, and when a failed compaction is repeated.
//!
//! Tables keep deleted and replaced values until a compaction merges their files. While writes continue, that happens by itself. Deletes
//! alone cause none: they hardly fill a buffer or the log.
//!
//! Writing a store costs its size. So it happens only once a fixed share of that was removed, which bounds the write amplification.

use std::collections::VecDeque;
use std::time::Duration;

use ringfort_engine::StoreSize;
use ringfort_types::{GroupId, Monotonic};

use crate::eviction::KEY_OVERHEAD_BYTES;
use crate::pace::Restraint;

/// Time between two looks at all stores.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);
/// A failed compaction is retried after at most this many checks.
const RETRY_LOOKS_MAX: u32 = 8;

/// One check starts no further rewrite once it has started rewrites of this many bytes.
const LOOK_BYTES: u64 = 256 << 20;

/// A store is written again when more than this fraction of its data was removed.
const SHARE: u64 = 4;
/// Less than this is not worth the syncs, unless the disk is full.
const BYTES_MIN: u64 = 256 << 10;
/// The fraction on a full disk.
const SHARE_FULL: u64 = 16;
/// The fraction on a full disk once the removals have ended.
const SHARE_FULL_AT_REST: u64 = 128;

/// Whether it pays to write a store with `live` bytes of data again, on a disk that is not full.
pub(crate) fn is_worth_writing(removed: u64, live: u64) -> bool {
    removed > BYTES_MIN.max(live / SHARE)
}

/// What was removed from a store since it was last written again. All figures are bytes of keys and values.
#[derive(Debug, Default)]
pub(crate) struct Garbage {
    /// The bytes that were deleted or replaced.
    removed: u64,
    /// The value of `removed` at the last check.
    seen: u64,
    /// The largest size of the data.
    peak: u64,
}

impl Garbage {
    /// An estimate for a store that is opened: what it holds beyond its data. It is too low if the values are compressed.
    pub(crate) fn estimate(stored: u64, live: StoreSize) -> Self {
        let removed = stored.saturating_sub(live.bytes + live.keys * KEY_OVERHEAD_BYTES);
        Self { removed, seen: removed, peak: live.bytes + removed }
    }

    pub(crate) fn removed(&self) -> u64 {
        self.removed
    }

    /// Counts removed data. `live` is the size of the data afterwards.
    pub(crate) fn count(&mut self, removed: u64, live: u64) {
        self.removed += removed;
        self.peak = self.peak.max(live);
    }

    /// Whether the store should be written again. Called at each look.
    pub(crate) fn look(&mut self, live: u64, is_full: bool) -> bool {
        let is_at_rest = std::mem::replace(&mut self.seen, self.removed) == self.removed;
        match (is_full, is_at_rest) {
            (true, true) => self.removed > live / SHARE_FULL_AT_REST,
            (true, false) => self.removed > live / SHARE_FULL,
            (false, true) => is_worth_writing(self.removed, live),
            // Writes that replace as much as they remove cause compactions of their own.
            (false, false) => is_worth_writing(self.peak.saturating_sub(live), live),
        }
    }
}

/// How much one look may begin to write again.
#[derive(Debug)]
pub(crate) struct RewriteBudget {
    /// The free space that rewrites may fill until their old files are removed.
    space: u64,
    /// The bytes of rewrites that may still be queued. Ordinary compactions have to wait for queued rewrites.
    work: u64,
}

impl RewriteBudget {
    /// A full disk has no limit: it refuses puts anyway, and only a rewrite can end that.
    pub(crate) fn new(free: u64, is_full: bool, is_compacting: bool) -> Self {
        match is_full {
            true => Self { space: u64::MAX, work: u64::MAX },
            false => Self { space: free / 2, work: if is_compacting { 0 } else { LOOK_BYTES } },
        }
    }

    /// Whether a store with `live` bytes of data, which needs at most `scratch` bytes of free space, may be written again. If so, it is
    /// counted.
    pub(crate) fn take(&mut self, live: u64, scratch: u64) -> bool {
        let may = self.work > 0 && live.min(scratch) <= self.space;
        if may {
            self.work = self.work.saturating_sub(live);
        }
        may
    }
}

/// The stores that wait to be written again. A range delete makes all stores due at the same look, so while clients write, the stores take
/// turns and pause in between.
#[derive(Debug, Default)]
pub(crate) struct Rewrites {
    waiting: VecDeque<GroupId>,
    /// When the rewrite began that is under way.
    began: Option<Monotonic>,
    not_before: Monotonic,
}

impl Rewrites {
    pub(crate) fn want(&mut self, group: GroupId) {
        if !self.waiting.contains(&group) {
            self.waiting.push_back(group);
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// The next store to write now. `is_writing` tells whether any flush or compaction is under way. Ordinary flushes may never all end,
    /// so neither a rewrite nor a pause delays the next store for longer than [`LOOK_INTERVAL`].
    pub(crate) fn next(
        &mut self,
        now: Monotonic,
        restraint: Restraint,
        is_writing: impl FnOnce() -> bool,
    ) -> Option<GroupId> {
        if restraint == Restraint::NONE || self.waiting.is_empty() {
            self.began = None;
            return self.waiting.pop_front();
        }
        if let Some(began) = self.began {
            let took = now.since(began);
            if took < LOOK_INTERVAL && is_writing() {
                return None;
            }
            self.not_before = now + restraint.pause_after(took).min(LOOK_INTERVAL);
        }
        self.began = (now >= self.not_before).then_some(now);
        self.began.and_then(|_| self.waiting.pop_front())
    }
}

/// The times of a worker's looks, and of its retries.
#[derive(Debug, Default)]
pub(crate) struct ReclaimSchedule {
    next: Monotonic,
    /// Looks in a row that have found a failed compaction.
    failing: u32,
}

impl ReclaimSchedule {
    /// Whether it is time for a look. If so, the next one is scheduled.
    pub(crate) fn begin(&mut self, now: Monotonic) -> bool {
        let is_due = now >= self.next;
        if is_due {
            self.next = now + LOOK_INTERVAL;
        }
        is_due
    }

    /// Whether failed compactions are repeated at this look. The pauses grow, because each attempt fills the disk for a moment.
    pub(crate) fn retries(&mut self, has_failed: bool) -> bool {
        self.failing = if has_failed { self.failing.wrapping_add(1) } else { 0 };
        has_failed
            && (self.failing.is_power_of_two() || self.failing.is_multiple_of(RETRY_LOOKS_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn rewrites_neither_fill_a_disk_nor_delay_other_compactions_for_long() {
        let mut allowance = RewriteBudget::new(1_000 * MIB, false, false);
        let taken = [501, 200, 500, 1].map(|live| allowance.take(live * MIB, u64::MAX));
        assert_eq!(taken, [false, true, true, false]);
        assert!(!RewriteBudget::new(1_000 * MIB, false, true).take(MIB, MIB));
        assert!(RewriteBudget::new(0, true, true).take(1_000 * MIB, u64::MAX));
        assert!(RewriteBudget::new(100 * MIB, false, false).take(1_000 * MIB, 50 * MIB));
    }

    /// The decisions of two looks after one removal from 256 MiB of data.
    fn looks(removed: u64, live: u64, is_full: bool) -> [bool; 2] {
        let mut garbage = Garbage::default();
        garbage.count(0, 256 * MIB);
        garbage.count(removed * MIB, live * MIB);
        [(); 2].map(|()| garbage.look(live * MIB, is_full))
    }

    #[test]
    fn a_store_is_written_again_when_a_share_of_it_was_removed() {
        assert_eq!(looks(50, 206, false), [false, false]);
        assert_eq!(looks(52, 204, false), [true, true]);
        assert_eq!(looks(100, 256, false), [false, true], "overwrites count once they end");
        assert_eq!(looks(1, 255, true), [false, false]);
        assert_eq!(looks(3, 253, true), [false, true]);
        assert_eq!(looks(17, 256, true), [true, true]);
        assert!(!is_worth_writing(BYTES_MIN, 0));
    }

    #[test]
    fn garbage_is_found_again_after_a_start() {
        let live = StoreSize { keys: 100_000, bytes: MIB };
        assert!(!Garbage::estimate(8 * MIB, live).look(MIB, true), "small keys have overhead");
        assert!(Garbage::estimate(80 * MIB, live).look(MIB, false));
    }

    #[test]
    fn rewrites_take_turns_and_pause_while_clients_write() {
        let mut rewrites = Rewrites::default();
        [1, 2, 1, 3, 4, 5].into_iter().for_each(|group| rewrites.want(GroupId(group)));
        let mut next = |millis, restraint, is_writing| {
            let now = Monotonic(0) + Duration::from_millis(millis);
            rewrites.next(now, Restraint(restraint), || is_writing).map(|group| group.0)
        };
        assert_eq!([next(0, 2, false), next(90, 2, true)], [Some(1), None]);
        assert_eq!(
            [next(100, 2, false), next(299, 2, false), next(300, 2, false)],
            [None, None, Some(2)]
        );
        assert_eq!([next(5_300, 3, true), next(10_300, 3, true)], [None, Some(3)]);
        assert_eq!([(); 3].map(|()| next(10_301, 0, true)), [Some(4), Some(5), None]);
    }

    #[test]
    fn retries_get_rarer() {
        let mut looks = ReclaimSchedule::default();
        let retries: Vec<_> = (1..=32).filter(|_| looks.retries(true)).collect();
        assert_eq!(retries, [1, 2, 4, 8, 16, 24, 32]);
        assert!(!looks.retries(false) && looks.retries(true));
    }
}
