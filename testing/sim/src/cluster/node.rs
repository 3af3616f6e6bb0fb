//! One process: a node's log and workers. Each is a thread with an inbox, as in the server. Here the host runs a thread
//! by calling its turn.
//!
//! ```text
//!   frames, requests, ticks ──▶ inbox ▸ Worker ──▶ submissions ──▶ inbox ▸ Log ──▶ disk
//!                                 ▲  └─▶ frames, answers, disk              │
//!                                 └──────── durable, flush requests ─────────┘
//! ```

mod alarms;
pub(super) mod catalog_file;
mod inputs;
mod intake;
pub(super) mod recovery;
mod report;
mod streams;
mod turns;
mod watches;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_cluster::control::{
    Addresses, ClusterMap, CommandId, CommandRequest, CommandResult, ControlPlane, CreatedGroups,
    HeldReplica, InitialGroups, NodeInfo, Record,
};
use ringfort_disk::{DiskCompletion, DiskRequest, OperationId};
use ringfort_engine::Job;
use ringfort_log::{FileLog, LogOptions, LogStats, Submission, reopen};
use ringfort_node::Tally;
use ringfort_node::recovery::Plan;
use ringfort_node::{
    DiskOwner, Driver, ForwardStats, Handle, HistoryLimits, Input, KeyRequest, Layout, Member,
    NodeGuards, OpenOptions, Opened, Part, PartId, ShardSummary, WaitResult, WatchId, WorkerConfig,
    WorkerLimits, WorkerPart, WorkerStats, WorkerView, creation_submission, expected_groups, open,
    split_by_worker,
};
use ringfort_proto::peer::{Channel, Frame};
use ringfort_raft::{Configuration, Guards, Settings, Status};
use ringfort_request::{Code, Context, OperationResult, Page, Refusal, RequestResult, Response};
use ringfort_sim_disk::SimDisk;
use ringfort_sim_node::Stopped;
use ringfort_types::{Applied, BootId, GroupId, Index, Levels, Monotonic, NodeNumber};

use super::disk_engines::EngineMaker;
use super::engine_files::Deletions;
use super::formed::Formed;
use super::mutants::{self, Mutant};
use super::report::Violation;
pub(super) use intake::{Intake, Source};

/// The most frames that wait for the workers. More are dropped, as if the peer did not read its connection.
const FRAMES_MAX: usize = 512;

/// A thread of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Thread {
    /// The log's thread.
    Log,
    /// The thread of a worker.
    Worker(usize),
}

impl Thread {
    /// The log's thread has number 0.
    pub(super) fn number(self) -> usize {
        match self {
            Self::Log => 0,
            Self::Worker(worker) => worker + 1,
        }
    }
}

/// The options of a start.
#[derive(Clone, Debug)]
pub(super) struct NodeOptions {
    pub(super) number: NodeNumber,
    pub(super) info: NodeInfo,
    pub(super) shards: u32,
    pub(super) workers: u16,
    pub(super) created_groups: CreatedGroups,
    pub(super) formed: Arc<Formed>,
    pub(super) initial_groups: Arc<InitialGroups>,
    /// The plan of the latest recovery, which the node has executed.
    pub(super) recovery: Option<Arc<Plan>>,
    pub(super) log: LogOptions,
    pub(super) raft: Settings,
    pub(super) guards: Guards,
    pub(super) node_guards: NodeGuards,
    pub(super) retry_bytes_max: u64,
    pub(super) requests_max: usize,
    pub(super) unapplied_bytes_max: usize,
    pub(super) limits: WorkerLimits,
    pub(super) history: HistoryLimits,
    pub(super) payload_bytes_target: usize,
    pub(super) snapshot_bytes_per_second: u64,
    /// Different at each start.
    pub(super) seed: u64,
    /// Counts the starts of the machine.
    pub(super) machine_boot: u64,
    pub(super) has_alarms: bool,
    pub(super) mutant: Option<Mutant>,
}

#[derive(Clone, Debug)]
pub(super) struct ClientRequest {
    pub(super) client: usize,
    pub(super) request: u64,
    pub(super) timeout: Duration,
    pub(super) body: KeyRequest,
    /// For a listing that is read as a stream: the number of its call.
    pub(super) stream: Option<u64>,
}

