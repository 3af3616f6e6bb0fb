//! A pool of keep-alive connections to one endpoint. Those of HTTP/2 are in [`crate::transport::http2`]; the others carry one request at a time.
//!
//! ```text
//!   take ──► idle connection that is still open ──┐
//!        └─► connect ─────────────────────────────┴──► one request ──► response complete ──► give back
//!                                                                 └──► otherwise ──────────► close
//! ```
//!
//! Requests are not pipelined, so the failure of a connection affects only one request. Connections are replaced after a while, so
//! that a restarted server behind a name or a load balancer gets its share again.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::time::Instant;

use crate::endpoint::Endpoint;
use crate::error::{ConnectError, Failure};
use crate::handshake::Mismatch;
use crate::security::Credentials;
use crate::transport::arrivals::{Arrivals, READ_BUFFER_BYTES};
use crate::transport::http2;
use crate::transport::pipe::Pipes;
use crate::transport::protocol::Protocol;
use crate::transport::shared::{Lifetime, Shared};
use crate::transport::stream::Stream;

/// The maximum number of idle connections. Others are closed after their response.
const IDLE_MAX: usize = 1024;
/// A connection that has carried a response within this time is known to work.
const IN_USE: Duration = Duration::from_millis(500);

/// A connection that can carry one request at a time.
pub(crate) struct Connection {
    pub(crate) sender: SendRequest<Full<Bytes>>,
    lifetime: Lifetime,
}

/// The connections to one endpoint.
pub(crate) struct Pool {
    endpoint: Endpoint,
    /// Whether the endpoint is on another machine, and has no TLS although the user has not written `http://`.
    is_exposed: bool,
    authority: http::HeaderValue,
    shared: Arc<Shared>,
    idle: Mutex<Vec<Idle>>,
    pub(crate) http2: Arc<http2::Connections>,
    pub(crate) pipes: Pipes,
}

/// A connection without a request.
struct Idle {
    connection: Connection,
    since: Instant,
}

impl Pool {
    /// Creates an empty pool.
    ///
    /// # Errors
    /// The host name is not valid in a header.
    pub(crate) fn new(
        endpoint: Endpoint,
        shared: Arc<Shared>,
    ) -> Result<Self, http::header::InvalidHeaderValue> {
        Ok(Self {
            is_exposed: !endpoint.has_scheme() && !endpoint.is_loopback(),
            authority: http::HeaderValue::try_from(endpoint.authority())?,
            http2: http2::Connections::new(endpoint.clone(), Arc::clone(&shared)),
            pipes: Pipes::new(endpoint.clone(), Arc::clone(&shared)),
            endpoint,
            shared,
            idle: Mutex::default(),
        })
    }

    /// Creates an empty pool of the same client. `None`: the host name is not valid in a header.
    pub(crate) fn sibling(&self, endpoint: Endpoint) -> Option<Self> {
        Self::new(endpoint, Arc::clone(&self.shared)).ok()
    }

    /// Refuses to send credentials unencrypted to another machine by accident. That concerns credentials that a client gets after its
    /// scheme was chosen, and the nodes that a loopback endpoint advertises.
    pub(crate) fn check_scheme(&self) -> Result<(), Failure> {
        if self.is_exposed && self.credentials().is_some() {
            let error =
                ConnectError::new(self.endpoint.clone(), Mismatch::scheme_expected().into());
            return Err(Failure::NotSent(Box::new(error)));
        }
        Ok(())
    }

    /// The current credentials of the client.
    pub(crate) fn credentials(&self) -> Option<Credentials> {
        self.shared.credentials()
    }

    /// The limit for responses that arrive, if the client has one.
    pub(crate) fn arrivals(&self) -> Option<&Arrivals> {
        self.shared.arrivals.as_ref()
    }

    pub(crate) fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// The value of the `Host` header.
    pub(crate) fn authority(&self) -> http::HeaderValue {
        self.authority.clone()
    }

    pub(crate) fn protocol(&self) -> Protocol {
        self.shared.protocol
    }

    /// Returns the most recently used idle connection that is still open. The server may close it before the next request arrives.
    pub(crate) async fn take_idle(&self) -> Option<Connection> {
        loop {
            let mut idle = self.lock().pop()?;
            if !self.is_usable(&idle) {
                self.close_expired();
            } else if idle.connection.sender.ready().await.is_ok() {
                return Some(idle.connection);
            }
        }
    }

    /// Closes the idle connections that will not be used again.
    pub(crate) fn close_expired(&self) {
        self.lock().retain(|idle| self.is_usable(idle));
        self.http2.close_expired();
        self.pipes.close_expired();
    }

    /// Closes the idle connections that have not been used just now. Those in use stay, so timeouts under load cause no storm of connections.
    /// A pipe notices its own silence.
    pub(crate) fn close_unused(&self) {
        self.lock().retain(|idle| idle.since.elapsed() < IN_USE);
        self.http2.close_unused(IN_USE);
    }

    /// Closes all idle connections.
    pub(crate) fn close_idle(&self) {
        self.lock().clear();
        self.http2.close_all();
        self.pipes.close();
    }

    fn is_usable(&self, Idle { connection, since }: &Idle) -> bool {
        self.shared.is_usable(connection.lifetime, *since, Instant::now())
    }

    /// Opens a new connection. Its driver runs as a task and ends with the connection.
    pub(crate) async fn connect(&self) -> Result<Connection, ConnectError> {
        let failed = |error: io::Error| ConnectError::new(self.endpoint.clone(), error);
        let lifetime = self.shared.lifetime();
        let stream =
            Stream::connect(&self.endpoint, self.shared.tls().as_ref()).await.map_err(failed)?;
        let mut builder = http1::Builder::new();
        if self.arrivals().is_some() {
            builder.max_buf_size(READ_BUFFER_BYTES);
        }
        let handshake = builder.handshake(TokioIo::new(stream)).await;
        let (sender, driver) = handshake.map_err(|error| failed(io::Error::other(error)))?;
        // The open request receives any error of the driver. Without a request, the error does not matter.
        tokio::spawn(async move { driver.await.unwrap_or_default() });
        Ok(Connection { sender, lifetime })
    }

    /// Returns a connection to the pool after its response was read completely.
    pub(crate) fn give_back(&self, connection: Connection) {
        let mut idle = self.lock();
        if !connection.sender.is_closed() && idle.len() < IDLE_MAX {
            idle.push(Idle { connection, since: Instant::now() });
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Vec<Idle>> {
        // A panic cannot leave the list inconsistent, so a poisoned lock is usable.
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
