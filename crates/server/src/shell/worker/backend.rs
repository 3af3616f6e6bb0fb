//! The API's backend: hands requests to the worker that owns their shard, on this thread or another.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use ringfort_api::diagnostics::{Inquiry, InquiryAnswers};
use ringfort_api::{
    Administration, Budget, ClusterUpdate, Keys, MetricsFormat, Observation, QuotasReport,
    Reservation, Serving, Stream, Watching,
};
use ringfort_auth::{Authenticator, Caller, Change, Receipt, Token};
use ringfort_listener::clock;
use ringfort_node::{KeyRequest, Layout};
use ringfort_request::{
    BackupCall, Batch, BatchResults, ChangeOptions, ChangeOutcome, ClusterChange, Code, Context,
    DeleteRange, Follow, Get, GetResult, Limits, List, Operation, OperationResult, Page,
    QuotaChange, RangeDeleted, ReadyCheck, Refusal, RequestResult, Response, Scan, SettingsUpdate,
    ShardRequest, Stages, StreamAnswer, StreamRead, Watch, Write,
};
use ringfort_status::backups::{BackupsView, ScheduleUpdate};
use ringfort_status::diagnostics::{LocksView, QueuesView};
use ringfort_status::{ClusterReport, Resources, Room};
use ringfort_types::{ClusterId, Key, Monotonic, NodeNumber, Outcome, SessionId, ShardId};

use crate::metrics::{self, UnreadyMetrics};
use crate::services::cluster::{self, inquiries};
use crate::services::handles::{Shards, Watches};
use crate::services::redis::http::HttpBlocks;
use crate::services::{accounts, backups, mirror, quotas};
use crate::shell::cluster::view;
use crate::shell::worker::host::Host;
use crate::shell::worker::starting::Starting;
use crate::shell::worker::streams::NodeStream;
use crate::shell::worker::unavailable::{explained, explained_listing};
use crate::shell::worker::{locks, queues, readiness, scrape};

/// The backend of the client connections of one thread. A node that starts has the same type, so that the API is compiled only once for both.
pub(crate) struct NodeBackend {
    node: Node,
    /// Of the call that has just returned.
    stages: Cell<Stages>,
    redis: HttpBlocks,
}

enum Node {
    Starting(Box<Starting>),
    Running(Rc<Host>),
}

impl NodeBackend {
    pub(crate) fn new(host: Rc<Host>) -> Self {
        Self { node: Node::Running(host), stages: Cell::default(), redis: HttpBlocks::default() }
    }

    pub(crate) fn starting(starting: Starting) -> Self {
        Self {
            node: Node::Starting(Box::new(starting)),
            stages: Cell::default(),
            redis: HttpBlocks::default(),
        }
    }

    /// What this node says about itself.
    pub(crate) async fn answer(&self, host: &Host, inquiry: Inquiry) -> Bytes {
        host.shared.info.diagnostics.answer(self, &crate::build_info(), inquiry).await
    }

    /// The worker's host, or the refusal of a read while the node starts.
    fn host(&self) -> Result<&Rc<Host>, Refusal> {
        match &self.node {
            Node::Starting(starting) => Err(starting.not_yet()),
            Node::Running(host) => Ok(host),
        }
    }

    fn host_for_write(&self) -> Result<&Rc<Host>, Refusal> {
        self.host().map_err(|refusal| refusal.with_outcome(Outcome::NotApplied))
    }

    fn running(&self) -> Option<&Rc<Host>> {
        if let Node::Running(host) = &self.node { Some(host) } else { None }
    }

    /// Has a worker execute a request, on this thread or another.
    async fn execute(
        &self,
        host: &Host,
        worker: usize,
        context: &Context,
        request: KeyRequest,
    ) -> RequestResult {
        let (result, stages) = host.send_to(worker, context, request).await;
        self.stages.set(stages);
        result
    }

    /// Executes a request that may span shards.
    async fn execute_many(
        &self,
        host: &Host,
        context: &Context,
        request: KeyRequest,
    ) -> RequestResult {
        let (result, stages) = host.send(context, request).await;
        self.stages.set(stages);
        result
    }
}

