//! What the threads of a router see of each other.

use std::sync::{Mutex, MutexGuard, PoisonError};

use ringfort_api::Budget;
use ringfort_client::Gateway;
use ringfort_listener::certificates::Certificates;
use ringfort_listener::connections::{OpenConnections, Stop};
use ringfort_listener::metrics::requests::RequestMetrics;
use tokio::sync::watch;

use crate::accounts::AccountsCopy;
use crate::admission::{Admission, places_at_nodes};
use crate::options::RouterOptions;

/// The state of a router.
pub(crate) struct Shared {
    pub(crate) options: RouterOptions,
    pub(crate) accounts: AccountsCopy,
    pub(crate) certificates: Certificates,
    pub(crate) workers: Vec<WorkerState>,
    /// `None` until the router stops.
    pub(crate) stop: watch::Receiver<Option<Stop>>,
}

/// The state of one worker. Other threads only read it, for health and metrics. Workers share no cache line.
#[repr(align(128))]
pub(crate) struct WorkerState {
    pub(crate) gateway: Gateway,
    pub(crate) admission: Admission,
    pub(crate) inflight: Budget,
    pub(crate) connections: OpenConnections,
    figures: Mutex<Figures>,
}

/// What a worker has measured.
#[derive(Default)]
pub(crate) struct Figures {
    pub(crate) requests: RequestMetrics,
    /// The share of its scarcest resource that was in use during the last second.
    pub(crate) saturation: f64,
}

impl WorkerState {
    pub(crate) fn new(gateway: Gateway, inflight: Budget, options: &RouterOptions) -> Self {
        Self {
            gateway,
            admission: Admission::new(
                options.inflight_requests,
                places_at_nodes(options.connection_bytes),
            ),
            inflight,
            connections: OpenConnections::default(),
            figures: Mutex::default(),
        }
    }

    pub(crate) fn figures(&self) -> MutexGuard<'_, Figures> {
        self.figures.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
