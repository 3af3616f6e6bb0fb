//! The state of a worker's thread, and what all threads of a server share.
//!
//! Everything that runs on a worker's thread (connections, links to other nodes, the turns of its driver) meets here, and
//! reaches other workers through their inboxes.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::mem::ManuallyDrop;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::task::Waker;

use ringfort_api::Budget;
use ringfort_cluster::control::ClusterMap;
use ringfort_listener::certificates::Certificates;
use ringfort_listener::clock;
use ringfort_listener::connections::OpenConnections;
use ringfort_node::host::TableStore;
use ringfort_node::{
    CatchUp, Driver, Input, KeyRequest, Laggards, Layout, Part, WatchId, WorkerView,
};
use ringfort_request::{Code, Context, Refusal, RequestResult, Stages};
use ringfort_status::Warning;
use ringfort_types::{Key, Monotonic, Outcome, ShardId};
use tokio::sync::{oneshot, watch};

use crate::fatal;
use crate::metrics::{PublishedLogStats, RequestMetrics, StageMetrics};
use crate::node_info::NodeInfo;
use crate::services::accounts::AccountsCopy;
use crate::services::handles::Workers;
use crate::services::mirror::state::Mirror;
use crate::services::redis::clients::Clients;
use crate::services::redis::state::RedisState;
use crate::services::redis::tracking::key_writes::KeyWrites;
use crate::shell::cluster::formation_status::FormationStatus;
use crate::shell::cluster::refusals::Refusals;
use crate::shell::cluster::waiting_changes::WaitingChanges;
use crate::shell::peers::WindowPermit;
use crate::shell::storage::disk_space::DiskSpace;
use crate::shell::storage::engines::FailedCompactions;
use crate::shell::storage::failed_measurement::FailedMeasurement;
use crate::shell::storage::file_watch::FileWatch;
use crate::shell::storage::log_thread::LogInput;
use crate::shell::storage::memory::MemoryMonitor;
use crate::shell::worker::budget_shortage::BudgetShortage;
use crate::shell::worker::idempotency::IdempotencyShortage;
use crate::shell::worker::inbox::Inbox;
use crate::shell::worker::inflight::{Executing, Waiter};
use crate::shell::worker::loss_measurement::LossMeasurement;
use crate::shell::worker::peer_connections::PeerConnections;
use crate::shell::worker::stream_queues::Queues;
use crate::shell::worker::stream_spaces::StreamSpaces;
use crate::shell::worker::unsynced::Unsynced;
use crate::shell::worker::watchdog::Watchdog;

/// The bytes of the disk that one worker needs for its stores and for their flushes, as of its last measurement.
#[derive(Debug, Default)]
pub(crate) struct DiskNeeds {
    pub(crate) stored: AtomicU64,
    pub(crate) for_flushes: AtomicU64,
}

/// A function that runs on a worker's thread.
pub(crate) type Call = Box<dyn FnOnce(&Host) + Send>;

/// An input of a worker's thread.
pub(crate) enum WorkerInput {
    /// For the driver, as it is.
    Driver(Input),
    Call(Call),
    /// A part of a request that another worker has split.
    Part(Box<Part>),
    /// A frame of another node.
    Frame {
        input: Input,
        /// Held until the frame is handled, or until what it brought is durable.
        permit: Arc<WindowPermit>,
        until_durable: bool,
    },
}

/// What the workers find out while the node runs, for its warnings and reports.
#[derive(Default)]
pub(crate) struct Findings {
    pub(crate) stream_spaces: StreamSpaces,
    pub(crate) failed_compactions: FailedCompactions,
    pub(crate) idempotency: IdempotencyShortage,
    pub(crate) loss_measurement: LossMeasurement,
    pub(crate) budget: BudgetShortage,
    /// This node knows that it was removed from its cluster.
    pub(crate) is_removed: AtomicBool,
}