/// Which worker owns a shard.
fn worker_of(host: &Host, shard: ShardId) -> usize {
    host.shared.layout().worker_of(shard)
}

impl Keys for NodeBackend {
    async fn get(&self, context: &Context, get: Get) -> Result<GetResult, Refusal> {
        let host = self.host()?;
        let shard = host.shard_of(&get.key);
        let got = self.execute(host, worker_of(host, shard), context, KeyRequest::Get(get)).await;
        got.and_then(Response::into_read).map_err(|refusal| explained(host, shard, refusal))
    }

    async fn write(&self, context: &Context, write: Write) -> Result<OperationResult, Refusal> {
        let host = self.host_for_write()?;
        let shard = host.shard_of(write.operation.key());
        let written =
            self.execute(host, worker_of(host, shard), context, KeyRequest::Write(write)).await;
        written
            .and_then(Response::into_operation)
            .map_err(|refusal| explained(host, shard, refusal))
    }

    async fn batch(&self, context: &Context, batch: Batch) -> Result<BatchResults, Refusal> {
        let host = self.host_for_write()?;
        let shards: Vec<_> =
            batch.operations.iter().map(|operation| host.shard_of(operation.key())).collect();
        let first = shards.first().copied().unwrap_or(ShardId(0));
        let answers = self
            .execute_many(host, context, KeyRequest::Batch(batch))
            .await
            .and_then(Response::into_batch);
        let answers = answers.map_err(|refusal| explained(host, first, refusal))?;
        let explain = |(answer, shard): (Result<_, Refusal>, _)| {
            answer.map_err(|refusal| explained(host, shard, refusal))
        };
        Ok(answers.into_iter().zip(shards).map(explain).collect())
    }

    async fn txn(&self, context: &Context, txn: Batch) -> Result<BatchResults, Refusal> {
        let host = self.host_for_write()?;
        let checks =
            txn.operations.iter().filter(|it| matches!(it, Operation::Check { .. })).count();
        let results = self.execute_many(host, context, KeyRequest::Txn(txn)).await;
        let results = results.and_then(Response::into_batch);
        let results = results.map_err(|refusal| explained_listing(host, refusal))?;
        Ok(results.into_iter().skip(checks).collect())
    }

    async fn open_session(&self, context: &Context) -> Result<SessionId, Refusal> {
        let host = self.host_for_write()?;
        let random = ringfort_listener::random::u64().map_err(|error| {
            Refusal::not_applied(Code::Internal, format!("no random number for a session: {error}"))
        })?;
        let (cluster, user) = (host.shared.info.cluster_id, &context.principal);
        let random = host.shared.mirror.unlike_other_cluster(random, cluster, user);
        // Nothing is stored until the session's first write.
        Ok(SessionId::issue(random, cluster, user))
    }

    async fn list(&self, context: &Context, list: List) -> Result<Page, Refusal> {
        let host = self.host()?;
        let page = self
            .execute_many(host, context, KeyRequest::List(list))
            .await
            .and_then(Response::into_page);
        page.map_err(|refusal| explained_listing(host, refusal))
    }

    async fn delete_range(
        &self,
        context: &Context,
        delete: DeleteRange,
    ) -> Result<RangeDeleted, Refusal> {
        let host = self.host_for_write()?;
        let deleted = self.execute_many(host, context, KeyRequest::DeleteRange(delete)).await;
        deleted
            .and_then(Response::into_range_deleted)
            .map_err(|refusal| explained_listing(host, refusal))
    }

    async fn watch(&self, _: &Context, watch: &Watch) -> Result<Box<dyn Watching>, Refusal> {
        Ok(Box::new(self.host()?.open_watch(watch)?))
    }

