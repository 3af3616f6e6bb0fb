//! A bounded number of places for work on one thread. When all are taken, the oldest work is ended.
//!
//! Waiting for a place would let stalled clients block all others. Work that makes progress is done before it is the oldest.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use tokio::sync::oneshot;

#[derive(Debug)]
pub(crate) struct Places {
    count: usize,
    next: Cell<u64>,
    /// By age. Dropping a sender ends its work.
    taken: RefCell<BTreeMap<u64, oneshot::Sender<()>>>,
}

impl Places {
    pub(crate) fn new(count: usize) -> Self {
        Self { count, next: Cell::new(0), taken: RefCell::default() }
    }

    /// Runs the work. Returns `None` if it lost its place.
    pub(crate) async fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let (held, lost) = oneshot::channel();
        let _place = self.take(held);
        tokio::select! {
            biased;
            result = work => Some(result),
            _ = lost => None,
        }
    }

    fn take(&self, held: oneshot::Sender<()>) -> Place<'_> {
        let mut taken = self.taken.borrow_mut();
        if taken.len() >= self.count {
            taken.pop_first();
        }
        let number = self.next.replace(self.next.get() + 1);
        taken.insert(number, held);
        Place { places: self, number }
    }
}

struct Place<'a> {
    places: &'a Places,
    number: u64,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.places.taken.borrow_mut().remove(&self.number);
    }
}