/// An answer with one result for each operation, or one refusal for a whole atomic batch.
#[derive(Clone, Debug)]
pub(super) struct Reply {
    pub(super) results: Result<Vec<Result<OperationResult, Refusal>>, Refusal>,
    /// Of a stale read.
    pub(super) staleness_ms: Option<u64>,
    /// Set for a listing. There are no results then.
    pub(super) page: Option<Page>,
    /// The response to any other request, such as a cut or the delete of a range. There are no results then.
    pub(super) other: Option<Response>,
}

impl Reply {
    /// The response to a request that has neither results nor a page.
    pub(super) fn into_other(self) -> RequestResult {
        self.results?;
        self.other
            .ok_or_else(|| Refusal::new(Code::Internal, "the reply has another kind of response"))
    }
}

/// What waits within a process.
#[derive(Clone, Copy, Debug)]
pub(super) enum Waiter {
    /// A client, with the number of its request.
    Client(usize, u64),
    /// The worker that has split a request.
    Part(PartId),
    /// The driver itself.
    Driver,
}

impl ringfort_node::Waiter for Waiter {
    fn part(&mut self, id: PartId) -> Handle {
        Handle::new(Self::Part(id))
    }
}

#[derive(Clone, Copy, Debug)]
enum Owner {
    Log,
    Driver(usize, DiskOwner),
}

#[derive(Debug)]
enum LogInput {
    Submit(Submission),
    Disk(DiskCompletion),
    Timer,
    Target { bytes: u64, is_low: bool },
}

#[derive(Debug)]
enum WorkerInput {
    /// Passed on to the driver as it is.
    Driver(Input),
    Request(Waiter, Context, KeyRequest),
    NextItem(streams::NextItem),
    Part(Box<Part>),
    /// A numbered command of an operator or a joining node, and its deadline.
    Command(u64, CommandRequest, Monotonic),
}

/// The outputs of a turn.
#[derive(Debug, Default)]
pub(super) struct Outputs {
    pub(super) disk: Vec<DiskRequest>,
    /// Jobs of engines, with their workers.
    pub(super) jobs: Vec<(usize, Job)>,
    pub(super) frames: Vec<(usize, NodeNumber, Channel, Frame)>,
    pub(super) replies: Vec<(usize, u64, Reply)>,
    pub(super) messages: Vec<String>,
    /// Nodes whose process is to be looked for at an address.
    pub(super) probes: Vec<(NodeNumber, String)>,
    /// Nodes whose direct links are to be probed.
    pub(super) link_probes: Vec<NodeNumber>,
    pub(super) probes_disk: bool,
    /// The relays, if they have changed.
    pub(super) relays: Option<ringfort_cluster::Relays>,
    /// Nodes to which this one introduces itself, with its records.
    pub(super) introductions: Vec<(NodeNumber, Vec<Record>)>,
    /// The answers to commands, by their numbers.
    pub(super) commands: Vec<(u64, CommandResult)>,
    /// Errors that the member found in the catalog. There must be none.
    pub(super) findings: Vec<String>,
    /// What a stream has done wrong.
    pub(super) violation: Option<Violation>,
    /// A pass of eviction waits for a measurement.
    pub(super) wants_measurement: bool,
    /// The worker has passed writes to the log.
    has_submitted: bool,
    /// Nothing but its alarm has begun the worker's turn.
    pub(super) is_by_alarm: bool,
    /// How many inputs the turn took, and how many it left.
    pub(super) taken: (usize, usize),
}

/// A running process.
pub(super) struct ClusterNode {
    options: NodeOptions,
    log: FileLog,
    log_inbox: Vec<LogInput>,
    /// The first one has the member.
    drivers: Vec<Driver>,
    inboxes: Vec<Vec<WorkerInput>>,
    alarms: Vec<alarms::Alarm>,
    /// The start found a copy of the catalog.
    pub(super) had_catalog_file: bool,
    pub(super) maps_spread: u64,
    frames: usize,
    owners: BTreeMap<OperationId, (Owner, OperationId)>,
    last_operation: u64,
    /// Commands without an answer, with their numbers.
    commands: BTreeMap<CommandId, u64>,
    /// By client.
    streams: BTreeMap<usize, streams::ClientStream>,
    /// The watches that have something to pull, with their workers.
    woken: BTreeSet<(usize, WatchId)>,
    /// The result of the latest wait.
    pub(super) waited: Option<WaitResult>,
    has_groups: bool,
    /// A write to the log has become durable since the host last looked.
    pub(super) has_written: bool,
    log_has_space: bool,
    pub(super) frames_dropped: u64,
    /// How many stores the start has converted to another engine.
    pub(super) converted: usize,
    pub(super) deletions: Deletions,
    /// Reads of the simulator's own checks that waited for the disk.
    blocked_by_checks: Cell<u64>,
}