    async fn read_stream(
        &self,
        context: &Context,
        name: &Key,
        read: StreamRead,
        wait: Duration,
    ) -> Result<StreamAnswer, Refusal> {
        let host = self.host()?;
        let shard = host.shard_of(name);
        let (follow, expected) = read.to_shard(shard);
        let read = self.execute_many(host, context, Follow { wait, ..follow }.into()).await;
        expected.answer(read).map_err(|refusal| explained(host, shard, refusal))
    }

    async fn redis(
        &self,
        context: &Context,
        caller: &Caller,
        database: u32,
        commands: &[u8],
    ) -> Result<Bytes, Refusal> {
        let host = self.host_for_write()?;
        self.redis.run(host, &self.stages, (context, caller), database, commands).await
    }

    fn take_stages(&self) -> Stages {
        self.stages.take()
    }

    fn scan(&self, scan: Scan) -> Box<dyn Stream + '_> {
        match self.running() {
            Some(host) => Box::new(NodeStream::new(host, scan)),
            None => ringfort_api::scan_by_pages(self, scan),
        }
    }
}

impl Administration for NodeBackend {
    async fn cluster(&self, context: &Context) -> Result<ClusterReport, Refusal> {
        view::with_reports(self.host()?, context.deadline).await
    }

    async fn inquire(
        &self,
        context: &Context,
        inquiry: Inquiry,
    ) -> Result<InquiryAnswers, Refusal> {
        let host = &**self.host()?;
        let mut answers = inquiries::ask_others(host, context.deadline, inquiry).await?;
        answers.push((self.own_name(), Ok(self.answer(host, inquiry).await)));
        answers.sort_by(|(one, _), (other, _)| one.cmp(other));
        Ok(answers)
    }

    async fn change_cluster(
        &self,
        context: &Context,
        change: ClusterChange,
        options: ChangeOptions,
    ) -> Result<ChangeOutcome, Refusal> {
        let host = &**self.host_for_write()?;
        cluster::changes::change(host, context, change, options).await
    }

    async fn change_settings(
        &self,
        context: &Context,
        update: SettingsUpdate,
        options: ChangeOptions,
    ) -> Result<ChangeOutcome, Refusal> {
        let host = &**self.host_for_write()?;
        cluster::changes::change_settings(host, context, &update, options).await
    }

    async fn update_cluster(
        &self,
        context: &Context,
        update: ClusterUpdate,
        options: ChangeOptions,
    ) -> Result<ChangeOutcome, Refusal> {
        let host = &**self.host_for_write()?;
        cluster::changes::update(host, context, update, options).await
    }

    async fn init_cluster(&self, context: &Context) -> Result<ClusterId, Refusal> {
        match &self.node {
            Node::Starting(starting) => starting.init_cluster(context).await,
            Node::Running(host) => Err(view::refuse_init(host)),
        }
    }

    async fn change_accounts(
        &self,
        context: &Context,
        caller: &Caller,
        change: Change,
    ) -> Result<Receipt, Refusal> {
        let host = &**self.host_for_write()?;
        mirror::accounts::change(host, context, caller, &change).await
    }

    async fn backup(&self, context: &Context, call: BackupCall) -> Result<Bytes, Refusal> {
        let host = &**self.host()?;
        mirror::answer_call(host, context, call).await
    }

    fn is_slow(&self) -> bool {
        self.host().is_ok_and(|host| host.shared.is_slow.load(Ordering::Relaxed))
    }

    async fn schedule(
        &self,
        context: &Context,
        new: Option<ScheduleUpdate>,
    ) -> Result<BackupsView, Refusal> {
        let host = &**self.host()?;
        backups::schedule::answer(host, context, new).await
    }

    async fn quotas(&self, _context: &Context) -> Result<QuotasReport, Refusal> {
        quotas::requests::report(&**self.host()?).await
    }

    async fn change_quotas(
        &self,
        context: &Context,
        change: QuotaChange,
        is_confirmed: bool,
    ) -> Result<bool, Refusal> {
        let host = &**self.host_for_write()?;
        Box::pin(quotas::requests::change(host, self, context, &change, is_confirmed)).await
    }

