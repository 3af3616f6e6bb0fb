//! Delivers published messages to the subscribers of this node, and counts the subscribers of all nodes.
//!
//! ```text
//!   leaders ── one watch ─▶ relay ─▶ Subscribers: a Mailbox for each ─▶ connections, on every worker
//!                                         │ counts
//!                                       notes ◀─▶ the other nodes
//! ```
//!
//! `PUBLISH news` in database 3 logs a message of the Ringfort channel `{redis3}/news`. Channels are global in Redis, so the first worker
//! watches the channels of all databases, and matches their names here. A subscription therefore costs no entry in a log.
//!
//! # Invariants
//!
//! - There are subscribers only while the watch is open, so a subscriber gets every message that is published after its confirmation.
//! - There are subscribers only while the node has the lease of [`ringfort_redis::pubsub`].
//! - A subscriber never skips a message that it may read. Its connection is closed instead.
//! - The replies to `UNSUBSCRIBE`, `PING`, `RESET` and `QUIT` follow every message that was committed before the command, unless its
//!   shard is late.

mod barrier;
mod held;
mod mailbox;
pub(crate) mod notes;
pub(super) mod relay;
mod subscribers;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringfort_cluster::control::ClusterMap;
use ringfort_listener::clock;
use ringfort_redis::connection::PATIENCE;
use ringfort_redis::pubsub::Peers;
use ringfort_request::{Code, Refusal};
use ringfort_types::{NodeId, join_names};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout_at};

pub(super) use ringfort_redis::pubsub::Kind;
pub(super) use subscribers::{Signals, Subscribers};

/// What the workers of a node share for pub/sub.
pub(crate) struct Broker {
    subscribers: Mutex<Subscribers>,
    /// Asks the relay to open the watch, or to update `relayed`.
    wanted: Notify,
    /// For each shard, the position up to which all messages are in the mailboxes. Empty while the watch is not open. Also changes when
    /// barriers are removed.
    relayed: watch::Sender<Vec<u64>>,
    /// Changes when the watch has opened or failed. The receivers are the connections that wait for the watch.
    failure: watch::Sender<Option<Refusal>>,
    /// Wakes the task that sends notes.
    has_news: Arc<Notify>,
    /// Changes after each turn of that task. The receivers are the connections that wait for the lease, or for the counts of other nodes.
    progress: watch::Sender<()>,
}

impl Broker {
    pub(super) fn new(peers: Peers) -> Self {
        let has_news = Arc::new(Notify::new());
        Self {
            subscribers: Mutex::new(Subscribers::new(peers, Arc::clone(&has_news))),
            wanted: Notify::new(),
            relayed: watch::Sender::default(),
            failure: watch::Sender::default(),
            has_news,
            progress: watch::Sender::default(),
        }
    }

    pub(crate) fn subscribers(&self) -> MutexGuard<'_, Subscribers> {
        // After a panic, at most the subscriptions of the connection that has panicked are incomplete.
        self.subscribers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the watch is open and the node has its lease. The watch stays open while the result is held.
    pub(super) async fn open(&self) -> Result<MutexGuard<'_, Subscribers>, Refusal> {
        let (mut failure, mut progress) = (self.failure.subscribe(), self.progress.subscribe());
        let (deadline, mut has_asked) = (Instant::now() + PATIENCE, false);
        loop {
            let is_open = {
                let mut all = self.subscribers();
                if all.peers.request_lease(clock::now()) && all.is_open {
                    return Ok(all);
                }
                all.is_open
            };
            if !std::mem::replace(&mut has_asked, true) {
                self.has_news.notify_one();
            }
            // The senders are parts of this broker, so the waits cannot fail.
            if is_open {
                let detail = "pub/sub needs contact with a majority of the catalog's voters";
                let late = |_| Refusal::new(Code::Unavailable, detail);
                drop(timeout_at(deadline, progress.changed()).await.map_err(late)?);
            } else {
                self.wanted.notify_one();
                let late = |_| no_leader();
                drop(timeout_at(deadline, failure.changed()).await.map_err(late)?);
                // The relay's attempt may have begun long before this wait, and the relay tries again.
                failure
                    .borrow()
                    .clone()
                    .filter(|it| !it.code.is_transient())
                    .map_or(Ok(()), Err)?;
                has_asked = false;
            }
        }
    }

    /// Waits until a subscriber has no barrier. Each round of barriers ends within a few seconds.
    pub(super) async fn until_released(&self, id: u64) {
        let mut relayed = self.relayed.subscribe();
        while self.subscribers().is_held(id) {
            // The sender is a part of this broker, so the wait cannot fail.
            drop(relayed.changed().await);
        }
    }

    /// Waits until the counts include every subscription that any node has confirmed before this call, and then reads them.
    pub(super) async fn count<T>(
        &self,
        map: &ClusterMap,
        read: impl FnOnce(&Peers) -> T,
    ) -> Result<T, Refusal> {
        let (mut progress, deadline) = (self.progress.subscribe(), Instant::now() + PATIENCE);
        // Only the task's next turn is sure to know the present members.
        let (question, turn) = {
            let mut all = self.subscribers();
            (all.peers.ask(clock::now()), all.turns)
        };
        self.has_news.notify_one();
        loop {
            let is_late = timeout_at(deadline, progress.changed()).await.is_err();
            let all = self.subscribers();
            let silent = Vec::from_iter(all.peers.unsettled(question));
            if silent.is_empty() && all.turns > turn {
                return Ok(read(&all.peers));
            } else if is_late {
                let names = Vec::from_iter(silent.iter().filter_map(|node| map.name_of(*node)));
                let detail = format!(
                    "the subscribers cannot be counted, because this node cannot reach {}",
                    join_names(&Vec::from_iter(names.iter().map(NodeId::as_str)), "and")
                );
                return Err(Refusal::new(Code::Unavailable, detail));
            }
        }
    }
}

/// Why the watch could not be opened in time.
fn no_leader() -> Refusal {
    Refusal::new(Code::Unavailable, "pub/sub needs a leader of every shard")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ringfort_types::{Monotonic, NodeNumber};

    use super::*;

    /// How long a subscription waits if the relay fails at once, and the code that the subscription then gets.
    async fn wait_after(failure: Refusal) -> (Duration, Option<Code>) {
        let broker = Broker::new(Peers::new(NodeNumber(1), 1, Monotonic(0)));
        let began = Instant::now();
        let fail = async {
            broker.wanted.notified().await;
            broker.failure.send_replace(Some(failure));
        };
        let (code, ()) = tokio::join!(async { broker.open().await.err().map(|it| it.code) }, fail);
        (began.elapsed(), code)
    }

    #[tokio::test(start_paused = true)]
    async fn a_subscription_has_its_own_time_to_wait_for_leaders() {
        assert_eq!(wait_after(no_leader()).await, (PATIENCE, Some(Code::Unavailable)));
        let lasting = Refusal::new(Code::NotPrimary, "this cluster is a mirror");
        assert_eq!(wait_after(lasting).await, (Duration::ZERO, Some(Code::NotPrimary)));
    }
}