/// What a start has read from the disk before it opens the workers.
struct Reopened {
    log: FileLog,
    control: ControlPlane,
    open_options: OpenOptions,
    parts: Vec<WorkerPart>,
    findings: Vec<String>,
    had_catalog_file: bool,
    converted: usize,
}

impl Reopened {
    fn read(
        disk: &mut SimDisk,
        options: &NodeOptions,
        now: Monotonic,
        engines: &mut EngineMaker,
    ) -> Result<Self, Stopped> {
        let (log, mut reopened) =
            reopen(disk, options.log, now).map_err(|error| stopped(&error))?;
        mutants::forget(options.mutant, &mut reopened);
        let cached = recovery::cached_catalog(disk, options);
        let had_catalog_file = cached.is_ok();
        let mut unread = Vec::new();
        let cached = cached.map_err(|finding| unread.push(finding)).ok();
        let record = options.formed.record.clone();
        let control = ControlPlane::new(options.number, record, cached);
        let control = control.map_err(|error| stopped(&error))?;
        let levels = Levels::active(control.map().settings().feature_level);
        let open_options = open_options(options, levels);
        let initial_groups = expected_groups(
            options.initial_groups.as_ref().clone(),
            options.number,
            control.map(),
            &reopened,
        );
        let open_options = OpenOptions { initial_groups: Arc::new(initial_groups), ..open_options };
        let (mut parts, mut findings) = split_by_worker(reopened, &open_options);
        let converted = engines.convert(disk, &mut parts).map_err(|error| stopped(&error))?;
        findings.append(&mut unread);
        Ok(Self { log, control, open_options, parts, findings, had_catalog_file, converted })
    }
}

impl ClusterNode {
    /// Starts a process on a disk. Also returns the log messages of the start.
    ///
    /// # Errors
    /// The disk failed during the start.
    pub(super) fn start(
        disk: &mut SimDisk,
        options: NodeOptions,
        now: Monotonic,
        mut engines: EngineMaker,
    ) -> Result<(Self, Vec<String>), Stopped> {
        let Reopened {
            mut log,
            mut control,
            open_options,
            parts,
            mut findings,
            had_catalog_file,
            converted,
        } = Reopened::read(disk, &options, now, &mut engines)?;
        let boot = open_options.worker.boot;
        let NodeInfo { peer, client, .. } = options.info.clone();
        control.handle_own_addresses(now, boot, Addresses { peer, client });
        let (mut workers, mut created) = (Vec::new(), Vec::new());
        for part in parts {
            let opened = open(disk, part, &open_options, now, engines.make(), &mut || {});
            let Opened { worker, created: new, findings: more } =
                opened.map_err(|error| stopped(&error))?;
            workers.push(worker);
            created.extend(new);
            findings.extend(more);
        }
        let creation = creation_submission(created);
        let has_groups = creation.is_none();
        if let Some(creation) = creation {
            log.submit(now, creation);
        }
        let cluster = control.map().cluster_id();
        let mut member = Member::new(options.number, control, boot, "");
        member.set_rules(mutants::rules(options.mutant));
        let mut member = Some(member);
        let internal = || Handle::new(Waiter::Driver);
        let drive = |worker| Driver::new(worker, member.take(), cluster, now, internal);
        let drivers: Vec<_> = workers.into_iter().map(drive).collect();
        let inboxes = drivers.iter().map(|_| vec![WorkerInput::Driver(Input::Tick)]).collect();
        let node = Self {
            options,
            log,
            log_inbox: Vec::new(),
            alarms: vec![alarms::Alarm::default(); drivers.len()],
            drivers,
            inboxes,
            had_catalog_file,
            maps_spread: 0,
            frames: 0,
            owners: BTreeMap::new(),
            last_operation: 0,
            commands: BTreeMap::new(),
            streams: BTreeMap::new(),
            woken: BTreeSet::new(),
            waited: None,
            has_groups,
            has_written: false,
            log_has_space: true,
            frames_dropped: 0,
            converted,
            deletions: engines.deletions,
            blocked_by_checks: Cell::new(0),
        };
        Ok((node, findings))
    }

