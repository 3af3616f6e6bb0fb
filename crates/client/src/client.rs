//! The client: what its calls share, and the way that each call takes. The calls themselves are in [`crate::calls`].

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use http::{Method, StatusCode};
use ringfort_retry::RetrySafety;
use ringfort_types::Key;
use ringfort_types::limits::TIMEOUT_MS_MAX;

use crate::encoding::answer::Answer;
use crate::encoding::call::Call;
use crate::encoding::trace::{CurrentTrace, TraceContext};
use crate::encoding::wire;
use crate::endpoint::Endpoint;
use crate::error::{Error, Failure};
use crate::execution::endpoints;
use crate::execution::retry::{BUDGET, GATEWAY_BUDGET, Retries};
use crate::execution::tokens::{self, Tokens};
use crate::hook::{CallReport, Hook};
use crate::last_reads::LastReads;
use crate::options::{Bounds, Options};
use crate::routing::{Health, Mode, Routing, Settings};
use crate::security::{Credentials, Security};
use crate::sessions::Sessions;
use crate::tls::Tls;
use crate::transport::pool::Pool;
use crate::transport::shared::{AGE_DEFAULT, Shared};

/// The map is refreshed at this interval, because clients are not notified when leaders change.
pub(crate) const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// A client. It requires a tokio runtime with time and I/O enabled. Any number of calls can run concurrently.
pub struct Client {
    pub(crate) pools: Vec<Arc<Pool>>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) routing: Option<Arc<Routing>>,
    pub(crate) sessions: Option<Sessions>,
    pub(crate) current_trace: Option<Arc<CurrentTrace>>,
    pub(crate) on_call: Option<Arc<Hook>>,
    pub(crate) tokens: Option<Arc<Tokens>>,
    pub(crate) retries: Arc<Retries>,
    pub(crate) last_reads: Arc<LastReads>,
    monitor: Option<Arc<Monitor>>,
    pub(crate) options: Options,
}

/// Stops the background task when a client and all its [twins](Client::twin) are gone.
struct Monitor(Arc<Routing>);

impl Client {
    /// Creates a client for these endpoints, without sessions or a background task. It does not connect yet. Long-lived programs should
    /// use [`Client::builder`].
    ///
    /// # Errors
    /// There is no endpoint, or the timeout is zero or longer than 60 s. Only some endpoints are `https`, or there is no CA to verify them.
    pub fn new(endpoints: &[Endpoint], options: Options) -> Result<Self, Error> {
        Self::with_security(endpoints, options, Security::default())
    }

    /// Creates a client with TLS settings and credentials.
    ///
    /// ```no_run
    /// use ringfort_client::{Client, Credentials, Options, Security, Tls};
    ///
    /// # let password = "";
    /// let security = Security::default()
    ///     .with_tls(Tls::from_files(Some("ca.pem".as_ref()), None)?)
    ///     .with_credentials(Credentials::password("app", password)?);
    /// let client = Client::with_security(&["https://db1.example.org".parse()?], Options::default(), security)?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// As [`Client::new`].
    pub fn with_security(
        endpoints: &[Endpoint],
        options: Options,
        security: Security,
    ) -> Result<Self, Error> {
        let routing = options.route.then_some(Settings {
            mode: Mode::Inline,
            interval: REFRESH_INTERVAL,
            node_address: None,
        });
        Self::assemble(endpoints, options, Shared::new(security, AGE_DEFAULT), routing)
    }

