//! The tracker that the workers of a node share.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringfort_listener::clock;
use ringfort_redis::connection;
use ringfort_redis::tracking::{Barrier, Tracker};
use ringfort_request::redis::{RedisRequest, keys};
use tokio::sync::Notify;

use crate::services::redis::clients::Client;
use crate::services::redis::pubsub::Signals;

/// The limit of the tracked keys until the memory has been measured.
const FIRST_BYTES_MAX: usize = 1 << 20;

pub(crate) struct Tracking {
    /// The tracker, and the signals of its connections.
    state: Mutex<(Tracker, BTreeMap<u64, Arc<Signals>>)>,
    /// Is true for each database whose feed has sent a read. The writes of other databases need no lock.
    is_fed: [AtomicBool; keys::DATABASES as usize],
    /// Whether any database has a feed.
    ///
    /// Both kinds of flags are set before a feed's first read, and are loaded after a write's answer. The messages to and from the leader
    /// order those two accesses, so the accesses can be relaxed.
    has_feeds: AtomicBool,
    /// Wakes the task of the feeds.
    pub(super) has_work: Notify,
    /// Wakes the connections that wait for a feed or a barrier.
    pub(super) progress: Notify,
}

impl Default for Tracking {
    fn default() -> Self {
        let mut tracker = Tracker::default();
        tracker.set_limit(FIRST_BYTES_MAX);
        Self {
            state: Mutex::new((tracker, BTreeMap::new())),
            is_fed: std::array::from_fn(|_| AtomicBool::new(false)),
            has_feeds: AtomicBool::new(false),
            has_work: Notify::new(),
            progress: Notify::new(),
        }
    }
}

impl Tracking {
    /// Uses the tracker, and then wakes the tasks that have got something to do.
    pub(crate) fn with<T>(&self, work: impl FnOnce(&mut Tracker) -> T) -> T {
        let (tracker, signals) = &mut *self.lock();
        let result = work(tracker);
        self.has_feeds.store(tracker.has_feeds(), Relaxed);
        for woken in tracker.take_woken().iter().filter_map(|id| signals.get(id)) {
            woken.invalidated.raise();
        }
        if tracker.take_has_work() {
            self.has_work.notify_one();
        }
        result
    }

    fn lock(&self) -> MutexGuard<'_, (Tracker, BTreeMap<u64, Arc<Signals>>)> {
        // After a panic, at most the keys of the connection that has panicked are incomplete.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets a connection of this thread get invalidations.
    pub(in crate::services::redis) fn enrol(&self, client: &Client) {
        if !client.is_enrolled.replace(true) {
            let user = client.login.principal().as_str().to_owned().into();
            let rights = connection::Client {
                user,
                grants: client.login.grants(),
                ..connection::Client::default()
            };
            let (tracker, signals) = &mut *self.lock();
            tracker.enrol(client.id, &rights);
            signals.insert(client.id, Arc::clone(&client.signals));
        }
    }

    pub(in crate::services::redis) fn leave(&self, id: u64) {
        self.with(|tracker| tracker.leave(id));
        self.lock().1.remove(&id);
        self.progress.notify_waiters();
    }

    pub(in crate::services::redis) fn end_turn(&self, turn: u64) {
        self.with(|tracker| tracker.end_turn(turn));
        self.progress.notify_waiters();
    }

    /// Whether the answer to any write may have to wait for invalidations.
    #[inline]
    pub(crate) fn has_feeds(&self) -> bool {
        self.has_feeds.load(Relaxed)
    }

    /// Whether the reply to a request may need a [`Barrier`].
    #[inline]
    pub(in crate::services::redis) fn concerns(&self, request: &RedisRequest) -> bool {
        request.is_write()
            && self.is_fed.get(request.database as usize).is_some_and(|it| it.load(Relaxed))
    }

    /// Notes whether a database has a feed. The tracker is borrowed, so that no other thread changes that meanwhile.
    pub(in crate::services::redis) fn note_feed(&self, tracker: &Tracker, database: u32) {
        if let Some(is_fed) = self.is_fed.get(database as usize) {
            is_fed.store(tracker.has_feed(database), Relaxed);
        }
    }

    /// Waits until a condition holds. While the tracker has a feed, the condition is checked several times a second.
    pub(in crate::services::redis) async fn until(
        &self,
        mut holds: impl FnMut(&mut Tracker) -> bool,
    ) {
        loop {
            let progress = self.progress.notified();
            if self.with(&mut holds) {
                return;
            }
            progress.await;
        }
    }

    pub(in crate::services::redis) async fn pass(&self, barrier: Option<Barrier>) {
        if let Some(mut barrier) = barrier {
            self.until(|tracker| tracker.passes(clock::now(), &mut barrier)).await;
        }
    }
}
