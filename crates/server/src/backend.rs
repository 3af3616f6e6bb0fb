//! The door's backend: hands requests to the worker that owns their shard, on this thread or another.

use std::rc::Rc;

use ringfort_auth::{Authenticator, Caller, Change, Receipt, Token};
use ringfort_door::{
    Administration, ClusterReport, ClusterUpdate, Keys, MetricsFormat, Observation, RecoveryView,
    Serving, UpgradeView,
};
use ringfort_node::{merge_pages, shards_of_worker};
use ringfort_request::{
    Batch, BatchResults, ChangeOutcome, ClusterChange, Code, Context, Get, Got, Limits, List,
    Operation, OperationResult, Page, ReadyCheck, Refusal, Request, RequestResult, Response,
    SettingsUpdate, Write,
};
use ringfort_serving::clock;
use ringfort_serving::inflight::BytesInFlight;
use ringfort_types::{ClusterId, Key, Monotonic, Outcome, SessionId, ShardId};

use crate::account_changes;
use crate::cluster_changes;
use crate::cluster_recovery;
use crate::host::Host;
use crate::inflight::{Delivered, Executing, is_write};
use crate::readiness;
use crate::scrape;
use crate::sessions;
use crate::unavailable::{explained, explained_listing};
use crate::upgrade;
use crate::view;

/// The backend of the client connections of one worker's thread.
pub(crate) struct NodeBackend {
    pub(crate) host: Rc<Host>,
}

impl NodeBackend {
    /// Which worker owns a shard.
    fn worker_of(&self, shard: ShardId) -> usize {
        shard.0 as usize % self.host.shared.workers.len()
    }

    /// Has a worker execute a request, on this thread or another.
    async fn execute(
        &self,
        worker: usize,
        context: &Context,
        request: Request,
        is_part: bool,
    ) -> Result<Executing, Refusal> {
        if worker == self.host.number {
            return Ok(self.host.execute(context, request, is_part));
        }
        let outcome = is_write(&request).then_some(Outcome::NotApplied);
        let context = context.clone();
        let execute = move |host: &Host| host.execute(&context, request, is_part);
        let executing = self.host.on_host(worker, execute).await;
        executing.map_err(|refusal| Refusal { outcome, ..refusal })
    }

    /// Executes a request that a single worker answers.
    async fn execute_whole(
        &self,
        shard: ShardId,
        context: &Context,
        request: Request,
    ) -> RequestResult {
        self.execute(self.worker_of(shard), context, request, false).await?.result().await.response
    }

    async fn batch_of(&self, context: &Context, batch: Batch) -> Result<BatchResults, Refusal> {
        let Some(first) = batch.operations.first() else {
            return Err(Refusal::not_applied(Code::InvalidArgument, "the batch has no operation"));
        };
        if batch.atomic {
            let shard = self.host.shard_of(first.key());
            let result = self.execute_whole(shard, context, Request::Atomic(batch)).await;
            return result.and_then(Response::into_batch);
        }
        let mut results: Vec<_> = batch.operations.iter().map(|_| None).collect();
        let workers = self.host.shared.workers.len();
        let mut by_worker: Vec<Vec<(u16, Operation)>> = (0..workers).map(|_| Vec::new()).collect();
        for (position, operation) in (0..).zip(batch.operations) {
            let owner = self.worker_of(self.host.shard_of(operation.key()));
            by_worker[owner].push((position, operation));
        }
        let mut parts = Vec::with_capacity(workers);
        for (owner, operations) in by_worker.into_iter().enumerate() {
            if operations.is_empty() {
                continue;
            }
            let place = |(position, operation): &(u16, Operation)| {
                (usize::from(*position), operation.is_write())
            };
            let places: Vec<_> = operations.iter().map(place).collect();
            let request = Request::Operations { identity: batch.identity.clone(), operations };
            parts.push((places, self.execute(owner, context, request, true).await));
        }
        // Values that were read count as in flight while the other workers have not responded.
        let mut reservations = Vec::new();
        for (places, executing) in parts {
            let delivered = match executing {
                Ok(executing) => executing.result().await,
                Err(refusal) => Delivered { response: Err(refusal), reservation: None },
            };
            reservations.extend(delivered.reservation);
            match delivered.response.and_then(Response::into_batch) {
                Ok(part) => {
                    for ((position, _), result) in places.into_iter().zip(part) {
                        results[position] = Some(result);
                    }
                }
                Err(refusal) => {
                    for (position, write) in places {
                        let outcome = refusal.outcome.filter(|_| write);
                        results[position] = Some(Err(Refusal { outcome, ..refusal.clone() }));
                    }
                }
            }
        }
        Ok(results.into_iter().flatten().collect())
    }

