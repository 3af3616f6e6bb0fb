//! Decides from the recent batches of the log whether a worker may wait for the next sync.

use std::time::Duration;

use ringfort_types::Monotonic;

/// A batch is fast if its write and its sync together take at most this long.
const FAST: Duration = Duration::from_micros(300);
/// The log thread often waits for a core during a batch, so a fast disk also has slow batches. At most this many may follow each other.
const SLOW_BATCHES_MAX: u32 = 8;
/// After a batch of this length, the disk counts as slow for [`STALL_MEMORY`].
const STALL: Duration = Duration::from_millis(10);
const STALL_MEMORY: Duration = Duration::from_millis(250);
/// The log is busy when this many batches have followed each other with shorter pauses than [`PAUSE`].
const BUSY_BATCHES: u32 = 16;
const PAUSE: Duration = Duration::from_millis(10);

/// The recent batches of the log.
#[derive(Debug, Default)]
pub(crate) struct SyncPace {
    /// The time that the current batch has taken so far.
    batch_time: Duration,
    last_sync: Monotonic,
    /// The number of batches since the last pause, and since the last fast batch.
    busy_batches: u32,
    slow_batches: u32,
    slow_until: Monotonic,
}

impl SyncPace {
    /// A write or a sync has ended. A sync is the last operation of its batch.
    pub(super) fn handle_operation(&mut self, now: Monotonic, took: Duration, is_sync: bool) {
        self.batch_time += took;
        if !is_sync {
            return;
        }
        let took = std::mem::take(&mut self.batch_time);
        let has_paused = now.since(std::mem::replace(&mut self.last_sync, now)) >= PAUSE;
        self.busy_batches = if has_paused { 0 } else { self.busy_batches.saturating_add(1) };
        self.slow_batches = if took <= FAST { 0 } else { self.slow_batches.saturating_add(1) };
        if took >= STALL {
            self.slow_until = now + STALL_MEMORY;
        }
    }

    /// Whether the log is busy, and the disk has just proved to be fast.
    pub(super) fn is_fast(&self, now: Monotonic) -> bool {
        self.busy_batches >= BUSY_BATCHES
            && self.slow_batches < SLOW_BATCHES_MAX
            && now >= self.slow_until
            && now.since(self.last_sync) < PAUSE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs batches whose write and sync each take half of `micros`, and returns whether the disk is fast afterwards.
    fn is_fast_after(pace: &mut SyncPace, batches: u32, micros: u64) -> bool {
        let (half, mut now) = (Duration::from_micros(micros / 2), pace.last_sync);
        for is_sync in (0..batches).flat_map(|_| [false, true]) {
            now = now + half;
            pace.handle_operation(now, half, is_sync);
        }
        pace.is_fast(now)
    }

    #[test]
    fn only_a_busy_log_on_a_fast_disk_is_fast() {
        let mut pace = SyncPace::default();
        assert!(!is_fast_after(&mut pace, 100, 400));
        assert!(is_fast_after(&mut pace, 1, 200));
        assert!(is_fast_after(&mut pace, SLOW_BATCHES_MAX - 1, 400));
        assert!(!is_fast_after(&mut pace, 1, 400));
        assert!(is_fast_after(&mut pace, 1, 200));
        assert!(!pace.is_fast(pace.last_sync + PAUSE), "the proof has to be recent");
        assert!(!is_fast_after(&mut SyncPace::default(), BUSY_BATCHES - 1, 200));
    }

    #[test]
    fn one_stall_counts_for_a_while() {
        let mut pace = SyncPace::default();
        assert!(is_fast_after(&mut pace, 100, 200));
        assert!(!is_fast_after(&mut pace, 1, 20_000));
        assert!(!is_fast_after(&mut pace, 1000, 200));
        assert!(is_fast_after(&mut pace, 300, 200));
    }
}
