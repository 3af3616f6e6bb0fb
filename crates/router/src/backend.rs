//! The API's backend: passes requests to the nodes, in the name of their caller.

use std::cell::Cell;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{HeaderValue, Request, Response};
use ringfort_api::{
    Administration, Budget, CLUSTER_FOR_ROUTERS, Keys, LocalFuture, MetricsFormat, Observation,
    Reservation, Serving, Stream, Upstream, Watching, is_multiplexed,
};
use ringfort_auth::{
    Authenticator, Caller, Change, FORWARDED_ANONYMOUS, Receipt, Token, forwarded_scope,
};
use ringfort_client::{Endpoint, Envelope, Gateway, GatewayScan, WatchLines};
use ringfort_listener::clock;
use ringfort_listener::metrics::encoding;
use ringfort_request::{
    Batch, BatchResults, ChangeOptions, ChangeOutcome, ClusterChange, Code, Context, DeleteRange,
    Get, GetResult, Limits, List, OperationResult, Page, RangeDeleted, ReadyCheck, Refusal, Scan,
    SettingsUpdate, Stage, Stages, Watch, WatchBatch, Write,
};
use ringfort_status::{ClusterReport, Resources};
use ringfort_types::{ClusterId, Key, Monotonic, NodeId, NodeNumber, SessionId, ShardId};

use crate::metrics::RouterMetrics;
use crate::shared::{Shared, WorkerState};
use crate::{readiness, view};

/// The longest time that a request waits for newer accounts.
const REFRESH_WAIT_MAX: Duration = Duration::from_secs(2);
/// The longest time that is reserved for a node's own timeout to arrive. It knows more about the outcome than the router.
const WAY_BACK_MAX: Duration = Duration::from_millis(100);

/// The backend of one worker's connections.
pub(crate) struct RouterBackend {
    pub(crate) shared: Arc<Shared>,
    pub(crate) number: usize,
    /// Of the call that has just returned.
    pub(crate) stages: Cell<Stages>,
}

impl RouterBackend {
    fn worker(&self) -> &WorkerState {
        &self.shared.workers[self.number]
    }

    fn gateway(&self) -> &Gateway {
        &self.worker().gateway
    }