    /// Whether the creation of the node's initial groups is durable.
    pub(super) fn has_groups(&self) -> bool {
        self.has_groups
    }

    pub(super) fn threads(&self) -> impl Iterator<Item = Thread> + use<> {
        std::iter::once(Thread::Log).chain((0..self.drivers.len()).map(Thread::Worker))
    }

    /// Whether a replica has a lock, or the record of a commit.
    pub(super) fn has_transactions(&self) -> bool {
        self.drivers.iter().any(|driver| driver.view().has_transactions())
    }

    pub(super) fn program_records(&self) -> Vec<ringfort_node::ProgramRecord> {
        self.workers().flat_map(|worker| worker.program_records()).collect()
    }

    /// The number of locks in the shards that it leads.
    #[cfg(test)]
    pub(super) fn locks(&self, now: Monotonic) -> usize {
        self.drivers.iter().map(|driver| driver.view().locks(now).len()).sum()
    }

    /// The shards that have a replica here.
    pub(super) fn shards(&self) -> Vec<ShardSummary> {
        let mut shards: Vec<_> = self.workers().flat_map(|worker| worker.shards()).collect();
        shards.sort_by_key(|summary| summary.shard);
        shards
    }

    fn layout(&self) -> Layout {
        Layout { shards: self.options.shards, workers: self.drivers.len() }
    }

