//! Shows since when the threads that use the disk have been busy with their present operations.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use ringfort_listener::clock;
use ringfort_types::Monotonic;

/// The value of a stopwatch whose thread is idle.
const IDLE: u64 = u64::MAX;

/// The stopwatches of all threads that do one kind of work.
#[derive(Debug, Default)]
pub(crate) struct Stopwatches(Mutex<Vec<Stopwatch>>);

/// When the present operation of one thread began.
#[derive(Clone, Debug)]
pub(crate) struct Stopwatch(Arc<AtomicU64>);

impl Stopwatches {
    /// Adds the stopwatch for another thread.
    pub(crate) fn add(&self) -> Stopwatch {
        let stopwatch = Stopwatch(Arc::new(AtomicU64::new(IDLE)));
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(stopwatch.clone());
        stopwatch
    }

    /// When the oldest unfinished operation began.
    pub(crate) fn oldest(&self) -> Option<Monotonic> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.iter()
            .map(|one| one.0.load(Ordering::Relaxed))
            .min()
            .filter(|began| *began != IDLE)
            .map(Monotonic)
    }
}

impl Stopwatch {
    pub(crate) fn time<T>(&self, operation: impl FnOnce() -> T) -> T {
        self.0.store(clock::now().0, Ordering::Relaxed);
        let result = operation();
        self.0.store(IDLE, Ordering::Relaxed);
        result
    }
}

/// The stopwatches of a node. [`ringfort_cluster::DiskWork`] describes the two kinds.
#[derive(Debug, Default)]
pub(crate) struct DiskThreads {
    pub(crate) reads: Stopwatches,
    pub(crate) flushes: Stopwatches,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_unfinished_operation_is_shown() {
        let all = Stopwatches::default();
        let (first, second) = (all.add(), all.add());
        second.time(|| {
            let began = all.oldest().unwrap();
            assert_eq!(first.time(|| all.oldest()), Some(began));
        });
        assert_eq!(all.oldest(), None);
    }
}
