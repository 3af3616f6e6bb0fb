//! Delivers published messages to the subscribers of this node.
//!
//! ```text
//!   leaders ── one watch ─▶ relay ─▶ Subscribers: a Mailbox for each ─▶ connections, on every worker
//! ```
//!
//! `PUBLISH news` in database 3 logs a message of the Ringfort channel `{redis3}/news`. Channels are global in Redis, so the first worker
//! watches the channels of all databases, and matches their names here. A subscription therefore costs no entry in a log.
//!
//! # Invariants
//!
//! - There are subscribers only while the watch is open, so a subscriber gets every message that is published after its confirmation.
//! - A subscriber never skips a message that it may read. Its connection is closed instead.

mod mailbox;
pub(super) mod relay;
mod subscribers;

use std::sync::{Mutex, MutexGuard, PoisonError};

use ringfort_request::Refusal;
use tokio::sync::{Notify, watch};

pub(super) use subscribers::{Kind, Signals, Subscribers};

/// What the workers of a node share for pub/sub.
#[derive(Default)]
pub(crate) struct Broker {
    subscribers: Mutex<Subscribers>,
    /// Asks the relay to open the watch.
    wanted: Notify,
    /// Changes when the watch has opened or failed. The receivers are the connections that wait for the watch.
    failure: watch::Sender<Option<Refusal>>,
}

impl Broker {
    pub(crate) fn subscribers(&self) -> MutexGuard<'_, Subscribers> {
        // After a panic, at most the subscriptions of the connection that has panicked are incomplete.
        self.subscribers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the watch is open. The watch stays open while the result is held.
    pub(super) async fn open(&self) -> Result<MutexGuard<'_, Subscribers>, Refusal> {
        let mut failure = self.failure.subscribe();
        loop {
            if let Some(open) = Some(self.subscribers()).filter(|all| all.is_open) {
                return Ok(open);
            }
            self.wanted.notify_one();
            // The sender is a part of this broker, so the wait cannot fail.
            drop(failure.changed().await);
            failure.borrow().clone().map_or(Ok(()), Err)?;
        }
    }
}
