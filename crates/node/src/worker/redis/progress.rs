//! Decides when the reads of a request may wait for the disk.
//!
//! A run that misses the engine's cache is undone, and repeated after the fetch. That takes too many runs if each read depends on the
//! previous one, and never ends if the cache is too small for what the request reads.

use std::time::Duration;

use ringfort_replica::BlockingReads;
use ringfort_request::redis::Obstacle;

/// The number of runs, or of runs without progress, after which reads wait.
pub(super) const FETCHES_MAX: u32 = 8;

/// What the runs of a request that met the disk have achieved.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    runs: u32,
    /// The work of all these runs.
    work: Duration,
    /// The most reads that a run has done before its first miss, and the number of runs since then that did not get further.
    hits: u64,
    fruitless_runs: u32,
}

impl Progress {
    pub(super) fn handle_miss(&mut self, hits: u64, work: Duration) {
        self.work += work;
        self.fruitless_runs = if hits > self.hits { 0 } else { self.fruitless_runs + 1 };
        (self.runs, self.hits) = (self.runs + 1, self.hits.max(hits));
    }

    /// Whether a long program, which is never undone for the disk, would be quicker than further runs. A costly run that got no
    /// further shows that the cache is too small, and the request may not get many more runs before its time has passed.
    pub(super) fn is_slow(self, first_attempt: Duration) -> bool {
        let work_max = if self.fruitless_runs > 0 && self.runs > 1 {
            first_attempt / 8
        } else {
            2 * first_attempt
        };
        self.runs >= 3 * FETCHES_MAX || self.work > work_max
    }

    /// The reads of the next run that may wait. The host's clock ends them early on a slow disk.
    pub(super) fn blocking_reads(self, clock: Option<fn() -> Duration>) -> Option<BlockingReads> {
        let (count, ms, then) = match self {
            Self { fruitless_runs: FETCHES_MAX.., .. } => {
                (clock.map_or(1000, |_| 20_000), 120, Obstacle::Disk)
            }
            Self { runs: FETCHES_MAX.., .. } => (256, 10, Obstacle::Fetch),
            _ => return None,
        };
        Some(BlockingReads { count, time: clock.zip(Some(Duration::from_millis(ms))), then })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_costly_request_that_gets_no_further_becomes_long_after_two_runs() {
        let is_slow = |hits: [u64; 2], micros| {
            let mut progress = Progress::default();
            for hits in hits {
                progress.handle_miss(hits, Duration::from_micros(micros));
            }
            progress.is_slow(Duration::from_millis(20))
        };
        assert_eq!(
            [is_slow([5, 5], 3000), is_slow([5, 9], 3000), is_slow([5, 5], 10)],
            [true, false, false]
        );
    }
}