    pub(crate) fn assemble(
        endpoints: &[Endpoint],
        options: Options,
        shared: Shared,
        routing: Option<Settings>,
    ) -> Result<Self, Error> {
        let (has_tls, has_credentials) = (shared.tls().is_some(), shared.credentials().is_some());
        let endpoints = Endpoint::choose_schemes(endpoints, has_tls, has_credentials);
        if endpoints.iter().any(Endpoint::is_tls) {
            if let Some(plain) = endpoints.iter().find(|endpoint| !endpoint.is_tls()) {
                let detail =
                    format!("{plain} has no TLS, but other endpoints do: use https:// for all");
                return Err(Error::invalid(detail, false));
            }
            // The CAs of the system are read now, so that no call waits for files.
            Tls::or_system(shared.tls().as_ref())?;
        }
        if endpoints.is_empty() {
            return Err(Error::invalid("no endpoint is given", false));
        }
        if options.timeout.is_zero() || options.timeout.as_millis() > u128::from(TIMEOUT_MS_MAX) {
            return Err(Error::invalid("the timeout must be more than 0 and at most 60s", false));
        }
        let shared = Arc::new(shared);
        let pools = endpoints.iter().map(|endpoint| {
            Pool::new(endpoint.clone(), Arc::clone(&shared))
                .map(Arc::new)
                .map_err(|_| Error::invalid(format!("{endpoint}: the host is malformed"), false))
        });
        let pools = pools.collect::<Result<Vec<_>, _>>()?;
        let is_gateway = routing.as_ref().is_some_and(|settings| settings.mode == Mode::Gateway);
        let retries = Retries::new(if is_gateway { GATEWAY_BUDGET } else { BUDGET });
        let routing = routing.map(|settings| Arc::new(Routing::new(&pools, options, settings)));
        if let Some(routing) = &routing {
            routing.start();
        }
        Ok(Self {
            pools,
            shared,
            monitor: routing.clone().map(|routing| Arc::new(Monitor(routing))),
            routing,
            sessions: None,
            current_trace: None,
            on_call: None,
            tokens: None,
            retries: Arc::new(retries),
            last_reads: Arc::default(),
            options,
        })
    }

    /// A client for requests that may outlive this one. It shares everything but the sessions.
    pub(crate) fn twin(&self) -> Self {
        Self {
            pools: self.pools.clone(),
            shared: Arc::clone(&self.shared),
            routing: self.routing.clone(),
            sessions: None,
            current_trace: self.current_trace.clone(),
            on_call: self.on_call.clone(),
            tokens: self.tokens.clone(),
            retries: Arc::clone(&self.retries),
            last_reads: Arc::clone(&self.last_reads),
            monitor: self.monitor.clone(),
            options: self.options,
        }
    }

    /// Creates a client for one endpoint, with default options.
    ///
    /// # Errors
    /// As [`Client::new`].
    pub fn of(endpoint: Endpoint) -> Result<Self, Error> {
        Self::new(&[endpoint], Options::default())
    }

    /// Makes the servers' spans children of the caller's. `current` is called for each request for keys, in the task that makes the call.
    ///
    /// ```
    /// use ringfort_client::{Client, Endpoint, TraceContext};
    ///
    /// # fn current_traceparent() -> Option<String> { None }
    /// let client = Client::of(Endpoint::default())?.with_tracing(|| TraceContext::new(&current_traceparent()?));
    /// # Ok::<(), ringfort_client::Error>(())
    /// ```
    #[must_use]
    pub fn with_tracing(
        mut self,
        current: impl Fn() -> Option<TraceContext> + Send + Sync + 'static,
    ) -> Self {
        self.current_trace = Some(Arc::new(AssertUnwindSafe(Box::new(current))));
        self
    }

