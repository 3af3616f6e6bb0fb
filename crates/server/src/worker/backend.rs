//! The API's backend: hands requests to the worker that owns their shard, on this thread or another.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_api::diagnostics::{Inquiry, InquiryAnswers, LocksView};
use ringfort_api::{
    Administration, BackupsView, ClusterReport, ClusterUpdate, Keys, MetricsFormat, Observation,
    Resources, Room, Schedule, Serving, Stream, Watching,
};
use ringfort_auth::{Authenticator, Caller, Change, Receipt, Token};
use ringfort_listener::clock;
use ringfort_listener::inflight::BytesInFlight;
use ringfort_node::KeyRequest;
use ringfort_request::{
    BackupCall, Batch, BatchResults, ChangeOutcome, ClusterChange, Context, DeleteRange, Follow,
    Followed, Get, GetResult, Limits, List, Messages, Operation, OperationResult, Page,
    RangeDeleted, ReadyCheck, Refusal, RequestResult, Response, Scan, SettingsUpdate, Stages,
    StreamRead, Watch, Write,
};
use ringfort_types::{ClusterId, Key, Monotonic, NodeNumber, Outcome, SessionId, ShardId};

use crate::cluster::{
    account_changes, catalog_waits, cluster_changes, inquiries, recovery, upgrade, view,
};
use crate::worker::host::Host;
use crate::worker::streams::NodeStream;
use crate::worker::unavailable::{explained, explained_listing};
use crate::worker::watches::NodeWatch;
use crate::worker::{locks, readiness, scrape};
use crate::{backups, mirror};

/// The backend of the client connections of one worker's thread.
pub(crate) struct NodeBackend {
    host: Rc<Host>,
    /// Of the call that has just returned.
    stages: Cell<Stages>,
}

impl NodeBackend {
    pub(crate) fn new(host: Rc<Host>) -> Self {
        Self { host, stages: Cell::default() }
    }

    /// What this node says about itself.
    pub(crate) async fn answer(&self, inquiry: Inquiry) -> Bytes {
        self.host.shared.info.diagnostics.answer(self, &crate::build_info(), inquiry).await
    }

    /// Has a worker execute a request, on this thread or another.
    async fn execute(
        &self,
        worker: usize,
        context: &Context,
        request: KeyRequest,
    ) -> RequestResult {
        let executing = if worker == self.host.number {
            self.host.execute(context, request)
        } else {
            let outcome = request.is_write().then_some(Outcome::NotApplied);
            let context = context.clone();
            let execute = move |host: &Host| host.execute(&context, request);
            self.host
                .on_host(worker, execute)
                .await
                .map_err(|refusal| Refusal { outcome, ..refusal })?
        };
        let (result, stages) = executing.result().await;
        self.stages.set(stages);
        result
    }

    /// Executes a request that may span shards.
    async fn execute_many(&self, context: &Context, request: KeyRequest) -> RequestResult {
        let worker = self.host.shared.layout().worker_for(&request);
        self.execute(worker.unwrap_or(self.host.number), context, request).await
    }

    /// Which worker owns a shard.
    fn worker_of(&self, shard: ShardId) -> usize {
        self.host.shared.layout().worker_of(shard)
    }
}

impl Keys for NodeBackend {
    async fn get(&self, context: &Context, get: Get) -> Result<GetResult, Refusal> {
        let shard = self.host.shard_of(&get.key);
        let got = self.execute(self.worker_of(shard), context, KeyRequest::Get(get)).await;
        got.and_then(Response::into_read).map_err(|refusal| explained(&self.host, shard, refusal))
    }

    async fn write(&self, context: &Context, write: Write) -> Result<OperationResult, Refusal> {
        let shard = self.host.shard_of(write.operation.key());
        let written = self.execute(self.worker_of(shard), context, KeyRequest::Write(write)).await;
        written
            .and_then(Response::into_operation)
            .map_err(|refusal| explained(&self.host, shard, refusal))
    }

