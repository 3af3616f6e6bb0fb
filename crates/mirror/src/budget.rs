//! Limits the bytes of the pages that are under way.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::{Poll, Waker};

pub(crate) const BYTES_MAX: u64 = 40 << 20;

#[derive(Default)]
pub(crate) struct Budget {
    used: Cell<u64>,
    /// One waker for each shard that waits for a reservation.
    waiting: RefCell<Vec<Waker>>,
}

/// Bytes reserved from a [`Budget`]. Dropping the reservation returns the bytes.
pub(crate) struct Reservation<'a>(&'a Budget, u64);

impl Budget {
    /// Waits until `bytes` are free, and reserves them. A request for more than the whole budget reserves the whole budget.
    pub(crate) async fn reserve(&self, bytes: u64) -> Reservation<'_> {
        let bytes = bytes.min(BYTES_MAX);
        poll_fn(|context| {
            if self.used.get() + bytes <= BYTES_MAX {
                self.used.update(|used| used + bytes);
                return Poll::Ready(Reservation(self, bytes));
            }
            self.waiting.borrow_mut().push(context.waker().clone());
            Poll::Pending
        })
        .await
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.0.used.update(|used| used - self.1);
        self.0.waiting.take().into_iter().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn five_of_the_largest_values_are_under_way_and_a_larger_page_goes_alone() {
        let budget = Budget::default();
        let taken = Vec::from_iter((0..64).filter_map(|_| budget.reserve(8 << 20).now_or_never()));
        assert_eq!(taken.len(), 5);
        drop(taken);
        let alone = budget.reserve(u64::MAX).now_or_never();
        assert!(alone.is_some() && budget.reserve(1).now_or_never().is_none());
    }
}
