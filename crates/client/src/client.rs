//! The client: its options, and the calls that do not concern keys.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderValue, Method, StatusCode};
use ringfort_retry::RetrySafety;
use ringfort_types::Key;
use ringfort_types::limits::{TIMEOUT_MS_DEFAULT, TIMEOUT_MS_MAX};

use crate::calls::requests::Requester;
use crate::cluster::{Cluster, Readiness, Route};
use crate::encoding::call::{self, Answer, Bounds, Call};
use crate::encoding::trace::CurrentTrace;
use crate::encoding::wire;
use crate::endpoint::Endpoint;
use crate::error::{Error, Failure};
use crate::execution::retry::{BUDGET, GATEWAY_BUDGET, Retries};
use crate::execution::tokens::Tokens;
use crate::gateway::Envelope;
use crate::routing::{Health, Mode, Routing, Settings};
use crate::security::{Credentials, Security};
use crate::sessions::Sessions;
use crate::tls::Tls;
use crate::transport::pool::{AGE_DEFAULT, Pool, Shared};

/// The map is refreshed at this interval, because clients are not notified when leaders change.
pub(crate) const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// Options of a client.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The timeout of a call with all its attempts. At most 60 s. Default: 5 s.
    pub timeout: Duration,
    /// The timeout of one attempt to connect. Default: 2 s.
    pub connect_timeout: Duration,
    /// The maximum size of a response in bytes. A call with a larger response fails. Default: 256 MiB, far more than a server sends.
    pub answer_bytes_max: usize,
    /// Whether requests for keys go directly to the leader of their shard. This needs a copy of the cluster's shard map, and addresses
    /// of the nodes that this client can reach. It is useful for long-lived clients. Default: false; any node then forwards the request.
    pub route: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            timeout: Duration::from_millis(TIMEOUT_MS_DEFAULT),
            connect_timeout: Duration::from_secs(2),
            answer_bytes_max: 256 << 20,
            route: false,
        }
    }
}