    /// Reports the latency, the attempts and the error of each call for keys, channels and streams, for example to record metrics.
    ///
    /// `report` runs in the task that makes the call, so it must not block. A method that needs several requests, such as a listing or a
    /// transaction with reads, reports each of them. A call whose future is dropped is not reported.
    #[must_use]
    pub fn on_call(mut self, report: impl Fn(&CallReport<'_>) + Send + Sync + 'static) -> Self {
        self.on_call = Some(Arc::new(AssertUnwindSafe(Box::new(report))));
        self
    }

    /// Takes tokens from a function, instead of fixed credentials. The function is called before the first request, once a minute, and
    /// when a server refuses its token.
    #[must_use]
    pub fn with_tokens<E, F>(mut self, fetch: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        E: Into<Box<dyn std::error::Error + Send + Sync>>,
        F: Future<Output = Result<String, E>> + Send + 'static,
    {
        self.tokens = Some(Arc::new(Tokens::new(tokens::boxed(fetch))));
        self
    }

    /// Replaces the credentials for all later attempts, for example with a new token. Connections stay open. With sessions, calls
    /// that are under way keep the earlier credentials.
    pub fn set_credentials(&self, credentials: Option<Credentials>) {
        self.shared.set_credentials(credentials);
        self.forget_sessions();
    }

    /// Replaces the trusted CAs and the client certificate. Open connections finish their request and take no other.
    pub fn set_tls(&self, tls: Tls) {
        self.shared.set_tls(tls);
        self.forget_sessions();
    }

    /// Sessions belong to a user, who may have changed.
    fn forget_sessions(&self) {
        if let Some(sessions) = &self.sessions {
            sessions.clear();
        }
    }

    /// The health of the nodes and the map, as the background task of a client from [`Client::builder`] knows it.
    #[must_use]
    pub fn health(&self) -> Health {
        let Some(routing) = &self.routing else { return Health::default() };
        routing.start();
        routing.health(self.retries.count())
    }

    /// The endpoints, in the given order.
    pub fn endpoints(&self) -> impl Iterator<Item = &Endpoint> {
        self.pools.iter().map(|pool| pool.endpoint())
    }

    pub(crate) async fn read_json<T: serde::de::DeserializeOwned>(
        &self,
        target: String,
    ) -> Result<T, Error> {
        let call = Call::new(Method::GET, target, RetrySafety::Read);
        let answer = self.execute(&call, is_success).await?;
        self.decode(&call, &answer, |answer| wire::json(&answer.body))
    }

    pub(crate) async fn execute(
        &self,
        call: &Call,
        accepts: fn(StatusCode) -> bool,
    ) -> Result<Answer, Error> {
        self.execute_for(Bounds::new(self.options, self.options.timeout), None, call, accepts).await
    }

    /// Executes a call that concerns the given servers themselves.
    pub(crate) async fn execute_on_endpoints(
        &self,
        call: &Call,
        accepts: fn(StatusCode) -> bool,
    ) -> Result<Answer, Error> {
        let bounds = Bounds::new(self.options, self.options.timeout);
        let execute = || endpoints::execute(&self.pools, &self.retries, bounds, call, accepts);
        match &self.tokens {
            None => execute().await,
            Some(tokens) => {
                Box::pin(tokens.execute(&self.shared, bounds, call.safety, execute)).await
            }
        }
    }

    /// Executes a call that the leader for `key` serves best.
    pub(crate) async fn execute_for(
        &self,
        bounds: Bounds,
        key: Option<&Key>,
        call: &Call,
        accepts: fn(StatusCode) -> bool,
    ) -> Result<Answer, Error> {
        match &self.tokens {
            None => self.execute_as_is(bounds, key, call, accepts).await,
            Some(tokens) => {
                let execute = || self.execute_as_is(bounds, key, call, accepts);
                Box::pin(tokens.execute(&self.shared, bounds, call.safety, execute)).await
            }
        }
    }

    async fn execute_as_is(
        &self,
        bounds: Bounds,
        key: Option<&Key>,
        call: &Call,
        accepts: fn(StatusCode) -> bool,
    ) -> Result<Answer, Error> {
        match &self.routing {
            Some(routing) if key.is_some() || routing.is_monitored() => {
                routing.execute(&self.retries, bounds, call, key, accepts).await
            }
            _ => endpoints::execute(&self.pools, &self.retries, bounds, call, accepts).await,
        }
    }

    /// Executes a call on the node with this id, whatever its health.
    pub(crate) async fn execute_on_node(
        &self,
        bounds: Bounds,
        node: &str,
        call: &Call,
        accepts: fn(StatusCode) -> bool,
    ) -> Result<Answer, Error> {
        let unknown = || Error::invalid(format!("no node {node} is known"), call.safety.is_write());
        let pool =
            self.routing.as_ref().and_then(|routing| routing.pool_of(node)).ok_or_else(unknown)?;
        endpoints::execute(&[pool], &Retries::new(BUDGET), bounds, call, accepts).await
    }

    /// Whether health checks find a node that hangs, so that slow calls need not keep time for another node.
    pub(crate) fn is_monitored(&self) -> bool {
        self.routing.as_ref().is_some_and(|routing| routing.is_monitored())
    }

    pub(crate) fn is_gateway(&self) -> bool {
        self.routing.as_ref().is_some_and(|routing| routing.settings.mode == Mode::Gateway)
    }

    /// Decodes a response. If the response to a successful write is malformed, the outcome is `unknown`.
    pub(crate) fn decode<T>(
        &self,
        call: &Call,
        answer: &Answer,
        read: impl FnOnce(&Answer) -> Result<T, String>,
    ) -> Result<T, Error> {
        read(answer).map_err(|detail| Error {
            endpoint: Some(answer.endpoint.clone()),
            failure: Failure::Malformed(detail),
            outcome: call.safety.is_write().then_some(ringfort_types::Outcome::Unknown),
            attempts: 1,
        })
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.0.stop();
    }
}

pub(crate) fn is_success(status: StatusCode) -> bool {
    status.is_success()
}