    async fn batch(&self, context: &Context, batch: Batch) -> Result<BatchResults, Refusal> {
        let shards: Vec<_> =
            batch.operations.iter().map(|operation| self.host.shard_of(operation.key())).collect();
        let first = shards.first().copied().unwrap_or(ShardId(0));
        let answers = self
            .execute_many(context, KeyRequest::Batch(batch))
            .await
            .and_then(Response::into_batch);
        let answers = answers.map_err(|refusal| explained(&self.host, first, refusal))?;
        let explain = |(answer, shard): (Result<_, Refusal>, _)| {
            answer.map_err(|refusal| explained(&self.host, shard, refusal))
        };
        Ok(answers.into_iter().zip(shards).map(explain).collect())
    }

    async fn txn(&self, context: &Context, txn: Batch) -> Result<BatchResults, Refusal> {
        let checks =
            txn.operations.iter().filter(|it| matches!(it, Operation::Check { .. })).count();
        let results = self.execute_many(context, KeyRequest::Txn(txn)).await;
        let results = results.and_then(Response::into_batch);
        let results = results.map_err(|refusal| explained_listing(&self.host, refusal))?;
        Ok(results.into_iter().skip(checks).collect())
    }

    async fn open_session(&self, context: &Context) -> Result<SessionId, Refusal> {
        catalog_waits::open_session(&self.host, context).await
    }

    async fn list(&self, context: &Context, list: List) -> Result<Page, Refusal> {
        let page =
            self.execute_many(context, KeyRequest::List(list)).await.and_then(Response::into_page);
        page.map_err(|refusal| explained_listing(&self.host, refusal))
    }

    async fn delete_range(
        &self,
        context: &Context,
        delete: DeleteRange,
    ) -> Result<RangeDeleted, Refusal> {
        let deleted = self.execute_many(context, KeyRequest::DeleteRange(delete)).await;
        deleted
            .and_then(Response::into_range_deleted)
            .map_err(|refusal| explained_listing(&self.host, refusal))
    }

    async fn watch(&self, context: &Context, watch: &Watch) -> Result<Box<dyn Watching>, Refusal> {
        // An empty read waits for the feature level.
        self.execute_many(context, KeyRequest::Follow(Box::default())).await?;
        Ok(Box::new(NodeWatch::open(&self.host, watch)?))
    }

    async fn read_stream(
        &self,
        context: &Context,
        name: &Key,
        read: StreamRead,
        wait: Duration,
    ) -> Result<Messages, Refusal> {
        let (shard, wait_ms) =
            (self.host.shard_of(name), u64::try_from(wait.as_millis()).unwrap_or(u64::MAX));
        let follow = Follow { shard: shard.0, wait_ms, what: Some(Followed::Stream(read)) };
        let read = self.execute_many(context, KeyRequest::Follow(Box::new(follow))).await;
        read.and_then(Response::into_operation)
            .map_err(|refusal| explained(&self.host, shard, refusal))?
            .decode()
    }

    fn take_stages(&self) -> Stages {
        self.stages.take()
    }

    fn scan(&self, scan: Scan) -> Box<dyn Stream + '_> {
        Box::new(NodeStream::new(&self.host, scan))
    }
}

impl Administration for NodeBackend {
    async fn cluster(&self, _context: &Context) -> Result<ClusterReport, Refusal> {
        let report = view::cluster(&self.host).await?;
        let read = |host: &Host| (recovery::view::recoveries(host), upgrade::view(host));
        let (recoveries, upgrade) = self.host.on_host(0, read).await?;
        Ok(ClusterReport { recoveries, upgrade, ..report })
    }

    async fn inquire(
        &self,
        context: &Context,
        inquiry: Inquiry,
    ) -> Result<InquiryAnswers, Refusal> {
        let mut answers = inquiries::ask_others(&self.host, context, inquiry).await?;
        answers.push((self.own_name(), Ok(self.answer(inquiry).await)));
        answers.sort_by(|(one, _), (other, _)| one.cmp(other));
        Ok(answers)
    }

    async fn change_cluster(
        &self,
        context: &Context,
        change: ClusterChange,
        dry_run: bool,
    ) -> Result<ChangeOutcome, Refusal> {
        cluster_changes::change(&self.host, context, change, dry_run).await
    }

    async fn change_settings(
        &self,
        context: &Context,
        update: SettingsUpdate,
        dry_run: bool,
    ) -> Result<ChangeOutcome, Refusal> {
        cluster_changes::change_settings(&self.host, context, &update, dry_run).await
    }

