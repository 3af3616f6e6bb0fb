//! Decides whether a worker pauses while the log thread syncs the worker's submission.
//!
//! With a fast disk and few cores, the log thread waits longer for a core than for the disk. A worker that pauses gives its core to the
//! log thread, and more requests gather for the next sync. A pause is short, so a disk that hangs cannot stop the worker
//! (`docs/rfd/0058-the-path-of-a-redis-command.md`).

use std::time::Duration;

/// A pause ends after this time, even if the sync has not ended.
pub(super) const PAUSE_MAX: Duration = Duration::from_millis(1);
/// A submission that is durable within this time proves that the disk is fast.
const FAST: Duration = Duration::from_micros(500);
/// A fast disk also has slow syncs. The pauses end after this many pauses in a row without that proof.
const SLOW_PAUSES_MAX: u64 = 8;
/// While the disk is slow, only one of this many submissions has a pause, which tries the disk again.
const PROBE_INTERVAL: u64 = 128;

/// The recent pauses of a worker.
#[derive(Debug, Default)]
pub(super) struct SyncPauses {
    /// The number of submissions since the last fast pause.
    since_fast: u64,
}

impl SyncPauses {
    /// Whether the worker pauses for the submission that it has just made.
    pub(super) fn handle_submission(&mut self) -> bool {
        self.since_fast += 1;
        self.since_fast <= SLOW_PAUSES_MAX || self.since_fast.is_multiple_of(PROBE_INTERVAL)
    }

    /// A pause has ended because its submission is durable.
    pub(super) fn handle_synced(&mut self, took: Duration) {
        if took <= FAST {
            self.since_fast = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts the pauses for submissions whose syncs each take the same time.
    fn count(pauses: &mut SyncPauses, submissions: u64, took: Duration) -> u64 {
        let pause = |_| pauses.handle_submission().then(|| pauses.handle_synced(took));
        (0..submissions).filter_map(pause).map(|()| 1).sum()
    }

    #[test]
    fn a_slow_disk_ends_the_pauses_until_a_probe_is_fast() {
        let mut pauses = SyncPauses::default();
        assert_eq!(count(&mut pauses, 1000, FAST), 1000);
        assert_eq!(count(&mut pauses, 10 * PROBE_INTERVAL, PAUSE_MAX), SLOW_PAUSES_MAX + 10);
        assert_eq!(count(&mut pauses, PROBE_INTERVAL + 50, FAST), 1 + 50);
    }
}