/// What all threads of a server share.
pub(crate) struct Shared {
    pub(crate) workers: Vec<Inbox<WorkerInput>>,
    /// The number of ticks of each worker, for the watchdogs.
    pub(crate) ticks: Vec<AtomicU64>,
    pub(crate) log: Sender<LogInput>,
    pub(crate) log_stats: Arc<PublishedLogStats>,
    pub(crate) info: NodeInfo,
    pub(crate) found: Findings,
    /// The tables of the engine, if it has any.
    pub(crate) tables: Option<Arc<dyn TableStore>>,
    pub(crate) accounts: Arc<AccountsCopy>,
    pub(crate) certificates: Certificates,
    pub(crate) refusals: Refusals,
    pub(crate) mirror: Mirror,
    pub(crate) quota_turn: tokio::sync::Mutex<()>,
    pub(crate) redis: Arc<RedisState>,
    pub(crate) laggards: Mutex<Laggards>,
    /// Whether this node finds its disk, its processor or its network slow.
    pub(crate) is_slow: AtomicBool,
    pub(crate) catch_up: Mutex<CatchUp>,
    pub(crate) disk_space: DiskSpace,
    pub(crate) files: FileWatch,
    /// The file with which the disk is probed.
    pub(crate) lock_file: std::sync::Weak<std::fs::File>,
    pub(crate) memory: MemoryMonitor,
    pub(crate) formation: watch::Receiver<FormationStatus>,
    pub(crate) disk_needs: Vec<DiskNeeds>,
    pub(crate) started: Monotonic,
    /// The newest map that this node knows.
    pub(crate) map: RwLock<Arc<ClusterMap>>,
}

