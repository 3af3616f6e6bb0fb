//! Whether a node's disk is full: one state for all of its workers and its log, as operators see it. The same for its memory.
//!
//! ```text
//!              at once                     at once
//!   HasSpace ───────────▶ NoPuts ─────────────────▶ Nothing
//!     ▲                    │   ▲                      │
//!     └── after CALM ──────┘   └───── after CALM ─────┘
//! ```
//!
//! Workers refuse requests by their own current knowledge, which flushes change several times a second. The reported state changes at once
//! when it gets worse, and only after a calm period when it gets better, so that one full disk is reported once.

use std::time::Duration;

use ringfort_log::Headroom;
use ringfort_types::Monotonic;

/// A disk counts as better again once it has been better for this long.
const CALM: Duration = Duration::from_secs(5);

/// Which requests a node's disk has space for, from the best state to the worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fullness {
    /// The disk has space for all requests.
    #[default]
    HasSpace,
    /// Reads and deletes. Puts are refused.
    NoPuts,
    /// Reads only. Deletes are refused too, until the log gets another segment.
    Nothing,
}

/// Combines what the workers and the log report about a disk.
#[derive(Debug)]
pub struct FullnessMonitor {
    /// Whether each worker refuses puts.
    full: Vec<bool>,
    headroom: Headroom,
    reported: Fullness,
    /// When the state was last as bad as reported.
    seen: Monotonic,
}

impl FullnessMonitor {
    /// The state of a node with this many workers.
    #[must_use]
    pub fn new(workers: usize) -> Self {
        let (headroom, reported) = (Headroom::default(), Fullness::default());
        Self { full: vec![false; workers], headroom, reported, seen: Monotonic::default() }
    }

    /// The last reported state.
    #[must_use]
    pub fn reported(&self) -> Fullness {
        self.reported
    }

    /// Sets whether a worker's disk is full. The host calls it regularly. Returns the state to report if it has changed.
    ///
    /// # Panics
    /// If the worker does not exist, which is a bug.
    pub fn handle_worker(
        &mut self,
        now: Monotonic,
        worker: usize,
        is_full: bool,
    ) -> Option<Fullness> {
        self.full[worker] = is_full;
        self.update(now)
    }

    /// Sets how much more the log can be written. Returns the state to report if it has changed.
    pub fn handle_headroom(&mut self, now: Monotonic, headroom: Headroom) -> Option<Fullness> {
        self.headroom = headroom;
        self.update(now)
    }

    fn update(&mut self, now: Monotonic) -> Option<Fullness> {
        let is = match self.headroom {
            Headroom::Exhausted => Fullness::Nothing,
            Headroom::Short => Fullness::NoPuts,
            Headroom::Ample | Headroom::Pending if self.full.contains(&true) => Fullness::NoPuts,
            Headroom::Ample | Headroom::Pending => Fullness::HasSpace,
        };
        if is >= self.reported {
            self.seen = now;
        }
        let is_reported =
            is == self.reported || (is < self.reported && now.since(self.seen) < CALM);
        if is_reported {
            return None;
        }
        (self.reported, self.seen) = (is, now);
        Some(is)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Monotonic = Monotonic(1_000_000_000);

    fn after(seconds: u64) -> Monotonic {
        START + Duration::from_secs(seconds)
    }

    #[test]
    fn a_full_disk_is_reported_once_and_so_is_its_end() {
        let mut monitor = FullnessMonitor::new(2);
        assert_eq!(monitor.handle_worker(START, 0, false), None);
        assert_eq!(monitor.handle_worker(START, 1, true), Some(Fullness::NoPuts));
        // A flush frees a little space, which is soon used up.
        for second in 1..20 {
            assert_eq!(monitor.handle_worker(after(second), 1, second % 4 == 0), None, "{second}");
        }
        assert_eq!(monitor.handle_worker(after(20), 1, false), None);
        assert_eq!(monitor.handle_worker(after(21), 0, false), Some(Fullness::HasSpace));
        assert_eq!(monitor.reported(), Fullness::HasSpace);
        assert_eq!(monitor.handle_worker(after(60), 0, false), None);
    }

    #[test]
    fn a_log_without_new_segments_counts_as_a_full_disk() {
        let mut monitor = FullnessMonitor::new(1);
        assert_eq!(monitor.handle_headroom(START, Headroom::Short), Some(Fullness::NoPuts));
        assert_eq!(monitor.handle_worker(START, 0, true), None);
        assert_eq!(monitor.handle_headroom(after(1), Headroom::Exhausted), Some(Fullness::Nothing));
        assert_eq!(monitor.handle_headroom(after(2), Headroom::Ample), None);
        assert_eq!(monitor.handle_worker(after(6), 0, true), Some(Fullness::NoPuts));
        assert_eq!(monitor.handle_worker(after(7), 0, false), None);
        assert_eq!(monitor.handle_worker(after(11), 0, false), Some(Fullness::HasSpace));
    }
}
