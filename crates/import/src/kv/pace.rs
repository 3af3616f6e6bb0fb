//! How many rows an import sends in one request.
//!
//! Each row counts towards `limits.inflight_requests`, which all clients of a worker share. So the default stays far below that limit,
//! and any import shrinks its requests after a 429. The requests grow back slowly, because each new 429 also hits other clients.

use std::cell::Cell;
use std::time::{Duration, Instant};

use ringfort_types::limits::BATCH_OPERATIONS_MAX;

/// Together, a quarter of the 4,096 requests that a worker takes by default.
const REQUESTS_DEFAULT: usize = 2;
const ROWS_DEFAULT: usize = 500;
const ROWS_MIN: usize = 8;
/// The size doubles after this long without a 429.
const RECOVERY: Duration = Duration::from_secs(30);

pub(super) struct Pace {
    /// The most requests under way.
    pub(super) requests: usize,
    rows_max: usize,
    rows: Cell<usize>,
    changed: Cell<Instant>,
}

impl Pace {
    /// `parallel` is the number of full batches that the user has asked for.
    pub(super) fn new(parallel: Option<u8>, now: Instant) -> Self {
        let (requests, rows_max) = parallel.map_or((REQUESTS_DEFAULT, ROWS_DEFAULT), |parallel| {
            (parallel.into(), BATCH_OPERATIONS_MAX)
        });
        Self { requests, rows_max, rows: Cell::new(rows_max), changed: Cell::new(now) }
    }

    /// The most rows of the next request.
    pub(super) fn rows(&self, now: Instant) -> usize {
        if now.duration_since(self.changed.get()) >= RECOVERY {
            self.rows.update(|rows| self.rows_max.min(2 * rows));
            self.changed.set(now);
        }
        self.rows.get()
    }

    /// Handles a 429 for a request that was sent with this result of [`Pace::rows`]. Concurrent requests halve the size only once.
    pub(super) fn handle_overload(&self, sent_with: usize, now: Instant) {
        self.rows.update(|rows| rows.min(sent_with / 2).max(ROWS_MIN));
        self.changed.set(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_shrink_at_once_and_grow_back_slowly() {
        let start = Instant::now();
        let pace = Pace::new(None, start);
        for sent_with in [500, 500, 250] {
            pace.handle_overload(sent_with, start);
        }
        let sizes =
            [0, 29, 30, 31, 60, 90].map(|seconds| pace.rows(start + Duration::from_secs(seconds)));
        assert_eq!(sizes, [125, 125, 250, 250, 500, 500]);
        pace.handle_overload(1, start);
        assert_eq!(pace.rows(start), ROWS_MIN);
    }
}