    pub(super) fn workers(&self) -> impl Iterator<Item = WorkerView<'_>> {
        self.drivers.iter().map(Driver::view)
    }

    fn owner_of(&self, group: GroupId) -> WorkerView<'_> {
        let shard = group.shard().unwrap_or_default();
        self.drivers[self.layout().worker_of(shard)].view()
    }

    /// The applied position of a group's store and a hash over its state. `None` if there is no store or it is closed.
    pub(super) fn state(&self, group: GroupId) -> Option<(Applied, u128)> {
        self.read_store(group, |owner| owner.applied_state(group))
    }

    /// For each quota, the counter of a shard's replica and the result of a recount.
    pub(super) fn recount(&self, shard: ringfort_types::ShardId) -> Option<Vec<(Tally, Tally)>> {
        self.read_store(GroupId::of_shard(shard), |owner| owner.recount(shard))
    }

    /// The reads of a check do not count as blocked reads of the node.
    pub(super) fn read_store<T>(
        &self,
        group: GroupId,
        read: impl FnOnce(&WorkerView<'_>) -> T,
    ) -> T {
        let owner = self.owner_of(group);
        let before = owner.engine_stats().blocked_reads;
        let state = read(&owner);
        let blocked = owner.engine_stats().blocked_reads - before;
        self.blocked_by_checks.set(self.blocked_by_checks.get() + blocked);
        state
    }

    /// The index up to which a group's replica here has applied its log.
    pub(super) fn applied(&self, group: GroupId) -> Option<Index> {
        self.owner_of(group).group_status(group).map(|status| status.applied)
    }

    /// The commit index of a shard's replica here, or 0.
    pub(super) fn commit(&self, shard: ringfort_types::ShardId) -> u64 {
        let group = GroupId::of_shard(shard);
        self.owner_of(group).group_status(group).map_or(0, |status| status.commit.0)
    }

    /// The index up to which the log of a group's replica here is durable.
    pub(super) fn durable(&self, group: GroupId) -> Option<Index> {
        self.owner_of(group).group_status(group).map(|status| status.durable)
    }

    /// The newest committed configuration of a group that the replica here knows.
    pub(super) fn configuration(&self, group: GroupId) -> Option<&Configuration> {
        self.owner_of(group).committed_configuration(group).map(|(_, configuration)| configuration)
    }

    /// The node's replicas by group.
    pub(super) fn held(&self) -> BTreeMap<GroupId, HeldReplica> {
        let reports = self.workers().flat_map(|worker| worker.reports());
        reports.filter_map(|(group, report)| Some((group, report?.held))).collect()
    }

    /// The status of the catalog's replica. `None` if there is none or it is closed.
    pub(super) fn catalog(&self) -> Option<Status> {
        self.drivers[0].view().group_status(GroupId::CATALOG)
    }

    /// Whether the replica of a group is open and has lost no entry that it may have acknowledged.
    pub(super) fn is_complete(&self, group: GroupId) -> bool {
        self.owner_of(group).group_status(group).is_some_and(|status| !status.lost)
    }

    /// The open replicas: their committed configurations and their Raft states.
    pub(super) fn members(&self) -> impl Iterator<Item = (GroupId, &Configuration, Status)> {
        self.held().into_keys().filter_map(|group| {
            let worker = self.owner_of(group);
            let (_, committed) = worker.committed_configuration(group)?;
            Some((group, committed, worker.group_status(group)?))
        })
    }

    /// The node's copy of the catalog, if it names a node with this number.
    pub(super) fn catalog_with(&self, number: NodeNumber) -> Option<Bytes> {
        let catalog = self.drivers[0].member()?.catalog();
        catalog.node(number).map(|_| catalog.encode())
    }

    /// The reason for the quarantine of the catalog's replica, if it is quarantined.
    pub(super) fn catalog_damage(&self) -> Option<String> {
        let catalog =
            |(group, _, reason): (GroupId, _, _)| group.shard().is_none().then_some(reason);
        self.drivers[0].view().quarantined().find_map(catalog)
    }

    /// The node's map of the cluster. Its workers may still have an older one.
    pub(super) fn map(&self) -> &Arc<ClusterMap> {
        self.member().map()
    }

    /// The node's part in the catalog.
    pub(super) fn member(&self) -> &Member {
        self.drivers[0].member().expect("the first driver has the member")
    }

    /// Identifies this process.
    pub(super) fn boot(&self) -> BootId {
        boot_of(&self.options)
    }

    /// What the cluster does with its nodes, as this node shows it.
    #[cfg(test)]
    pub(super) fn tasks(&self, now: Monotonic) -> &[ringfort_cluster::control::Task] {
        self.drivers[0].member().map_or(&[], |member| member.tasks(now))
    }

    /// How many copies of the catalog were written.
    pub(super) fn catalog_files(&self) -> u64 {
        self.drivers[0].catalog_files()
    }

    pub(super) fn forward_stats(&self) -> Vec<ForwardStats> {
        self.workers().map(|worker| worker.forward_stats()).collect()
    }

    pub(super) fn keys_evicted(&self) -> u64 {
        self.workers().map(|worker| worker.keys_evicted()).sum()
    }

    pub(super) fn log_stats(&self) -> LogStats {
        self.log.stats()
    }

    /// How many reads of the workers waited for the disk.
    pub(super) fn blocked_reads(&self) -> u64 {
        let all: u64 = self.workers().map(|worker| worker.engine_stats().blocked_reads).sum();
        all - self.blocked_by_checks.get()
    }

    pub(super) fn worker_stats(&self) -> Vec<WorkerStats> {
        self.workers().map(|worker| worker.stats()).collect()
    }
}

/// An error with all its causes.
fn stopped(error: &dyn std::error::Error) -> Stopped {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text += &format!(": {cause}");
        source = cause.source();
    }
    Stopped(text)
}

fn boot_of(options: &NodeOptions) -> BootId {
    BootId(u128::from(options.seed) << 64 | u128::from(options.seed))
}

fn open_options(options: &NodeOptions, levels: Levels) -> OpenOptions {
    OpenOptions {
        shards: options.shards,
        workers: options.workers,
        created_groups: options.created_groups,
        initial_groups: Arc::clone(&options.initial_groups),
        worker: WorkerConfig {
            history: options.history,
            source: ringfort_log::SourceId(0),
            node: options.number,
            workers: options.workers,
            boot: boot_of(options),
            shards: options.shards,
            requests_max: options.requests_max,
            retry_bytes_max: options.retry_bytes_max,
            unapplied_bytes_max: options.unapplied_bytes_max,
            answer_bytes_max: 16 << 20,
            payload_bytes_target: options.payload_bytes_target,
            // Clients are few here: commands are to wait for company often.
            batching_min: 1,
            snapshot_bytes_per_second: options.snapshot_bytes_per_second,
            limits: options.limits,
            guards: options.node_guards,
        },
        raft: options.raft,
        levels,
        guards: options.guards,
        seed: options.seed,
        loaded_bytes_max: 16 << 10,
        machine_boot: Some(u128::from(options.machine_boot)),
    }
}