    async fn mirror(
        &self,
        context: &Context,
        command: Option<(ringfort_mirror::Command, bool)>,
    ) -> Result<ringfort_mirror::Status, Refusal> {
        let host = &**self.host()?;
        mirror::answer(host, context, command).await
    }

    async fn issue_token(&self, context: &Context, caller: &Caller) -> Result<Token, Refusal> {
        let host = &**self.host_for_write()?;
        accounts::changes::issue_token(host, context.deadline, caller).await
    }
}

impl Serving for NodeBackend {
    fn now(&self) -> Monotonic {
        clock::now()
    }

    fn limits(&self) -> Limits {
        match &self.node {
            Node::Starting(starting) => starting.limits,
            Node::Running(host) => host.shared.info.limits,
        }
    }

    fn authenticator(&self) -> &Authenticator {
        match &self.node {
            Node::Starting(starting) => starting.authenticator(),
            Node::Running(host) => &host.shared.accounts.authenticator,
        }
    }

    async fn readiness(&self) -> Vec<ReadyCheck> {
        match &self.node {
            Node::Starting(starting) => starting.readiness(),
            Node::Running(host) => readiness::all(host).await,
        }
    }

    async fn caught_up(&self) -> Option<ReadyCheck> {
        Some(readiness::caught_up(self.running()?).await)
    }

    async fn metrics(&self, format: MetricsFormat) -> String {
        if let Some(host) = self.running()
            && let Ok(all) = scrape::metrics(host, format).await
        {
            return all;
        }
        let is_stuck = self.running().is_some_and(|host| host.watchdog.check(None).is_err());
        // The node starts, or a worker hangs. Unknown figures are left out, because zero keys would look like a loss.
        metrics::write(UnreadyMetrics { is_stuck }, format)
    }

    fn budget(&self) -> Budget {
        self.running().map_or_default(|host| host.inflight.clone())
    }

    fn admit(&self, bytes: usize) -> Result<Reservation, Refusal> {
        match &self.node {
            Node::Starting(starting) => starting.admit(bytes).map(|()| Reservation::default()),
            Node::Running(host) => host.inflight.admit(bytes),
        }
    }

    fn observe(&self, observation: Observation) {
        if let Some(host) = self.running() {
            host.requests.borrow_mut().observe(observation);
        }
    }

    fn observe_piped(&self, requests: usize) {
        if let Some(host) = self.running() {
            host.requests.borrow_mut().observe_piped(requests);
        }
    }

    fn own_name(&self) -> String {
        self.running().map_or_default(|host| host.shared.info.node_id.to_string())
    }

    fn node_name(&self, node: NodeNumber) -> Option<String> {
        self.running()?.shared.map().name_of(node).map(|id| id.to_string())
    }

    fn resources(&self) -> Resources {
        let Some(shared) = self.running().map(|host| &host.shared) else {
            return Resources::default();
        };
        let (disk, memory) = (shared.disk_space.figures(), shared.memory.figures());
        let room = |free_bytes, reserve_bytes, full| Room { free_bytes, reserve_bytes, full };
        Resources {
            disk: disk.free.map(|free| room(free, disk.reserve, disk.is_full)),
            memory: memory.free().map(|free| room(free, memory.reserve, memory.is_full)),
            streams_warning: shared.streams_warning(),
            slowest_sync_us: shared
                .log_stats
                .slowest_sync(clock::now())
                .as_micros()
                .try_into()
                .ok(),
            certificate_warnings: shared.certificates.warnings(),
            expired_certificates: shared.certificates.expired(),
        }
    }

    async fn locks(&self) -> LocksView {
        let Some(host) = self.running() else { return LocksView::default() };
        locks::view(host).await
    }

    async fn queues(&self) -> QueuesView {
        let Some(host) = self.running() else { return QueuesView::default() };
        queues::view(host).await
    }

    fn shard_of(&self, key: &Key) -> ShardId {
        match &self.node {
            Node::Starting(starting) => {
                Layout { shards: starting.shards, workers: 1 }.shard_of(key)
            }
            Node::Running(host) => host.shard_of(key),
        }
    }
}
