//! Calls about the cluster and its nodes: their state, readiness and metrics, and formation.

use std::time::SystemTime;

use http::{HeaderValue, Method, StatusCode};
use ringfort_request::status::{Formed, NodesDocument, Report};
use ringfort_retry::RetrySafety;
use serde::de::DeserializeOwned;

use crate::client::{Client, is_success};
use crate::cluster::{Cluster, Readiness, Route};
use crate::encoding::call::Call;
use crate::encoding::wire;
use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::security::Security;

fn is_readiness(status: StatusCode) -> bool {
    matches!(status, StatusCode::OK | StatusCode::SERVICE_UNAVAILABLE)
}

impl Client {
    /// Returns the state of the cluster, as the responding node knows it.
    ///
    /// # Errors
    /// See [`Error`]. The response of a node before version 0.4.0 is malformed.
    pub async fn cluster(&self) -> Result<Cluster, Error> {
        Ok(self.report().await?.0)
    }

    /// As [`Client::cluster`], with the caller's types for backups and mirror, and with the endpoint of the node that responded.
    ///
    /// # Errors
    /// See [`Client::cluster`].
    pub async fn report<Backups, Mirror>(
        &self,
    ) -> Result<(Report<Backups, Mirror>, Endpoint), Error>
    where
        Report<Backups, Mirror>: DeserializeOwned,
    {
        let call = Call::new(Method::GET, "/v1/cluster".into(), RetrySafety::Read);
        let answer = self.execute(&call, is_success).await?;
        let report = self
            .decode(&call, &answer, |answer| wire::json(&answer.body).and_then(Report::checked))?;
        Ok((report, answer.endpoint))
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
    pub async fn document<T: DeserializeOwned>(&self, target: &str) -> Result<T, Error> {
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
    /// No node responds.
    pub async fn caught_up(&self) -> Result<Readiness, Error> {
        self.readiness("/readyz?caught_up=true").await
    }

    /// Returns the time of a server's wall clock, rounded down to seconds.
    ///
    /// # Errors
    /// No server responds, or the response has no date.
    pub async fn server_time(&self) -> Result<SystemTime, Error> {
        let call = Call::new(Method::GET, "/readyz".into(), RetrySafety::Read);
        let answer = self.execute_on_endpoints(&call, is_readiness).await?;
        self.decode(&call, &answer, |answer| wire::date(answer).ok_or("the date is missing".into()))
    }

    async fn readiness(&self, target: &str) -> Result<Readiness, Error> {
        let call = Call::new(Method::GET, target.into(), RetrySafety::Read);
        let answer = self.execute_on_endpoints(&call, is_readiness).await?;
        Ok(Readiness::parse(answer.status == StatusCode::OK, &answer.body))
    }

    /// As [`Client::ready`], for the node at this endpoint.
    ///
    /// # Errors
    /// The node does not respond.
    pub async fn ready_at(&self, endpoint: &Endpoint) -> Result<Readiness, Error> {
        self.anonymous_at(endpoint)?.ready().await
    }

    /// As [`Client::caught_up`], for the node at this endpoint.
    ///
    /// # Errors
    /// The node does not respond.
    pub async fn caught_up_at(&self, endpoint: &Endpoint) -> Result<Readiness, Error> {
        self.anonymous_at(endpoint)?.caught_up().await
    }

    /// The checks of readiness need no credentials, so an arbitrary endpoint does not receive them.
    fn anonymous_at(&self, endpoint: &Endpoint) -> Result<Self, Error> {
        let security = Security { tls: self.shared.tls(), credentials: None };
        let endpoint =
            endpoint.clone().with_tls(endpoint.is_tls() || self.endpoints().any(Endpoint::is_tls));
        Self::with_security(&[endpoint], self.options, security)
    }

    /// Checks that a server answers, and accepts the client's credentials. It needs no permission.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn ping(&self) -> Result<(), Error> {
        let requester = self.requester();
        let call = requester.call(Method::GET, "/v1/cluster/nodes".into(), RetrySafety::Read);
        let call = call.named("ping");
        let answer = requester.execute(None, &call, is_success).await?;
        self.decode(&call, &answer, |answer| wire::json::<NodesDocument>(&answer.body).map(drop))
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

    /// Forms a cluster from the node at the endpoint and the other nodes that it knows and that wait for a cluster. Returns the id of the
    /// cluster. Use a client with one endpoint: of several, the first one that responds receives the request.
    ///
    /// # Errors
    /// See [`Error`]. The node already has a cluster, or too few nodes agreed before the deadline. In this case they may still form it.
    pub async fn init_cluster(&self) -> Result<String, Error> {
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
}
