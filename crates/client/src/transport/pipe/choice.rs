//! Decides whether a call takes the pipe of its endpoint, and when a pipe is opened or replaced.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::time::Instant;

use super::connection;
use super::table::{Pipe, Place, Queued, Usability};
use crate::endpoint::Endpoint;
use crate::generated::v1::PipeRequest;
use crate::security::Credentials;
use crate::transport::shared::{Lifetime, Shared};

/// The pipes to one endpoint. One takes calls; earlier ones finish theirs.
pub(crate) struct Pipes {
    endpoint: Endpoint,
    shared: Arc<Shared>,
    current: Mutex<Option<Current>>,
    /// Calls for single keys that are under way outside of a pipe.
    outside: AtomicUsize,
    /// The last get found a value that no pipe carries, so the next may as well.
    pub(crate) has_large_values: AtomicBool,
    /// The calls that were answered in a pipe.
    pub(crate) answered: AtomicU64,
}

struct Current {
    pipe: Arc<Pipe>,
    lifetime: Lifetime,
    /// Those with which it was opened.
    authorization: Option<http::HeaderValue>,
}

/// Counts a call outside of a pipe until it is dropped.
pub(crate) struct Outside<'a>(&'a AtomicUsize);

impl Pipes {
    pub(crate) fn new(endpoint: Endpoint, shared: Arc<Shared>) -> Self {
        let (current, outside, has_large_values, answered) = Default::default();
        Self { endpoint, shared, current, outside, has_large_values, answered }
    }

    /// Queues a request that the server has to answer by `due`. `None`: it has to go another way.
    ///
    /// `encode` receives the credentials with which the pipe was opened, and returns the request if that pipe can carry it.
    pub(crate) fn enqueue(
        &self,
        is_get: bool,
        now: Instant,
        due: Instant,
        encode: impl FnOnce(Option<&http::HeaderValue>) -> Option<PipeRequest>,
    ) -> Option<Place> {
        if is_get && self.has_large_values.load(Relaxed) {
            return None;
        }
        let mut current = self.lock();
        match self.usability(current.as_ref(), now) {
            Usability::Usable => {}
            Usability::Paused => return None,
            Usability::Over if current.is_none() && self.outside.load(Relaxed) == 0 => return None,
            Usability::Over => *current = Some(self.open(now)),
        }
        let Current { pipe, authorization, .. } = current.as_ref()?;
        let request = encode(authorization.as_ref())?;
        pipe.enqueue(Queued { request, due }, now)
    }

    /// Notes a call that goes another way.
    pub(crate) fn outside(&self) -> Outside<'_> {
        self.outside.fetch_add(1, Relaxed);
        Outside(&self.outside)
    }

    /// Gives up a pipe that will not be used again. Its calls continue.
    pub(crate) fn close_expired(&self) {
        let mut current = self.lock();
        if self.usability(current.as_ref(), Instant::now()) == Usability::Over {
            *current = None;
        }
    }

    /// Gives up the pipe. Its calls continue.
    pub(crate) fn close(&self) {
        *self.lock() = None;
    }

    fn usability(&self, current: Option<&Current>, now: Instant) -> Usability {
        let Some(Current { pipe, lifetime, .. }) = current else { return Usability::Over };
        pipe.usability(now, |used| self.shared.is_usable(*lifetime, used, now))
    }

    fn open(&self, now: Instant) -> Current {
        let (pipe, lifetime) = (Pipe::new(now), self.shared.lifetime());
        let authorization = self.shared.credentials().map(Credentials::into_header);
        let (endpoint, tls) = (self.endpoint.clone(), self.shared.tls());
        tokio::spawn(connection::run(pipe.driver(), endpoint, tls, authorization.clone()));
        Current { pipe, lifetime, authorization }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Current>> {
        // It is replaced as a whole, so a poisoned lock is usable.
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Current {
    fn drop(&mut self) {
        self.pipe.retire();
    }
}

impl Drop for Outside<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}