impl Shared {
    /// The present warnings of this node.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = self.certificates.warnings();
        warnings.extend(self.files.warning().into_iter().chain(self.failed_measurements()));
        warnings.extend(self.refusals.warnings(&self.map()));
        warnings.extend(self.found.failed_compactions.warning());
        warnings.extend(self.found.idempotency.warning());
        warnings.extend(self.found.budget.warning());
        warnings.extend(self.found.loss_measurement.warning());
        let (map, lagging) = (self.map(), self.laggards().nodes());
        let lagging = lagging.into_iter().filter_map(|node| map.name_of(node));
        warnings.extend(lagging.map(|id| Warning::lagging(id.as_str()).text));
        warnings.extend(self.accounts.authenticator.provider_status().warnings);
        warnings.extend(self.info.configured.warnings(&self.map()));
        warnings.extend(self.info.diagnostics.trace_status().and_then(|status| status.warning));
        warnings.extend(self.streams_warning());
        warnings.extend(self.map().below_floor());
        warnings.extend_from_slice(&self.info.warnings);
        warnings.extend_from_slice(&self.formation.borrow().seed_problems);
        warnings
    }

    /// A warning for each measurement that fails.
    pub(super) fn failed_measurements(&self) -> Vec<String> {
        let all = [&self.disk_space.failure, &self.memory.failure, &self.files.failure];
        // A data directory that is gone has no free space either, and that is no news.
        let has_files = self.files.warning().is_none();
        all.into_iter().filter(|_| has_files).filter_map(FailedMeasurement::warning).collect()
    }

    /// The warning of a node that is full or almost full, if its streams take much of the space.
    pub(super) fn streams_warning(&self) -> Option<String> {
        let space = Some(self.found.stream_spaces.total()).filter(|space| space.is_notable())?;
        let (disk, memory) = (self.disk_space.figures(), self.memory.figures());
        // The doctor uses the same margin. A node that evicts is meant to be almost full.
        let is_low = |free: Option<u64>, reserve: u64| {
            !self.info.evicts && free.is_some_and(|free| free < reserve.saturating_mul(2))
        };
        let lacks_disk = disk.is_full || is_low(disk.free, disk.reserve);
        let lacks_memory = memory.is_full || is_low(memory.free(), memory.reserve);
        let is_in_memory = self.tables.is_none();
        (lacks_disk || lacks_memory && is_in_memory).then(|| {
            ringfort_status::diagnostics::streams_warning(space.stream_bytes, space.data_bytes)
        })
    }

    /// The nodes that lag behind the leaders here.
    pub(crate) fn laggards(&self) -> MutexGuard<'_, Laggards> {
        // Changed by single calls: valid even after a panic.
        self.laggards.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How far the replicas here lag behind their leaders.
    pub(crate) fn catch_up(&self) -> MutexGuard<'_, CatchUp> {
        // Changed by single calls: valid even after a panic.
        self.catch_up.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How the shards are divided among the workers.
    pub(crate) fn layout(&self) -> Layout {
        Layout { shards: self.info.shards, workers: self.workers.len() }
    }

    /// The newest map that this node knows.
    pub(crate) fn map(&self) -> Arc<ClusterMap> {
        Arc::clone(&self.map.read().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn set_map(&self, map: &Arc<ClusterMap>) {
        *self.map.write().unwrap_or_else(PoisonError::into_inner) = Arc::clone(map);
    }
}

/// The state of a worker's thread. Used on that thread only.
pub(crate) struct Host {
    pub(crate) number: usize,
    pub(crate) shared: Arc<Shared>,
    pub(crate) watchdog: Watchdog,
    pub(crate) requests: RefCell<RequestMetrics>,
    pub(crate) stages: RefCell<StageMetrics>,
    /// Client connections that are open.
    pub(crate) connections: OpenConnections,
    pub(crate) redis: Clients,
    /// Never dropped: the end of the process frees the memory at once, a drop would free it record by record.
    driver: ManuallyDrop<RefCell<Driver>>,
    pub(crate) peers: PeerConnections,
    /// Windows of other nodes' connections that wait for the log.
    pub(crate) unsynced: RefCell<Unsynced>,
    /// Changed on this thread; an answer that counts here may be dropped on another one.
    pub(crate) inflight: Budget,
    /// Commands and waits that have not ended, on the first worker.
    pub(crate) changes: WaitingChanges,
    pub(crate) streams: Queues,
    /// The tasks that wait for lines of their watches.
    pub(crate) watches: RefCell<BTreeMap<WatchId, Waker>>,
    /// The number of requests since the start.
    pub(crate) arrivals: Cell<u64>,
    /// When a client last began to read.
    pub(crate) last_read: Cell<Monotonic>,
    /// Whether the node is stopping.
    pub(crate) is_stopping: Cell<bool>,
}

impl Host {
    pub(crate) fn new(
        number: usize,
        shared: &Arc<Shared>,
        driver: Driver,
        peers: PeerConnections,
    ) -> Self {
        Self {
            number,
            watchdog: Watchdog::new(shared.workers.len()),
            shared: Arc::clone(shared),
            requests: RefCell::default(),
            stages: RefCell::default(),
            connections: OpenConnections::default(),
            redis: Clients::default(),
            driver: ManuallyDrop::new(RefCell::new(driver)),
            peers,
            unsynced: RefCell::default(),
            inflight: Budget::new(shared.info.inflight_bytes),
            changes: WaitingChanges::default(),
            streams: Queues::default(),
            watches: RefCell::default(),
            arrivals: Cell::default(),
            last_read: Cell::default(),
            is_stopping: Cell::default(),
        }
    }

    /// The shard of a key.
    pub(crate) fn shard_of(&self, key: &Key) -> ShardId {
        self.shared.layout().shard_of(key)
    }

    /// This worker's inbox.
    pub(crate) fn inbox(&self) -> &Inbox<WorkerInput> {
        &self.shared.workers[self.number]
    }

    /// Uses the driver. A turn follows if that left work.
    pub(crate) fn with_driver<T>(&self, used: impl FnOnce(&mut Driver) -> T) -> T {
        // A panic in here leaves the core half changed: it must not be served from again.
        fatal::guard(|| {
            let mut driver = self.driver.borrow_mut();
            let result = used(&mut driver);
            if driver.has_work() {
                self.inbox().wake();
            }
            result
        })
    }

    /// The driver, for the turns themselves: no turn follows.
    pub(crate) fn driver(&self) -> RefMut<'_, Driver> {
        self.driver.borrow_mut()
    }

    /// Passes a client's request to this worker.
    pub(crate) fn execute(&self, context: &Context, request: KeyRequest) -> Executing {
        let (now, is_write) = (clock::now(), request.is_write());
        self.arrivals.update(|count| count + 1);
        // A follower of changes waits for writes anyway.
        if !is_write && !matches!(request, KeyRequest::Follow(_)) {
            self.last_read.set(now);
        }
        let mut receiver = None;
        let waiter = &mut || {
            let (waiter, waiting) = Waiter::of_client();
            receiver = Some(waiting);
            waiter
        };
        let result = self.with_driver(|driver| driver.request(now, context, request, waiter));
        match (result, receiver) {
            (None, Some(receiver)) => Executing::Waiting { receiver, is_write },
            (Some(response), _) => Executing::Done(response),
            (None, None) => {
                Executing::Done(Err(Refusal::unknown(Code::Internal, "a request was lost")))
            }
        }
    }

    /// Has a worker execute a request, on this thread or another. The answer to a write of Redis keys follows this node's invalidations.
    #[inline]
    pub(crate) async fn send_to(
        &self,
        worker: usize,
        context: &Context,
        request: KeyRequest,
    ) -> (RequestResult, Stages) {
        let writes = KeyWrites::of(&request);
        // The boxes keep the future of every other request small.
        let answer = if self.suffices_for(worker, &request) {
            self.execute(context, request).result().await
        } else {
            Box::pin(self.execute_on(worker, context, request)).await
        };
        if let Some(writes) = writes
            && answer.0.is_ok()
            && self.shared.redis.tracking.has_feeds()
        {
            Box::pin(writes.await_invalidations(self, context)).await;
        }
        answer
    }

    /// Whether this worker can execute a request for the given worker without the help of any other worker.
    fn suffices_for(&self, worker: usize, request: &KeyRequest) -> bool {
        self.shared.workers.len() == 1 || worker == self.number && !may_be_split(request)
    }

    /// Has any worker execute a request. The request also ends if a worker that it may need hangs.
    async fn execute_on(
        &self,
        worker: usize,
        context: &Context,
        request: KeyRequest,
    ) -> (RequestResult, Stages) {
        let (needed, is_write) = ((!may_be_split(&request)).then_some(worker), request.is_write());
        let refused = |refusal, outcome| {
            (Err(Refusal { outcome: is_write.then_some(outcome), ..refusal }), Stages::default())
        };
        let work = async {
            self.watchdog.check(needed)?;
            let context = context.clone();
            Ok(self
                .on_host(worker, move |host| host.execute(&context, request))
                .await?
                .result()
                .await)
        };
        match self.watchdog.guard(needed, context.deadline, work).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(refusal)) => refused(refusal, Outcome::NotApplied),
            Err(refusal) => refused(refusal, Outcome::Unknown),
        }
    }

    /// Hands the driver an input. A turn follows.
    pub(crate) fn handle(&self, input: Input) {
        if let Err(error) = self.with_driver(|driver| driver.handle(clock::now(), input)) {
            fatal::disk_failed(&error);
        }
        self.inbox().wake();
    }

    /// Lets the first worker begin work that it ends by the deadline, and waits for the result.
    ///
    /// # Errors
    /// The worker hangs, or the server is stopping. The work may have begun, unless the hang was known before.
    pub(crate) async fn await_first<T: Send + 'static>(
        &self,
        deadline: Monotonic,
        begin: impl FnOnce(&Self) -> oneshot::Receiver<T> + Send + 'static,
    ) -> Result<T, Refusal> {
        let stopping =
            |_| Refusal::unknown(Code::Unavailable, "the node is stopping: use another one");
        let work = async { self.on_host(0, begin).await?.await.map_err(stopping) };
        let guarded = self.watchdog.guard(Some(0), deadline, work).await;
        guarded.map_err(|hung| Refusal::unknown(hung.code, hung.detail))?
    }

    /// Runs a function on any worker's thread. The wait has no limit, so the caller needs the watchdog.
    ///
    /// # Errors
    /// The worker hangs, or the server is stopping; the function was not run.
    async fn on_host<T: Send + 'static>(
        &self,
        number: usize,
        used: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        if number == self.number {
            return Ok(used(self));
        }
        self.watchdog.check(Some(number))?;
        let (sender, receiver) = oneshot::channel();
        self.send_call(number, move |host| drop(sender.send(used(host))));
        receiver.await.map_err(|_| Refusal::new(Code::Unavailable, "the server is stopping"))
    }
}

impl Workers for Host {
    fn workers(&self) -> usize {
        self.shared.workers.len()
    }

    fn is_first(&self) -> bool {
        self.number == 0
    }

    fn with_worker<T>(&self, used: impl FnOnce(WorkerView<'_>) -> T) -> T {
        self.with_driver(|driver| used(driver.view()))
    }

    fn send_call(&self, number: usize, call: impl FnOnce(&Self) + Send + 'static) {
        self.shared.workers[number].push(WorkerInput::Call(Box::new(call)));
    }

    async fn ask<T: Send + 'static>(
        &self,
        number: usize,
        read: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        self.watchdog.guard(Some(number), Monotonic::default(), self.on_host(number, read)).await?
    }
}

/// Whether the worker that takes a request may pass parts of it to other workers.
fn may_be_split(request: &KeyRequest) -> bool {
    !matches!(request, KeyRequest::Get(_) | KeyRequest::Write(_) | KeyRequest::Redis(..))
}
