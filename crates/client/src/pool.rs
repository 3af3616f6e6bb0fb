//! A pool of keep-alive connections to one endpoint.
//!
//! ```text
//!   take ──► idle connection that is still open ──┐
//!        └─► connect ─────────────────────────────┴──► one request ──► response complete ──► give back
//!                                                                 └──► otherwise ──────────► close
//! ```
//!
//! Requests are not pipelined, so the failure of a connection affects only one request.

use std::io;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::time::Instant;

use crate::endpoint::Endpoint;
use crate::error::ConnectError;
use crate::security::{Credentials, Security};
use crate::stream::Stream;
use crate::tls::Tls;

/// The maximum number of idle connections. Others are closed after their response.
const IDLE_MAX: usize = 256;
/// The maximum idle time of a connection. Servers and proxies close idle connections after a minute or more, and a request that is sent at
/// that moment is lost.
const IDLE_TIME_MAX: Duration = Duration::from_secs(50);

/// A connection that can carry one request at a time.
pub(crate) type Connection = SendRequest<Full<Bytes>>;

/// The connections to one endpoint.
pub(crate) struct Pool {
    endpoint: Endpoint,
    authority: http::HeaderValue,
    shared: Arc<Shared>,
    idle: Mutex<Vec<Idle>>,
}

/// What all pools of a client share.
pub(crate) struct Shared {
    tls: Option<Tls>,
    /// The value is replaced as a whole, so a poisoned lock is usable.
    credentials: RwLock<Option<Credentials>>,
}

impl Shared {
    pub(crate) fn new(security: Security) -> Self {
        Self { tls: security.tls, credentials: RwLock::new(security.credentials) }
    }

    pub(crate) fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    pub(crate) fn set_credentials(&self, credentials: Option<Credentials>) {
        *self.credentials.write().unwrap_or_else(PoisonError::into_inner) = credentials;
    }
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
            authority: http::HeaderValue::try_from(endpoint.authority())?,
            endpoint,
            shared,
            idle: Mutex::default(),
        })
    }

    /// Creates an empty pool of the same client. `None`: the host name is not valid in a header.
    pub(crate) fn sibling(&self, endpoint: Endpoint) -> Option<Self> {
        Self::new(endpoint, Arc::clone(&self.shared)).ok()
    }

    /// The current credentials of the client.
    pub(crate) fn credentials(&self) -> Option<Credentials> {
        self.shared.credentials.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// The value of the `Host` header.
    pub(crate) fn authority(&self) -> http::HeaderValue {
        self.authority.clone()
    }

    /// Returns the most recently used idle connection that is still open. The server may close it before the next request arrives.
    pub(crate) async fn take_idle(&self) -> Option<Connection> {
        loop {
            let Idle { mut connection, since } = self.lock().pop()?;
            if since.elapsed() > IDLE_TIME_MAX {
                // All others have been idle for longer.
                self.lock().clear();
                return None;
            }
            if connection.ready().await.is_ok() {
                return Some(connection);
            }
        }
    }

    /// Opens a new connection. Its driver runs as a task and ends with the connection.
    pub(crate) async fn connect(&self) -> Result<Connection, ConnectError> {
        let failed = |error: io::Error| ConnectError::new(self.endpoint.clone(), error);
        let stream =
            Stream::connect(&self.endpoint, self.shared.tls.as_ref()).await.map_err(failed)?;
        let handshake = http1::handshake(TokioIo::new(stream)).await;
        let (connection, driver) = handshake.map_err(|error| failed(io::Error::other(error)))?;
        // The open request receives any error of the driver. Without a request, the error does not matter.
        tokio::spawn(async move { driver.await.unwrap_or_default() });
        Ok(connection)
    }

    /// Returns a connection to the pool after its response was read completely.
    pub(crate) fn give_back(&self, connection: Connection) {
        let mut idle = self.lock();
        if !connection.is_closed() && idle.len() < IDLE_MAX {
            idle.push(Idle { connection, since: Instant::now() });
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Vec<Idle>> {
        // A panic cannot leave the list inconsistent, so a poisoned lock is usable.
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