    /// Admits a request, and makes its call.
    async fn forward<T>(
        &self,
        context: &Context,
        call: impl AsyncFnOnce(&Gateway, Envelope<'_>) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let WorkerState { admission, inflight, .. } = self.worker();
        let place = admission.enter(time_left(context.deadline), is_multiplexed(), inflight).await;
        let _place = place.inspect_err(|_| self.stages.set(Stages::default()))?;
        self.call(context, call).await
    }

    /// Makes the call of a request. The context's principal is the proof of its caller.
    async fn call<T>(
        &self,
        context: &Context,
        call: impl AsyncFnOnce(&Gateway, Envelope<'_>) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        self.stages.take();
        let proof = match &context.principal.0 {
            None => HeaderValue::from_static(FORWARDED_ANONYMOUS),
            Some(proof) => HeaderValue::from_str(proof).map_err(|error| {
                Refusal::not_applied(
                    Code::Internal,
                    format!("the caller cannot be forwarded: {error}"),
                )
            })?,
        };
        let began = clock::now();
        let (headers, unanswered) = ([(AUTHORIZATION, proof)], OnceLock::new());
        let envelope = Envelope::new(context.deadline.since(began))
            .with_trace(&context.trace)
            .with_headers(&headers)
            .with_scope(forwarded_scope(&context.principal))
            .noting_unanswered(&unanswered);
        // Boxed: idle connections and requests that are shed do not pay for its state.
        let result = Box::pin(call(self.gateway(), envelope)).await;
        self.stages.set(self.stages_of(clock::now().since(began), unanswered.into_inner()));
        result
    }

    /// The stages of a call that took this long. A router numbers nodes by their position in the health of its gateway.
    fn stages_of(&self, time: Duration, unanswered: Option<(Endpoint, Duration)>) -> Stages {
        let Some((endpoint, lost)) = unanswered else {
            return Stages::default().with(Stage::Forward, time);
        };
        let mut stages = Stages::default()
            .with(Stage::FindLeader, lost)
            .with(Stage::Forward, time.saturating_sub(lost));
        let position =
            self.gateway().health().nodes.iter().position(|node| node.endpoint == endpoint);
        stages.unanswered_by =
            position.and_then(|position| position.try_into().ok()).map(NodeNumber);
        stages
    }
}

impl Keys for RouterBackend {
    async fn get(&self, context: &Context, get: Get) -> Result<GetResult, Refusal> {
        self.forward(context, async |nodes, envelope| nodes.get(envelope, &get).await).await
    }

    async fn write(&self, context: &Context, write: Write) -> Result<OperationResult, Refusal> {
        self.forward(context, async |nodes, envelope| nodes.write(envelope, &write).await).await
    }

    async fn batch(&self, context: &Context, batch: Batch) -> Result<BatchResults, Refusal> {
        self.forward(context, async |nodes, envelope| nodes.batch(envelope, &batch).await).await
    }

    async fn txn(&self, context: &Context, txn: Batch) -> Result<BatchResults, Refusal> {
        self.forward(context, async |nodes, envelope| nodes.txn(envelope, &txn).await).await
    }

    async fn list(&self, context: &Context, list: List) -> Result<Page, Refusal> {
        self.forward(context, async |nodes, envelope| nodes.list(envelope, &list).await).await
    }

    async fn delete_range(
        &self,
        context: &Context,
        delete: DeleteRange,
    ) -> Result<RangeDeleted, Refusal> {
        let call = async |nodes: &Gateway, envelope: Envelope<'_>| {
            nodes.forward_delete_range(envelope, &delete).await
        };
        let part = self.forward(context, call).await?;
        let next_after =
            part.next_cursor.as_deref().map(ringfort_api::key_of_cursor).transpose()?;
        Ok(RangeDeleted { keys: part.deleted, next_after, replayed: part.replayed })
    }

    async fn watch(&self, context: &Context, watch: &Watch) -> Result<Box<dyn Watching>, Refusal> {
        let lines = self
            .call(context, async |nodes, envelope| nodes.forward_watch(envelope, watch).await)
            .await?;
        Ok(Box::new(RouterWatch(lines)))
    }

    fn take_stages(&self) -> Stages {
        self.stages.take()
    }

    fn scan(&self, scan: Scan) -> Box<dyn Stream + '_> {
        let scan = self.gateway().scan(scan.list, scan.keys_max);
        Box::new(RouterStream { backend: self, scan })
    }

    async fn open_session(&self, context: &Context) -> Result<SessionId, Refusal> {
        self.forward(context, async |nodes, envelope| nodes.open_session(envelope).await).await
    }
}

/// A watch at a node, which checks its permission.
struct RouterWatch(WatchLines);

impl Watching for RouterWatch {
    fn next(&mut self) -> LocalFuture<'_, WatchBatch> {
        Box::pin(self.0.next())
    }

    fn release(&mut self) {
        self.0.release();
    }
}

/// A stream from a node. Each item is admitted like a request.
struct RouterStream<'a> {
    backend: &'a RouterBackend,
    scan: GatewayScan<'a>,
}

impl Stream for RouterStream<'_> {
    fn next<'a>(&'a mut self, context: &'a Context) -> LocalFuture<'a, Result<Page, Refusal>> {
        Box::pin(async move {
            let next = async |_: &Gateway, envelope: Envelope<'_>| self.scan.next(envelope).await;
            self.backend.forward(context, next).await
        })
    }
}

impl Administration for RouterBackend {
    async fn cluster(&self, context: &Context) -> Result<ClusterReport, Refusal> {
        // The API needs the whole view also for a user who may see only nodes and shards.
        let path = if context.principal.0.is_some() { CLUSTER_FOR_ROUTERS } else { "/v1/cluster" };
        self.forward(context, async |nodes, envelope| view::fetch(nodes, envelope, path).await)
            .await
    }

    async fn change_cluster(
        &self,
        context: &Context,
        change: ClusterChange,
        options: ChangeOptions,
    ) -> Result<ChangeOutcome, Refusal> {
        self.forward(context, async |nodes, envelope| {
            nodes.change_cluster(envelope, &change, options).await
        })
        .await
    }

    async fn change_settings(
        &self,
        context: &Context,
        update: SettingsUpdate,
        options: ChangeOptions,
    ) -> Result<ChangeOutcome, Refusal> {
        self.forward(context, async |nodes, envelope| {
            nodes.change_settings(envelope, &update, options).await
        })
        .await
    }

