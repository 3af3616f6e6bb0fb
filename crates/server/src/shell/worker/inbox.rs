//! A queue into an asynchronous worker, with one wake-up for all items that arrive together.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::Notify;

/// Both the sending and the receiving side. Its length is bounded by the work in flight: each sender has a bounded number of
/// requests or operations.
#[derive(Debug)]
pub(crate) struct Inbox<T> {
    queue: Arc<Mutex<VecDeque<T>>>,
    wake: Arc<Notify>,
}

impl<T> Clone for Inbox<T> {
    fn clone(&self) -> Self {
        Self { queue: Arc::clone(&self.queue), wake: Arc::clone(&self.wake) }
    }
}

impl<T> Inbox<T> {
    pub(crate) fn new() -> Self {
        Self { queue: Arc::default(), wake: Arc::default() }
    }

    /// Adds an item, and wakes the receiver if the queue was empty.
    pub(crate) fn push(&self, item: T) {
        let was_empty = {
            let mut queue = self.lock();
            queue.push_back(item);
            queue.len() == 1
        };
        if was_empty {
            self.wake.notify_one();
        }
    }

    /// Wakes the receiver.
    pub(crate) fn wake(&self) {
        self.wake.notify_one();
    }

    /// Takes all items.
    pub(crate) fn take(&self) -> VecDeque<T> {
        std::mem::take(&mut *self.lock())
    }

    /// Whether the queue is empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    /// Waits for a wake-up.
    pub(crate) async fn notified(&self) {
        self.wake.notified().await;
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, VecDeque<T>> {
        // Changed by single calls: valid even after a panic.
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
