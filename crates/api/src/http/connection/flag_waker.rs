//! Something that is waited for beside the work, and rarely happens: polled only when it asked for it.
//!
//! A connection's task wakes for every request. To poll its alarm and its shutdown signal each time costs locks and
//! clock reads; a waker of their own says when there is a reason to.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

/// A waker for a future beside the work: records whether it was woken, and wakes the task.
pub(crate) struct FlagWaker {
    flag: Arc<WakeFlag>,
    /// The flag as a waker, which the polled future receives.
    waker: Waker,
    /// A copy of the flag's task, so that a change is noticed without the lock.
    task: Waker,
}

struct WakeFlag {
    is_woken: AtomicBool,
    task: Mutex<Waker>,
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        // A waker is replaced whole: a panic elsewhere leaves none that is half one.
        self.task.lock().unwrap_or_else(PoisonError::into_inner).wake_by_ref();
    }
}

impl FlagWaker {
    /// Creates a waker for the task that polls. The flag is set, so that the future is polled a first time.
    pub(crate) fn new(task: &Waker) -> Self {
        let flag =
            Arc::new(WakeFlag { is_woken: AtomicBool::new(true), task: Mutex::new(task.clone()) });
        Self { waker: flag.clone().into(), flag, task: task.clone() }
    }

    /// Sets the flag and wakes the task, so that the future is polled again soon.
    pub(crate) fn wake(&self) {
        self.flag.wake_by_ref();
    }

    /// Polls, but only if the flag was set since the last poll.
    pub(crate) fn poll<T>(
        &mut self,
        cx: &Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        if !self.task.will_wake(cx.waker()) {
            self.task.clone_from(cx.waker());
            let mut task = self.flag.task.lock().unwrap_or_else(PoisonError::into_inner);
            task.clone_from(cx.waker());
        }
        if self.flag.is_woken.swap(false, Ordering::AcqRel) {
            poll(&mut Context::from_waker(&self.waker))
        } else {
            Poll::Pending
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::{Future, poll_fn};
    use std::pin::pin;
    use std::time::Duration;

    use super::*;

    #[test]
    fn what_waits_is_polled_first_and_when_it_is_woken() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        runtime.block_on(async {
            let polled = Cell::new(0);
            let (mut work, mut rest) = (0, pin!(tokio::time::sleep(Duration::from_secs(1))));
            let mut waker: Option<FlagWaker> = None;
            poll_fn(|cx| {
                let waker = waker.get_or_insert_with(|| FlagWaker::new(cx.waker()));
                let woken = waker.poll(cx, |cx| {
                    polled.set(polled.get() + 1);
                    rest.as_mut().poll(cx)
                });
                if woken.is_ready() {
                    return Poll::Ready(());
                }
                work += 1;
                if work < 100 {
                    cx.waker().wake_by_ref();
                }
                Poll::Pending
            })
            .await;
            assert_eq!((work, polled.get()), (100, 2));
        });
    }
}
