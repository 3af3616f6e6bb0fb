//! Opens HTTP/2 connections, and assigns calls to them.
//!
//! One worker of a node serves a connection, and a broken connection fails all of its calls. So calls share connections only when there
//! are many of both.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, timeout};

use super::connection::{Connection, Sent, WIDE_WINDOW_BYTES, WINDOW_BYTES};
use crate::endpoint::Endpoint;
use crate::transport::shared::{Lifetime, Shared};
use crate::transport::stream::Stream;

/// The maximum number of connections that take calls.
const CONNECTIONS_MAX: usize = 32;
/// With fewer connections, each has one call at a time.
const SHARED_FROM: usize = 16;
/// A connection whose calls do not end for this long takes no more. It may be dead, or busy with a large response.
const STALL_MAX: Duration = Duration::from_millis(200);
/// The limit for connecting, and again for the server's first answer.
const OPEN_TIME_MAX: Duration = Duration::from_secs(5);
/// The pause after a server could not be reached.
const UNREACHABLE_PAUSE: Duration = Duration::from_secs(1);
/// For this long, a server without HTTP/2 is not asked again.
const UNSUPPORTED_PAUSE: Duration = Duration::from_secs(60);

/// The HTTP/2 connections to one endpoint.
pub(crate) struct Connections {
    endpoint: Endpoint,
    shared: Arc<Shared>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    entries: Vec<Entry>,
    /// No connection is opened before this time: another one is being opened, or has failed.
    paused_until: Option<Instant>,
}

struct Entry {
    connection: Arc<Connection>,
    lifetime: Lifetime,
    calls: usize,
    calls_max: usize,
    /// When a call last ended, or began on the idle connection.
    progressed: Instant,
}

/// The place of one call on a connection. If it is dropped before [`Lease::finish`], the connection takes no further call.
pub(crate) struct Lease<'a> {
    of: &'a Connections,
    connection: Arc<Connection>,
    is_finished: bool,
    _window: Option<SemaphorePermit<'a>>,
}

impl Connections {
    pub(crate) fn new(endpoint: Endpoint, shared: Arc<Shared>) -> Arc<Self> {
        Arc::new(Self { endpoint, shared, state: Mutex::default() })
    }

    /// A place for a call, if one is free now. If no connection is idle, this begins to open another one.
    pub(crate) fn lease(self: &Arc<Self>) -> Option<Lease<'_>> {
        let window = match &self.shared.arrivals {
            Some(arrivals) => Some(arrivals.reserve_window()?),
            None => None,
        };
        self.close_expired();
        let (now, mut state) = (Instant::now(), self.lock());
        let opens = state.entries.len() < CONNECTIONS_MAX
            && state.entries.iter().all(|entry| entry.calls > 0)
            && state.paused_until.is_none_or(|until| until <= now);
        if opens {
            state.paused_until = Some(now + UNSUPPORTED_PAUSE);
        }
        let connection = state.assign(now);
        drop(state);
        if opens {
            tokio::spawn(Arc::clone(self).open());
        }
        Some(Lease { of: self, connection: connection?, is_finished: false, _window: window })
    }

    /// Gives up the connections that will not be used again. Their calls continue.
    pub(crate) fn close_expired(&self) {
        let now = Instant::now();
        self.lock().entries.retain(|entry| {
            !entry.connection.is_closed()
                && self.shared.is_usable(entry.lifetime, entry.progressed, now)
        });
    }

    /// Gives up the connections that have had no call for this long.
    pub(crate) fn close_unused(&self, time: Duration) {
        self.lock().entries.retain(|entry| entry.calls > 0 || entry.progressed.elapsed() < time);
    }

    /// Gives up all connections. Their calls continue.
    pub(crate) fn close_all(&self) {
        self.lock().entries.clear();
    }

    /// Opens a connection. A failure only sets the pause: calls use HTTP/1.1 meanwhile, and report their own failures.
    async fn open(self: Arc<Self>) {
        let (lifetime, tls) = (self.shared.lifetime(), self.shared.tls());
        let connecting = Stream::connect_offering_http2(&self.endpoint, tls.as_ref());
        let Ok(Ok(stream)) = timeout(OPEN_TIME_MAX, connecting).await else {
            self.lock().paused_until = Some(Instant::now() + UNREACHABLE_PAUSE);
            return;
        };
        let window = if self.shared.arrivals.is_some() { WINDOW_BYTES } else { WIDE_WINDOW_BYTES };
        if stream.may_speak_http2()
            && let Ok(Ok(connection)) =
                timeout(OPEN_TIME_MAX, Connection::begin(stream, &self.endpoint, window)).await
        {
            let (calls_max, connection) = (connection.streams_max(), Arc::new(connection));
            let mut state = self.lock();
            state.entries.push(Entry {
                connection,
                lifetime,
                calls: 0,
                calls_max,
                progressed: Instant::now(),
            });
            state.paused_until = None;
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // A wrong count ends with its connection, so a poisoned lock is usable.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Adds a call to the connection with the fewest, among those that may take one.
    fn assign(&mut self, now: Instant) -> Option<Arc<Connection>> {
        let shares = self.entries.len() >= SHARED_FROM;
        let has_room = |entry: &&mut Entry| {
            entry.calls < entry.calls_max
                && (entry.calls == 0 || shares && now < entry.progressed + STALL_MAX)
        };
        let entry = self.entries.iter_mut().filter(has_room).min_by_key(|entry| entry.calls)?;
        if entry.calls == 0 {
            entry.progressed = now;
        }
        entry.calls += 1;
        Some(Arc::clone(&entry.connection))
    }
}

impl Lease<'_> {
    /// Sends the request of the call, and waits for the head of its response.
    pub(crate) async fn send(&self, request: http::Request<Bytes>) -> Sent {
        self.connection.send(request).await
    }

    /// Ends the call after its response was read completely.
    pub(crate) fn finish(mut self) {
        self.is_finished = true;
    }
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        let entries = &mut self.of.lock().entries;
        let is_own = |entry: &Entry| Arc::ptr_eq(&entry.connection, &self.connection);
        let Some(index) = entries.iter().position(is_own) else { return };
        if self.is_finished {
            entries[index].calls -= 1;
            entries[index].progressed = Instant::now();
        } else {
            entries.remove(index);
        }
    }
}