/// A client. It requires a tokio runtime with time and I/O enabled. Any number of calls can run concurrently.
pub struct Client {
    pools: Vec<Arc<Pool>>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) routing: Option<Arc<Routing>>,
    pub(crate) sessions: Option<Sessions>,
    pub(crate) current_trace: Option<CurrentTrace>,
    pub(crate) tokens: Option<Tokens>,
    retries: Retries,
    pub(crate) options: Options,
}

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
            routing,
            sessions: None,
            current_trace: None,
            tokens: None,
            retries,
            options,
        })
    }

    /// Creates a client for one endpoint, with default options.
    ///
    /// # Errors
    /// As [`Client::new`].
    pub fn of(endpoint: Endpoint) -> Result<Self, Error> {
        Self::new(&[endpoint], Options::default())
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

    /// Returns the state of the cluster, as the responding node knows it.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn cluster(&self) -> Result<Cluster, Error> {
        Ok(self.cluster_from().await?.0)
    }

    /// Returns the state of the cluster, and the endpoint of the node that responded.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn cluster_from(&self) -> Result<(Cluster, Endpoint), Error> {
        let call = Call::new(Method::GET, "/v1/cluster".into(), RetrySafety::Read);
        let answer = self.execute(&call, is_success).await?;
        let cluster = self.decode(&call, &answer, |answer| wire::json(&answer.body))?;
        Ok((cluster, answer.endpoint))
    }

    /// Returns the nodes and shards of the cluster. Unlike [`Client::cluster`], this needs no permission; other fields may be empty.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn nodes_and_shards(&self) -> Result<Cluster, Error> {
        let Cluster { nodes, .. } = self.read_json("/v1/cluster/nodes".into()).await?;
        Ok(Cluster { nodes, ..self.read_json("/v1/cluster/shards".into()).await? })
    }

    /// Returns the response to a GET request as JSON. `target` is an encoded path with a query.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn json(&self, target: &str) -> Result<serde_json::Value, Error> {
        self.read_json(target.into()).await
    }

    /// As [`Client::json`], read into a type of the caller.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn document<T: serde::de::DeserializeOwned>(&self, target: &str) -> Result<T, Error> {
        self.read_json(target.into()).await
    }

    /// Returns all shards, or those of one node, as JSON.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn shards(&self, node: Option<&str>) -> Result<serde_json::Value, Error> {
        let query = node.map(|node| format!("?node={}", wire::encode_query(node.as_bytes())));
        self.read_json(format!("/v1/cluster/shards{}", query.unwrap_or_default())).await
    }

    /// Returns the token, shard, replicas and leader of a key.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn route(&self, key: &[u8]) -> Result<Route, Error> {
        self.read_json(format!("/v1/cluster/route?key={}", wire::encode_query(key))).await
    }

    /// Returns whether the node can serve, with the individual checks. A node that is not ready is not an error.
    ///
    /// # Errors
    /// No node responds.
    pub async fn ready(&self) -> Result<Readiness, Error> {
        self.readiness("/readyz").await
    }

    /// As [`Client::ready`], but the node's own replicas must be up to date too. A rolling restart waits for this.
    ///
    /// # Errors
    /// No node responds, or it runs version 0.1.0.
    pub async fn caught_up(&self) -> Result<Readiness, Error> {
        self.readiness("/readyz?caught_up=true").await
    }

    async fn readiness(&self, target: &str) -> Result<Readiness, Error> {
        let call = Call::new(Method::GET, target.into(), RetrySafety::Read);
        let accepts = |status| matches!(status, StatusCode::OK | StatusCode::SERVICE_UNAVAILABLE);
        let answer = self.execute_on_endpoints(&call, accepts).await?;
        Ok(Readiness::parse(answer.status == StatusCode::OK, &answer.body))
    }

    /// As [`Client::ready`], for the node at this endpoint.
    ///
    /// # Errors
    /// The node does not respond.
    pub async fn ready_at(&self, endpoint: &Endpoint) -> Result<Readiness, Error> {
        // The route needs no credentials, so an arbitrary endpoint does not receive them.
        let security = Security { tls: self.shared.tls(), credentials: None };
        let endpoint =
            endpoint.clone().with_tls(endpoint.is_tls() || self.endpoints().any(Endpoint::is_tls));
        Self::with_security(&[endpoint], self.options, security)?.ready().await
    }

    /// Returns the metrics of the node, in the Prometheus text format.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn metrics(&self) -> Result<String, Error> {
        let call = Call::new(Method::GET, "/metrics".into(), RetrySafety::Read);
        let answer = self.execute_on_endpoints(&call, is_success).await?;
        Ok(String::from_utf8_lossy(&answer.body).into_owned())
    }

    /// Starts to move all replicas away from a node. Returns the server's response about the progress.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn drain_node(&self, node: &str) -> Result<serde_json::Value, Error> {
        let target = format!("/v1/cluster/nodes/{}/drain", wire::encode_segment(node.as_bytes()));
        let mut call = Call::new(Method::POST, target, RetrySafety::NotIdempotent)
            .header(http::header::CONTENT_TYPE, HeaderValue::from_static(wire::JSON));
        call.body = bytes::Bytes::from_static(b"{}");
        self.change(&call).await
    }

    /// Starts the removal of a node. Returns the server's response about the progress.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn remove_node(&self, node: &str) -> Result<serde_json::Value, Error> {
        let target = format!("/v1/cluster/nodes/{}", wire::encode_segment(node.as_bytes()));
        self.change(&Call::new(Method::DELETE, target, RetrySafety::NotIdempotent)).await
    }

    /// Forms a cluster from the node at the endpoint and the other nodes that it knows and that wait for a cluster. Returns the id of the
    /// cluster. Use a client with one endpoint: of several, the first one that responds receives the request.
    ///
    /// # Errors
    /// See [`Error`]. The node already has a cluster, or too few nodes agreed before the deadline. In this case they may still form it.
    pub async fn init_cluster(&self) -> Result<String, Error> {
        #[derive(serde::Deserialize)]
        struct Formed {
            cluster_id: String,
        }

        let mut call =
            Call::new(Method::POST, "/v1/cluster/init".into(), RetrySafety::NotIdempotent)
                .header(http::header::CONTENT_TYPE, HeaderValue::from_static(wire::JSON));
        // Founders may take long to agree, so the node must know the deadline.
        call.bounded = true;
        call.body = bytes::Bytes::from_static(b"{}");
        let answer = self.execute_on_endpoints(&call, is_success).await?;
        let formed: Formed = self.decode(&call, &answer, |answer| wire::json(&answer.body))?;
        Ok(formed.cluster_id)
    }

    async fn change(&self, call: &Call) -> Result<serde_json::Value, Error> {
        let answer = self.execute(call, is_success).await?;
        Ok(serde_json::from_slice(&answer.body).unwrap_or_default())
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
    async fn execute_on_endpoints(
        &self,
        call: &Call,
        accepts: fn(StatusCode) -> bool,
    ) -> Result<Answer, Error> {
        let bounds = Bounds::new(self.options, self.options.timeout);
        let execute = || call::execute(&self.pools, &self.retries, bounds, call, accepts);
        match &self.tokens {
            None => execute().await,
            Some(tokens) => {
                Box::pin(tokens.execute(&self.shared, (bounds, call.safety), execute)).await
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
                Box::pin(tokens.execute(&self.shared, (bounds, call.safety), execute)).await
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
            _ => call::execute(&self.pools, &self.retries, bounds, call, accepts).await,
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
        call::execute(&[pool], &Retries::new(BUDGET), bounds, call, accepts).await
    }

    /// Whether health checks find a node that hangs, so that slow calls need not keep time for another node.
    pub(crate) fn is_monitored(&self) -> bool {
        self.routing.as_ref().is_some_and(|routing| routing.is_monitored())
    }

    pub(crate) fn is_gateway(&self) -> bool {
        self.routing.as_ref().is_some_and(|routing| routing.settings.mode == Mode::Gateway)
    }

    pub(crate) fn requester(&self) -> Requester<'_> {
        self.requester_for(Envelope::new(self.options.timeout))
    }

    pub(crate) fn requester_for<'a>(&'a self, envelope: Envelope<'a>) -> Requester<'a> {
        let bounds = Bounds::new(self.options, envelope.timeout);
        let keeps_credentials = self.sessions.is_some() && self.tokens.is_none();
        let credentials = keeps_credentials.then(|| self.shared.credentials()).flatten();
        Requester { client: self, envelope, bounds, credentials }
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

impl Drop for Client {
    fn drop(&mut self) {
        if let Some(routing) = &self.routing {
            routing.stop();
        }
    }
}

pub(crate) fn is_success(status: StatusCode) -> bool {
    status.is_success()
}
