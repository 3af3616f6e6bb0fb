//! Counts the watches and the waiting reads of one worker, which have a limit of their own.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use ringfort_request::{Code, Refusal};

/// Clones share the number.
#[derive(Clone, Debug)]
pub struct Watchers {
    open: Arc<AtomicUsize>,
    limit: usize,
}

/// Counts one for as long as it lives.
pub(crate) struct Place(Arc<AtomicUsize>);

impl Default for Watchers {
    fn default() -> Self {
        Self { open: Arc::default(), limit: usize::MAX }
    }
}

impl Watchers {
    /// The same number with this limit.
    #[must_use]
    pub fn with_limit(&self, limit: usize) -> Self {
        Self { open: Arc::clone(&self.open), limit }
    }

    /// The present number.
    #[must_use]
    pub fn get(&self) -> usize {
        self.open.load(Relaxed)
    }

    pub(crate) fn enter(&self) -> Result<Place, Refusal> {
        let (before, place) = (self.open.fetch_add(1, Relaxed), Place(Arc::clone(&self.open)));
        (before < self.limit).then_some(place).ok_or_else(|| {
            let detail = format!("{} watches and waiting reads are open, as many as limits.watchers allows: use another node", self.limit);
            Refusal::new(Code::Overloaded, detail)
        })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}