    async fn update_cluster(
        &self,
        _: &Context,
        _: ringfort_api::ClusterUpdate,
        _: ChangeOptions,
    ) -> Result<ChangeOutcome, Refusal> {
        Err(only_relayed())
    }

    async fn init_cluster(&self, _: &Context) -> Result<ClusterId, Refusal> {
        Err(only_relayed())
    }

    async fn change_accounts(
        &self,
        _: &Context,
        _: &Caller,
        _: Change,
    ) -> Result<Receipt, Refusal> {
        Err(only_relayed())
    }

    async fn issue_token(&self, _: &Context, _: &Caller) -> Result<Token, Refusal> {
        Err(only_relayed())
    }
}

impl Serving for RouterBackend {
    fn now(&self) -> Monotonic {
        clock::now()
    }

    fn limits(&self) -> Limits {
        self.shared.options.limits
    }

    fn upstream(&self) -> Option<&dyn Upstream> {
        Some(self)
    }

    fn authenticator(&self) -> &Authenticator {
        &self.shared.accounts.authenticator
    }

    async fn readiness(&self) -> Vec<ReadyCheck> {
        readiness::checks(&self.shared)
    }

    async fn metrics(&self, format: MetricsFormat) -> String {
        encoding::write(RouterMetrics::gather(&self.shared), format)
    }

    fn budget(&self) -> Budget {
        self.worker().inflight.clone()
    }

    fn admit(&self, bytes: usize) -> Result<Reservation, Refusal> {
        self.worker().inflight.admit(bytes)
    }

    fn observe(&self, observation: Observation) {
        self.worker().figures().requests.observe(observation);
    }

    fn observe_piped(&self, requests: usize) {
        self.worker().figures().requests.observe_piped(requests);
    }

    fn own_name(&self) -> String {
        "router".to_owned()
    }

    fn node_name(&self, number: NodeNumber) -> Option<String> {
        let node = self.gateway().health().nodes.into_iter().nth(number.0.into())?;
        Some(node.id.unwrap_or_else(|| node.endpoint.authority()))
    }

    fn resources(&self) -> Resources {
        Resources {
            certificate_warnings: self.shared.certificates.warnings(),
            expired_certificates: self.shared.certificates.expired(),
            ..Resources::default()
        }
    }

    /// Without a map, a shard that no view has: the API answers `unavailable`.
    fn shard_of(&self, key: &Key) -> ShardId {
        self.gateway().shard_of(key).unwrap_or(ShardId(u32::MAX))
    }
}

impl Upstream for RouterBackend {
    fn refresh_accounts(&self, deadline: Monotonic) -> LocalFuture<'_, ()> {
        Box::pin(async move {
            let refresh = self.shared.accounts.refresh(self.gateway(), clock::now());
            // Otherwise the present copy decides, for as long as it is trusted.
            let _ =
                tokio::time::timeout(REFRESH_WAIT_MAX.min(time_left(deadline) / 2), refresh).await;
        })
    }

    fn relay<'a>(
        &'a self,
        context: &'a Context,
        node: Option<&'a NodeId>,
        mut request: Request<Bytes>,
        wait: Duration,
    ) -> LocalFuture<'a, Result<Response<Bytes>, Refusal>> {
        let send = async move |nodes: &Gateway, envelope: Envelope<'_>| {
            let left = time_left(context.deadline).saturating_sub(wait);
            let timeout_ms = (left - WAY_BACK_MAX.min(left / 10)).as_millis().max(1);
            let timeout_ms = u64::try_from(timeout_ms).unwrap_or(u64::MAX);
            request.headers_mut().insert("ringfort-timeout-ms", timeout_ms.into());
            if !wait.is_zero() {
                request.extensions_mut().insert(wait);
            }
            nodes.send_to(envelope, node.map(NodeId::as_str), request).await
        };
        // A request that waits counts among the watchers.
        if wait.is_zero() {
            Box::pin(self.forward(context, send))
        } else {
            Box::pin(self.call(context, send))
        }
    }
}

fn time_left(deadline: Monotonic) -> Duration {
    deadline.since(clock::now())
}

/// These requests exist only over HTTP, and the API gives them to [`Upstream::relay`].
fn only_relayed() -> Refusal {
    Refusal::not_applied(Code::Internal, "the request was not relayed to a node")
}
