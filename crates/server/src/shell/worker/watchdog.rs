//! Bounds the wait for another worker's thread, which may hang for ever in a call to its disk.
//!
//! Each worker counts its ticks, and watches the counts of the other workers. It measures their silence by its own ticks, so a pause of
//! the whole process makes no worker look hung. A hung worker gets no further calls, so they do not pile up in its inbox.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ringfort_listener::clock;
use ringfort_request::{Code, Refusal};
use ringfort_types::{Monotonic, format_duration};
use tokio::sync::Notify;

/// This is longer than a turn under overload, and shorter than the default timeout of clients.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// What one worker knows about the threads of all workers. In its methods, the worker `None` stands for any worker.
#[derive(Debug)]
pub(crate) struct Watchdog {
    /// For each worker: its count of ticks, and for how long that count has not changed.
    seen: Vec<Cell<(u64, Duration)>>,
    found_hung: Notify,
}

impl Watchdog {
    pub(crate) fn new(workers: usize) -> Self {
        Self { seen: vec![Cell::default(); workers], found_hung: Notify::new() }
    }

    /// Counts a tick of the worker `own`, and compares the counts of all workers with those of one `interval` ago.
    pub(crate) fn handle_tick(&self, own: usize, counts: &[AtomicU64], interval: Duration) {
        counts[own].fetch_add(1, Ordering::Relaxed);
        for (seen, count) in self.seen.iter().zip(counts) {
            let ((before, silence), count) = (seen.get(), count.load(Ordering::Relaxed));
            seen.set((count, if count == before { silence + interval } else { Duration::ZERO }));
        }
        if self.check(None).is_err() {
            self.found_hung.notify_waiters();
        }
    }

    /// # Errors
    /// The worker hangs.
    pub(crate) fn check(&self, worker: Option<usize>) -> Result<(), Refusal> {
        let mut workers = worker.map_or(0..self.seen.len(), |only| only..only + 1);
        let Some(hung) = workers.find(|at| self.seen[*at].get().1 >= SILENCE_MAX) else {
            return Ok(());
        };
        let time = format_duration(SILENCE_MAX);
        let detail = format!(
            "worker {hung} of this node has not answered for over {time}, perhaps because its disk hangs: use another node"
        );
        Err(Refusal::new(Code::Unavailable, detail))
    }

    /// Waits for work that needs a worker. Workers that run keep deadlines by themselves, so this needs no timer.
    ///
    /// # Errors
    /// The worker hangs, and the deadline has passed. The worker may still do its part later.
    pub(crate) async fn guard<T>(
        &self,
        worker: Option<usize>,
        deadline: Monotonic,
        work: impl Future<Output = T>,
    ) -> Result<T, Refusal> {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                biased;
                done = &mut work => return Ok(done),
                () = self.found_hung.notified() => {}
            }
            if clock::now() >= deadline {
                self.check(worker)?;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_wait_ends_only_if_its_worker_hangs_and_its_deadline_has_passed() {
        let (watchdog, counts) = (Watchdog::new(2), [0, 0].map(AtomicU64::new));
        let (now, later) = (clock::now(), clock::now() + Duration::from_secs(600));
        let wait = |(worker, deadline)| {
            Box::pin(watchdog.guard(worker, deadline, std::future::pending::<()>()))
        };
        let mut waits = [(Some(1), now), (None, now), (Some(0), now), (Some(1), later)].map(wait);
        for ended in [[false; 4], [true, true, false, false]] {
            watchdog.handle_tick(0, &counts, SILENCE_MAX / 2);
            assert_eq!(waits.each_mut().map(|wait| wait.now_or_never().is_some()), ended);
        }
        assert!(watchdog.check(None).is_err());
        counts[1].store(1, Ordering::Relaxed);
        watchdog.handle_tick(0, &counts, SILENCE_MAX);
        assert_eq!(watchdog.check(None), Ok(()));
    }
}
