//! Calls for programs that pass on the requests of others, such as the router.

pub(crate) mod pages;
pub(crate) mod scan;

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_LENGTH, HOST};
use http::{HeaderMap, StatusCode};
use ringfort_request::{
    Batch, BatchResults, ChangeOptions, ChangeOutcome, ClusterChange, Get, GetResult, List,
    OperationResult, Page, SettingsUpdate, Write,
};
use ringfort_retry::RetrySafety;
use ringfort_types::{Code, Key, Refusal, SessionId, ShardId};
use tokio::sync::Semaphore;

use crate::calls::changes;
use crate::calls::envelope::Envelope;
use crate::calls::range_delete::{DeletedPart, RangeDelete};
use crate::calls::requests::Requester;
use crate::calls::watch_lines::WatchLines;
use crate::client::{Client, is_success};
use crate::encoding::call::Call;
use crate::gateway::pages::Pages;
use crate::routing::Health;

/// Headers that concern one connection (RFC 9110, section 7.6.1).
const HOP_BY_HOP: [&str; 9] = [
    "connection",
    "expect",
    "keep-alive",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// A client with the request types of a node; see [`Builder::build_gateway`](crate::Builder::build_gateway).
///
/// A write keeps its identity, or gets one from a session of its scope.
///
/// # Errors
/// Calls return the refusal of the last node with the outcome of all attempts. Without a reachable node, they fail at once with
/// `unavailable`.
pub struct Gateway {
    pub(crate) client: Client,
    pub(crate) pages: Pages,
    /// A place for each stream. A panic releases it.
    pub(crate) streams: AssertUnwindSafe<Semaphore>,
}

impl Gateway {
    /// Reads one key.
    pub async fn get(&self, envelope: Envelope<'_>, get: &Get) -> Result<GetResult, Refusal> {
        let envelope = envelope.with_max_staleness(get.max_staleness);
        Ok(self.client.requester_for(envelope).get(&get.key, get.consistency).await?)
    }

    /// Opens a watch at any node, with the router's own types. They may change.
    #[doc(hidden)]
    pub async fn forward_watch(
        &self,
        envelope: Envelope<'_>,
        watch: &ringfort_request::Watch,
    ) -> Result<WatchLines, Refusal> {
        Ok(self.client.requester_for(envelope).watch(watch).await?.relayed())
    }

    /// Writes one key.
    pub async fn write(
        &self,
        envelope: Envelope<'_>,
        write: &Write,
    ) -> Result<OperationResult, Refusal> {
        let requester = self.client.requester_for(envelope);
        if write.operation.condition().value().is_none() {
            return Ok(requester.write(&write.operation, &write.identity).await?);
        }
        // Over HTTP, only a batch can have a condition on the value.
        let operations = std::slice::from_ref(&write.operation);
        let result = Box::pin(requester.batch(operations, false, &write.identity)).await?.pop();
        let missing = || Refusal::unknown(Code::Internal, "the node's answer has no result");
        result.ok_or_else(missing)?
    }

    /// Executes several operations.
    pub async fn batch(
        &self,
        envelope: Envelope<'_>,
        batch: &Batch,
    ) -> Result<BatchResults, Refusal> {
        let requester = self.client.requester_for(envelope);
        Ok(Box::pin(requester.batch(&batch.operations, batch.atomic, &batch.identity)).await?)
    }

    /// Executes a transaction. Its checks precede its other operations.
    pub async fn txn(&self, envelope: Envelope<'_>, txn: &Batch) -> Result<BatchResults, Refusal> {
        let requester = self.client.requester_for(envelope);
        let results = Box::pin(requester.txn(&txn.operations, &txn.identity)).await?;
        Ok(results.into_iter().map(Ok).collect())
    }

    /// Returns one page of a listing of keys.
    pub async fn list(&self, envelope: Envelope<'_>, list: &List) -> Result<Page, Refusal> {
        let requester = self.client.requester_for(envelope.with_max_staleness(list.max_staleness));
        let (page, staleness_ms) = requester.list(&self.pages.query(list)?, list.reverse).await?;
        Ok(self.pages.cut(list, page, staleness_ms))
    }

    /// Deletes a part of a range, with the router's own types. They may change.
    #[doc(hidden)]
    pub async fn forward_delete_range(
        &self,
        envelope: Envelope<'_>,
        delete: &ringfort_request::DeleteRange,
    ) -> Result<DeletedPart, Refusal> {
        let requester = self.client.requester_for(envelope);
        Ok(requester.delete_part(&RangeDelete::of(delete), None, &delete.identity).await?)
    }

    /// Opens a session for the caller's own use.
    pub async fn open_session(&self, envelope: Envelope<'_>) -> Result<SessionId, Refusal> {
        Ok(self.client.requester_for(envelope).open_session().await?)
    }

    /// Changes the cluster, as [`Client::change_cluster`] does.
    pub async fn change_cluster(
        &self,
        envelope: Envelope<'_>,
        change: &ClusterChange,
        options: ChangeOptions,
    ) -> Result<ChangeOutcome, Refusal> {
        self.change(envelope, changes::call_of(change, options)).await
    }

    /// Changes settings.
    ///
    /// # Errors
    /// As for [`Gateway::change_cluster`].
    pub async fn change_settings(
        &self,
        envelope: Envelope<'_>,
        update: &SettingsUpdate,
        options: ChangeOptions,
    ) -> Result<ChangeOutcome, Refusal> {
        self.change(envelope, changes::call_of_settings(update, options)).await
    }

    async fn change(
        &self,
        envelope: Envelope<'_>,
        mut call: crate::encoding::call::Call,
    ) -> Result<ChangeOutcome, Refusal> {
        let requester = self.client.requester_for(envelope);
        call.headers
            .extend(requester.call(call.method.clone(), String::new(), call.safety).headers);
        let answer = self.client.execute_for(requester.bounds, None, &call, is_success).await?;
        Ok(self.client.change_outcome(&call, &answer)?)
    }

    /// Sends any request to a healthy node, and returns the response whatever its status. GET and HEAD fail over to other nodes; other
    /// methods only if nothing was applied. Headers of the envelope replace those of the request. Hop-by-hop headers are removed in both
    /// directions.
    pub async fn send(
        &self,
        envelope: Envelope<'_>,
        request: http::Request<Bytes>,
    ) -> Result<http::Response<Bytes>, Refusal> {
        self.send_to(envelope, None, request).await
    }

    /// As [`Gateway::send`]. With the id of a node, the request goes only to that one, whatever its health.
    ///
    /// A [`Duration`] among its extensions replaces the query parameter `wait`, and is shortened for each further attempt.
    pub async fn send_to(
        &self,
        envelope: Envelope<'_>,
        node: Option<&str>,
        request: http::Request<Bytes>,
    ) -> Result<http::Response<Bytes>, Refusal> {
        let (mut head, body) = request.into_parts();
        let requester = Requester { credentials: None, ..self.client.requester_for(envelope) };
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str()).to_owned();
        let safety =
            if head.method.is_safe() { RetrySafety::Read } else { RetrySafety::NotIdempotent };
        let call = requester.call(head.method, target, safety);
        let mut call = Call { body, bounded: false, is_slow: true, is_raw: true, ..call };
        remove_hop_by_hop(&mut head.headers);
        for name in call.headers.iter().map(|(name, _)| name).chain(&[HOST, CONTENT_LENGTH]) {
            head.headers.remove(name);
        }
        if let Some(wait) = head.extensions.get::<Duration>() {
            let pairs = head
                .uri
                .query()
                .unwrap_or_default()
                .split('&')
                .filter(|pair| !pair.starts_with("wait="));
            call.target = format!("{}?{}", head.uri.path(), Vec::from_iter(pairs).join("&"));
            (call.waits_until, call.bounded) = (Some(tokio::time::Instant::now() + *wait), true);
        }
        call.headers.extend(head.headers.iter().map(|(name, value)| (name.clone(), value.clone())));
        let accepts = |status| status != StatusCode::SERVICE_UNAVAILABLE;
        let answer = match node {
            Some(node) => {
                self.client.execute_on_node(requester.bounds, node, &call, |_| true).await?
            }
            None => self.client.execute_for(requester.bounds, None, &call, accepts).await?,
        };
        let mut response = http::Response::new(answer.body);
        *response.status_mut() = answer.status;
        *response.headers_mut() = answer.headers;
        remove_hop_by_hop(response.headers_mut());
        Ok(response)
    }

    /// The health of the nodes and the map. This sends no request.
    #[must_use]
    pub fn health(&self) -> Health {
        self.client.health()
    }

    /// The shard of a key. `None`: there is no map yet.
    #[must_use]
    pub fn shard_of(&self, key: &Key) -> Option<ShardId> {
        self.client.routing.as_ref()?.shard_of(key)
    }

    /// The client, for calls in the gateway's own name.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }
}

fn remove_hop_by_hop(headers: &mut HeaderMap) {
    let lists: Vec<_> = headers.get_all(CONNECTION).iter().cloned().collect();
    let named = lists.iter().filter_map(|list| list.to_str().ok()).flat_map(|list| list.split(','));
    for name in named.chain(HOP_BY_HOP) {
        headers.remove(name.trim());
    }
}
