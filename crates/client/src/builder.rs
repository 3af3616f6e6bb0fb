//! Builds clients for long-lived programs.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use tokio::sync::Semaphore;

use crate::client::{Client, REFRESH_INTERVAL};
use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::gateway::Gateway;
use crate::gateway::pages::Pages;
use crate::gateway::scan;
use crate::options::Options;
use crate::routing::node_address::NodeAddress;
use crate::routing::{Mode, Settings};
use crate::security::Security;
use crate::sessions::Sessions;
use crate::transport::arrivals::Arrivals;
use crate::transport::protocol::Protocol;
use crate::transport::shared::{AGE_DEFAULT, Shared};

/// There are few gateways, and their readiness depends on the checks.
const GATEWAY_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum of intervals and ages.
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The settings of a client; see [`Client::builder`].
#[derive(Clone, Debug)]
#[must_use]
pub struct Builder {
    pub(crate) endpoints: Vec<Endpoint>,
    options: Options,
    security: Security,
    sessions: bool,
    health_interval: Option<Duration>,
    connection_age: Duration,
    protocol: Protocol,
    node_address: Option<NodeAddress>,
}

impl Client {
    /// Begins the recommended client for applications. It sends requests to leaders, retries writes in sessions, and checks the nodes in a
    /// background task. The endpoints are some nodes of one cluster, or its routers. With those of its mirror too, it follows the primary.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// use ringfort_client::{Client, PutOptions};
    /// use ringfort_types::Key;
    ///
    /// let client = Client::builder(&["http://127.0.0.1:7400".parse()?]).build()?;
    /// client.put(&Key::new("greeting")?, "hello".into(), &PutOptions::default()).await?;
    /// # Ok(()) }
    /// ```
    pub fn builder(endpoints: &[Endpoint]) -> Builder {
        Builder {
            endpoints: endpoints.to_vec(),
            options: Options { route: true, ..Options::default() },
            security: Security::default(),
            sessions: true,
            health_interval: None,
            connection_age: AGE_DEFAULT,
            protocol: Protocol::default(),
            node_address: None,
        }
    }
}

impl Builder {
    /// The timeout of a call with all its attempts. At most 60 s. Default: 5 s.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { options: Options { timeout, ..self.options }, ..self }
    }

    /// The timeout of one attempt to connect. Default: 2 s.
    pub fn connect_timeout(self, connect_timeout: Duration) -> Self {
        Self { options: Options { connect_timeout, ..self.options }, ..self }
    }

    /// The TLS settings and credentials.
    pub fn security(self, security: Security) -> Self {
        Self { security, ..self }
    }

    /// Whether the client fetches the shard map and connects to its nodes. Otherwise the endpoints take turns. Default: true.
    pub fn route(self, route: bool) -> Self {
        Self { options: Options { route, ..self.options }, ..self }
    }

    /// Whether writes without an idempotency key use sessions. Otherwise they are not retried after a lost response. Default: true.
    pub fn sessions(self, sessions: bool) -> Self {
        Self { sessions, ..self }
    }

    /// The interval of health checks and refreshes of the map while nothing fails. Default: 5 s, and 1 s for a gateway.
    pub fn health_interval(self, interval: Duration) -> Self {
        Self { health_interval: Some(interval), ..self }
    }

    /// Each connection is replaced at a random time between half of this age and all of it, but not during a request. Default: 1 min.
    pub fn connection_age(self, connection_age: Duration) -> Self {
        Self { connection_age, ..self }
    }

    /// Which calls use a pipe or HTTP/2, if the server has them. Default: [`Protocol::Auto`].
    pub fn protocol(self, protocol: Protocol) -> Self {
        Self { protocol, ..self }
    }

    /// Where nodes are dialled if the addresses in the shard map are those of another network. Default: `None`, at those addresses.
    pub fn node_address(self, node_address: Option<NodeAddress>) -> Self {
        Self { node_address, ..self }
    }

    /// Creates the client. Its background task starts now, or with the first call if there is no runtime yet, and ends with the client.
    ///
    /// # Errors
    /// As [`Client::new`], or the interval or the age is zero or longer than a day.
    pub fn build(self) -> Result<Client, Error> {
        self.build_as(Mode::Monitored, REFRESH_INTERVAL, None)
    }

    /// Creates a gateway. A program with a runtime for each thread should have one gateway in each.
    ///
    /// # Errors
    /// As [`Builder::build`].
    pub fn build_gateway(self) -> Result<Gateway, Error> {
        self.gateway(None)
    }

    /// Creates a gateway that limits the memory of large responses while they arrive. `reserve` takes so many bytes from a budget until its
    /// result is dropped, or returns `None` if there is no room. Responses then arrive one after the other. While `waiting_reads_max`
    /// responses to reads wait, further large ones are refused as `overloaded`.
    ///
    /// # Errors
    /// As [`Builder::build`].
    pub fn build_gateway_within<R: Send + 'static>(
        self,
        waiting_reads_max: usize,
        reserve: impl Fn(usize) -> Option<R> + Send + Sync + 'static,
    ) -> Result<Gateway, Error> {
        let boxed = move |bytes| reserve(bytes).map(|held| Box::new(held) as Box<dyn Send>);
        self.gateway(Some(Arrivals::new(waiting_reads_max, Box::new(boxed))))
    }

    fn gateway(self, arrivals: Option<Arrivals>) -> Result<Gateway, Error> {
        let client = self.build_as(Mode::Gateway, GATEWAY_INTERVAL, arrivals)?;
        let streams = AssertUnwindSafe(Semaphore::new(scan::STREAMS_MAX));
        Ok(Gateway { client, pages: Pages::default(), streams })
    }

    fn build_as(
        self,
        mode: Mode,
        interval: Duration,
        arrivals: Option<Arrivals>,
    ) -> Result<Client, Error> {
        let interval = self.health_interval.unwrap_or(interval);
        for (name, time) in [("health interval", interval), ("connection age", self.connection_age)]
        {
            if time.is_zero() || time > DAY {
                return Err(Error::invalid(
                    format!("the {name} must be more than 0 and at most 1d"),
                    false,
                ));
            }
        }
        let mut shared = Shared::new(self.security, self.connection_age);
        shared.arrivals = arrivals;
        shared.protocol = self.protocol;
        let mut client = Client::assemble(
            &self.endpoints,
            self.options,
            shared,
            Some(Settings { mode, interval, node_address: self.node_address }),
        )?;
        client.sessions = self.sessions.then(Sessions::default);
        Ok(client)
    }
}