    async fn list_of(&self, context: &Context, list: List) -> Result<Page, Refusal> {
        let (limit, bytes_max) = (list.limit, list.bytes_max);
        let mut waiting = Vec::new();
        let workers = self.host.shared.workers.len();
        for (worker, number) in (0..workers).zip(0..) {
            let of = u32::try_from(workers).unwrap_or(u32::MAX);
            let shards = shards_of_worker(number, of, self.host.shared.shards, &list.prefix);
            if !shards.is_empty() {
                let request = Request::List { list: list.clone(), shards };
                waiting.push(self.execute(worker, context, request, true).await?);
            }
        }
        let mut pages = Vec::with_capacity(waiting.len());
        let mut reservations = Vec::new();
        for executing in waiting {
            let Delivered { response, reservation } = executing.result().await;
            reservations.extend(reservation);
            pages.push(response.and_then(Response::into_page)?);
        }
        match pages.pop() {
            Some(only) if pages.is_empty() => Ok(only),
            Some(last) => {
                pages.push(last);
                Ok(merge_pages(pages, limit, bytes_max))
            }
            None => Ok(Page::default()),
        }
    }
}

impl Keys for NodeBackend {
    async fn get(&self, context: &Context, get: Get) -> Result<Got, Refusal> {
        let shard = self.host.shard_of(&get.key);
        let got = self.execute_whole(shard, context, Request::Get(get)).await;
        got.and_then(Response::into_read).map_err(|refusal| explained(&self.host, shard, refusal))
    }

    async fn write(&self, context: &Context, write: Write) -> Result<OperationResult, Refusal> {
        sessions::check(&self.host, context, &write.identity).await?;
        let shard = self.host.shard_of(write.operation.key());
        let written = self.execute_whole(shard, context, Request::Write(write)).await;
        written
            .and_then(Response::into_operation)
            .map_err(|refusal| explained(&self.host, shard, refusal))
    }

    async fn batch(&self, context: &Context, batch: Batch) -> Result<BatchResults, Refusal> {
        sessions::check(&self.host, context, &batch.identity).await?;
        let shards: Vec<_> =
            batch.operations.iter().map(|operation| self.host.shard_of(operation.key())).collect();
        let first = shards.first().copied().unwrap_or(ShardId(0));
        let answers = self.batch_of(context, batch).await;
        let answers = answers.map_err(|refusal| explained(&self.host, first, refusal))?;
        let explain = |(answer, shard): (Result<_, Refusal>, _)| {
            answer.map_err(|refusal| explained(&self.host, shard, refusal))
        };
        Ok(answers.into_iter().zip(shards).map(explain).collect())
    }

    async fn open_session(&self, context: &Context) -> Result<SessionId, Refusal> {
        sessions::open(&self.host, context).await
    }

    async fn list(&self, context: &Context, list: List) -> Result<Page, Refusal> {
        let page = self.list_of(context, list).await;
        page.map_err(|refusal| explained_listing(&self.host, refusal))
    }
}

impl Administration for NodeBackend {
    async fn cluster(&self, _context: &Context) -> Result<ClusterReport, Refusal> {
        view::cluster(&self.host).await
    }

    async fn recoveries(&self) -> Result<Vec<RecoveryView>, Refusal> {
        self.host.on_host(0, cluster_recovery::view::recoveries).await
    }

    async fn upgrade(&self) -> Result<Option<UpgradeView>, Refusal> {
        self.host.on_host(0, upgrade::view).await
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
        account_changes::change(&self.host, context.deadline, Some(caller), &change).await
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

    async fn metrics(&self, format: MetricsFormat) -> String {
        scrape::metrics(&self.host, format).await
    }

    fn admit(&self, bytes: usize) -> Result<BytesInFlight, Refusal> {
        self.host.inflight.admit(bytes)
    }

    fn observe(&self, observation: Observation) {
        self.host.requests.borrow_mut().observe(observation);
    }

    fn shard_of(&self, key: &Key) -> ShardId {
        self.host.shard_of(key)
    }
}
