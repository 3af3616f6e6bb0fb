//! The space that the streams of all workers take.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ringfort_node::StreamSpace;

/// The space that streams take, by the number of the worker.
#[derive(Debug, Default)]
pub(crate) struct StreamSpaces(Mutex<BTreeMap<usize, StreamSpace>>);

impl StreamSpaces {
    pub(super) fn total(&self) -> StreamSpace {
        self.lock().values().copied().sum()
    }

    /// Takes the space of one worker, and returns that of the others.
    pub(super) fn exchange(&self, worker: usize, space: StreamSpace) -> StreamSpace {
        let mut all = self.lock();
        all.insert(worker, space);
        all.iter().filter(|(number, _)| **number != worker).map(|(_, space)| *space).sum()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<usize, StreamSpace>> {
        // Changed by single calls: valid even after a panic.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
