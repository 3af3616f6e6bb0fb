//! A server that calls can go to, and what is known about its health.
//!
//! Failed calls open the circuit breaker, and other nodes are then preferred. A failed health check marks the node as down,
//! and it gets no calls until it responds again.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ringfort_retry::CircuitBreaker;
use ringfort_types::Monotonic;
use tokio::sync::Notify;

use crate::transport::pool::Pool;

/// After a failure, calls that any node can serve prefer other nodes for this time.
const SUSPICION: Duration = Duration::from_secs(1);

/// A node of the map, or a given endpoint.
pub(super) struct Node {
    pub(super) pool: Arc<Pool>,
    /// Requests a health check before the next regular one.
    pub(super) check_now: Notify,
    status: Mutex<Status>,
}

/// What the health checks have found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Check {
    #[default]
    Unknown,
    Ready,
    /// The node responds, and may still serve the shards that it leads.
    NotReady,
    Down,
}

#[derive(Default)]
pub(super) struct Status {
    pub(super) breaker: CircuitBreaker,
    pub(super) check: Check,
    /// Its last map was that of another cluster.
    pub(super) is_foreign: bool,
    /// It has sent a map of the present cluster.
    pub(super) is_familiar: bool,
    /// Why its last health check failed, if TLS was the cause.
    pub(super) tls_error: Option<String>,
    /// The time of its last response.
    pub(super) heard: Monotonic,
    suspect_until: Monotonic,
    /// The least time of its recent health checks.
    pub(super) round_trip: Option<Duration>,
    pub(super) requests: u64,
    pub(super) failures: u64,
}

impl Node {
    pub(super) fn new(pool: Arc<Pool>) -> Arc<Self> {
        Arc::new(Self { pool, check_now: Notify::new(), status: Mutex::default() })
    }

    pub(super) fn status(&self) -> MutexGuard<'_, Status> {
        // The fields are independent, so a poisoned lock is usable.
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Status {
    /// Whether calls may go to the node.
    pub(super) fn is_up(&self) -> bool {
        self.check != Check::Down && !self.is_foreign
    }

    /// Whether the node is up and its circuit breaker admits a call, which must then be sent.
    pub(super) fn admit(&mut self, now: Monotonic) -> bool {
        self.is_up() && self.breaker.admit(now)
    }

    /// Whether other nodes are the better choice.
    pub(super) fn is_suspect(&self, now: Monotonic) -> bool {
        self.check == Check::NotReady || now < self.suspect_until
    }

    /// Handles a response that shows a working node.
    pub(super) fn handle_answer(&mut self, now: Monotonic) {
        self.requests += 1;
        self.heard = now;
        self.breaker.handle_reachable();
        if self.check == Check::Down {
            self.check = Check::Unknown;
        }
    }

    /// Handles the time of a health check that was answered. A node that is busy for a moment does not become distant.
    pub(super) fn handle_round_trip(&mut self, time: Duration) {
        self.round_trip = Some(self.round_trip.map_or(time, |known| time.min(known + known / 4)));
    }

    /// Counts an attempt that another node might have served.
    pub(super) fn handle_failure(&mut self, now: Monotonic) {
        self.requests += 1;
        self.failures += 1;
        self.suspect_until = now + SUSPICION;
    }
}
