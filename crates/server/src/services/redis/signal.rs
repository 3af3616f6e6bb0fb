//! Wakes the task of a connection. That task waits for its signals each time it waits for anything, so a wait takes no lock.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use futures_util::task::AtomicWaker;

/// Any thread may raise a signal, but only one task may wait for it.
#[derive(Default)]
pub(crate) struct Signal {
    is_raised: AtomicBool,
    waker: AtomicWaker,
}

impl Signal {
    /// Ends the current wait, or else the next one.
    pub(crate) fn raise(&self) {
        self.is_raised.store(true, Ordering::Release);
        self.waker.wake();
    }

    /// Nothing is lost if the future is dropped.
    pub(crate) fn wait(&self) -> impl Future<Output = ()> {
        poll_fn(|context| {
            self.waker.register(context.waker());
            let is_raised = self.is_raised.swap(false, Ordering::Acquire);
            if is_raised { Poll::Ready(()) } else { Poll::Pending }
        })
    }
}