    async fn update_cluster(
        &self,
        context: &Context,
        update: ClusterUpdate,
        dry_run: bool,
    ) -> Result<ChangeOutcome, Refusal> {
        cluster_changes::update(&self.host, context, update, dry_run).await
    }

    async fn init_cluster(&self, _context: &Context) -> Result<ClusterId, Refusal> {
        Err(view::refuse_init(&self.host))
    }

    async fn change_accounts(
        &self,
        context: &Context,
        caller: &Caller,
        change: Change,
    ) -> Result<Receipt, Refusal> {
        let store = account_changes::change(&self.host, context.deadline, Some(caller), &change);
        mirror::accounts::on_primary(&self.host, context, &change, store).await
    }

    async fn backup(&self, context: &Context, call: BackupCall) -> Result<Bytes, Refusal> {
        backups::calls::answer(&self.host, context, call).await
    }

    async fn schedule(
        &self,
        context: &Context,
        new: Option<Schedule>,
    ) -> Result<BackupsView, Refusal> {
        let set = |record: &mut BackupsView| {
            if new.is_some() && record.schedule != new {
                (record.schedule, record.scheduled_unix_ms) = (new, ringfort_backup::now_ms());
            }
        };
        backups::record::change(&self.host, context.deadline, set).await
    }

    async fn mirror(
        &self,
        context: &Context,
        command: Option<(ringfort_mirror::Command, bool)>,
    ) -> Result<ringfort_mirror::Status, Refusal> {
        mirror::answer(&self.host, context, command).await
    }

    async fn issue_token(&self, context: &Context, caller: &Caller) -> Result<Token, Refusal> {
        account_changes::issue_token(&self.host, context.deadline, caller).await
    }
}

impl Serving for NodeBackend {
    type Admission = BytesInFlight;

    fn now(&self) -> Monotonic {
        clock::now()
    }

    fn limits(&self) -> Limits {
        self.host.shared.limits
    }

    fn authenticator(&self) -> &Authenticator {
        &self.host.shared.accounts.authenticator
    }

    async fn readiness(&self) -> Vec<ReadyCheck> {
        let mut checks = readiness::checks(&self.host).await;
        if self.host.is_stopping.get() {
            let detail = "the node is stopping: use another one".to_owned();
            checks.push(ReadyCheck { name: "stays", ok: false, detail });
        }
        checks
    }

    async fn caught_up(&self) -> Option<ReadyCheck> {
        Some(readiness::caught_up(&self.host).await)
    }

    async fn metrics(&self, format: MetricsFormat) -> String {
        scrape::metrics(&self.host, format).await
    }

    fn admit(&self, bytes: usize) -> Result<BytesInFlight, Refusal> {
        self.host.inflight.admit(bytes)
    }

    fn observe(&self, observation: Observation) {
        self.host.requests.borrow_mut().observe(observation);
    }

    fn observe_piped(&self, requests: usize) {
        self.host.requests.borrow_mut().observe_piped(requests);
    }

    fn own_name(&self) -> String {
        self.host.shared.info.node_id.to_string()
    }

    fn node_name(&self, node: NodeNumber) -> Option<String> {
        self.host.shared.map().name_of(node).map(|id| id.to_string())
    }

    fn resources(&self) -> Resources {
        let shared = &self.host.shared;
        let (disk, memory) = (shared.disk_space.figures(), shared.memory.figures());
        let room = |free_bytes, reserve_bytes, full| Room { free_bytes, reserve_bytes, full };
        let free_memory = memory.limit.saturating_sub(memory.used);
        Resources {
            disk: Some(room(disk.free, disk.reserve, disk.is_full)),
            memory: (memory.limit > 0).then(|| room(free_memory, memory.reserve, memory.is_full)),
            slowest_sync_us: shared
                .log_stats
                .slowest_sync(clock::now())
                .as_micros()
                .try_into()
                .ok(),
            certificate_warnings: shared.certificates.warnings(),
        }
    }

    async fn locks(&self) -> LocksView {
        locks::view(&self.host).await
    }

    fn shard_of(&self, key: &Key) -> ShardId {
        self.host.shard_of(key)
    }
}
