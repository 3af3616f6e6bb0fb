//! A queue into an asynchronous worker, with one wake-up for all items that arrive together.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, Thread};
use std::time::Duration;

use tokio::sync::Notify;

/// Both the sending and the receiving side. Its length is bounded by the work in flight: each sender has a bounded number of
/// requests or operations.
#[derive(Debug)]
pub(crate) struct Inbox<T> {
    queue: Arc<Mutex<Queue<T>>>,
    wake: Arc<Notify>,
}

#[derive(Debug)]
struct Queue<T> {
    items: VecDeque<T>,
    /// The receiver's thread, while that thread pauses.
    paused: Option<Thread>,
}

impl<T> Clone for Inbox<T> {
    fn clone(&self) -> Self {
        Self { queue: Arc::clone(&self.queue), wake: Arc::clone(&self.wake) }
    }
}

impl<T> Inbox<T> {
    pub(crate) fn new() -> Self {
        let queue = Queue { items: VecDeque::new(), paused: None };
        Self { queue: Arc::new(Mutex::new(queue)), wake: Arc::default() }
    }

    /// Adds an item, and wakes the receiver if the queue was empty.
    pub(crate) fn push(&self, item: T) {
        let (was_empty, paused) = {
            let mut queue = self.lock();
            queue.items.push_back(item);
            (queue.items.len() == 1, queue.paused.take())
        };
        match paused {
            Some(receiver) => receiver.unpark(),
            None if was_empty => self.wake.notify_one(),
            None => {}
        }
    }

    /// Blocks the receiver's thread until the queue has an item, but at most for `limit`. The receiver has to take the items afterwards,
    /// because the item that ends a pause causes no wake-up.
    pub(crate) fn pause(&self, limit: Duration) {
        let mut queue = self.lock();
        if queue.items.is_empty() {
            queue.paused = Some(thread::current());
            drop(queue);
            thread::park_timeout(limit);
            self.lock().paused = None;
        }
    }

    /// Wakes the receiver.
    pub(crate) fn wake(&self) {
        self.wake.notify_one();
    }

    /// Takes all items.
    pub(crate) fn take(&self) -> VecDeque<T> {
        std::mem::take(&mut self.lock().items)
    }

    /// Whether the queue is empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.lock().items.is_empty()
    }

    /// Waits for a wake-up.
    pub(crate) async fn notified(&self) {
        self.wake.notified().await;
    }

    fn lock(&self) -> MutexGuard<'_, Queue<T>> {
        // Changed by single calls: valid even after a panic.
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn a_pause_ends_with_an_item_or_at_its_limit() {
        let (inbox, began, long) = (Inbox::new(), Instant::now(), Duration::from_secs(60));
        thread::scope(|scope| {
            scope.spawn(|| {
                while inbox.lock().paused.is_none() {
                    thread::yield_now();
                }
                inbox.push(1);
            });
            while inbox.is_empty() {
                inbox.pause(long);
            }
        });
        inbox.pause(long);
        assert_eq!(inbox.take(), [1]);
        inbox.pause(Duration::from_millis(1));
        assert!(began.elapsed() < long);
        assert!(inbox.lock().paused.is_none(), "a later item has to wake the receiver's task");
    }
}
