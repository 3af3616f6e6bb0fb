//! A whole node on a simulated disk, in one thread: the log and one worker. The seed chooses the order of disk
//! completions. Jobs of an engine on disk run between them, newest first.
//!
//! It is for tests of a worker by itself, which call its methods. So it has no driver: the simulated clusters of `ringfort-sim` test drivers.

use std::collections::{BTreeMap, VecDeque};
use std::iter::from_fn;
use std::sync::Arc;
use std::time::Duration;

use ringfort_cluster::control::{CreatedGroups, InitialGroups};
use ringfort_disk::{DiskCompletion, DiskRequest, OperationId};
use ringfort_engine::{Job, MemoryEngine, MemoryOptions, StorageEngine};
use ringfort_log::{FileLog, LogEvent, LogOptions, SourceId, reopen};
use ringfort_node::{
    Handle, NodeGuards, OpenOptions, Opened, PartId, Waiter, Worker, WorkerConfig, WorkerError,
    WorkerLimits, WorkerView, creation_submission, open, split_by_worker,
};
use ringfort_proto::peer::{Channel, Frame};
use ringfort_raft::{Guards, Settings};
use ringfort_request::RequestResult;
use ringfort_sim_disk::SimDisk;
use ringfort_types::{BootId, GroupId, Levels, Monotonic, NodeNumber, ShardId};

/// The settings of a simulated node.
#[derive(Clone, Debug)]
pub struct SimNodeOptions {
    pub node: NodeNumber,
    /// The groups that the node has held since its cluster was formed.
    pub initial_groups: Arc<InitialGroups>,
    /// The Raft settings of all replicas.
    pub raft: Settings,
    /// The feature levels that its replicas write and apply.
    pub levels: Levels,
    pub limits: WorkerLimits,
    /// The number of shards.
    pub shards: u32,
    pub log: LogOptions,
    /// The groups that an earlier start has created.
    pub created_groups: CreatedGroups,
}

/// Why the process ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stopped(pub String);

impl From<WorkerError> for Stopped {
    fn from(error: WorkerError) -> Self {
        Self(error.to_string())
    }
}

/// The waiter of a request that a test knows by its number.
struct Numbered(u64);

impl Waiter for Numbered {
    fn part(&mut self, _: PartId) -> Handle {
        unreachable!("only a driver splits requests")
    }
}

/// Makes the handle for the request with this number.
pub fn numbered(number: u64) -> impl FnOnce() -> Handle {
    move || Handle::new(Numbered(number))
}

/// The number of the request that a handle of [`numbered`] stands for.
#[must_use]
pub fn number_of(handle: Handle) -> u64 {
    handle.into_waiter::<Numbered>().0
}

enum Owner {
    Log,
    Worker,
}

/// A running node. Requests are identified by numbers.
pub struct SimNode {
    /// The node's clock. The test advances it.
    pub now: Monotonic,
    /// The log messages of the start.
    pub findings: Vec<String>,
    /// Answers so far, in the order they were given.
    pub answers: Vec<(u64, RequestResult)>,
    log: FileLog,
    worker: Worker,
    frames: VecDeque<(NodeNumber, Channel, Frame)>,
    messages: VecDeque<String>,
    disk: SimDisk,
    jobs: Vec<Job>,
    owners: BTreeMap<OperationId, (Owner, OperationId)>,
    last_operation: u64,
    has_groups: bool,
}

impl SimNode {
    /// Starts a node on a disk, with the engine in memory. If groups have to be created, this is in progress when the
    /// function returns.
    ///
    /// # Errors
    /// The disk failed during the start.
    pub fn start(disk: SimDisk, options: SimNodeOptions, now: Monotonic) -> Result<Self, Stopped> {
        let engine = MemoryEngine::new(MemoryOptions { hash_seed: 1 });
        Self::start_with(disk, options, now, Box::new(engine))
    }

    /// As [`SimNode::start`], with another engine.
    ///
    /// # Errors
    /// The disk failed during the start.
    pub fn start_with(
        mut disk: SimDisk,
        options: SimNodeOptions,
        now: Monotonic,
        engine: Box<dyn StorageEngine>,
    ) -> Result<Self, Stopped> {
        let stopped = |error: &dyn std::error::Error| Stopped(error.to_string());
        // Different at each start, but equal in each run.
        let seed = disk.operations_executed() << 12 | u64::from(options.node.0);
        let (log, reopened) =
            reopen(&mut disk, options.log, now).map_err(|error| stopped(&error))?;
        let open_options = OpenOptions {
            shards: options.shards,
            workers: 1,
            created_groups: options.created_groups,
            worker: WorkerConfig {
                history: ringfort_node::HistoryLimits::default(),
                source: SourceId(0),
                node: options.node,
                workers: 1,
                boot: BootId(1),
                shards: options.shards,
                requests_max: 10_000,
                retry_bytes_max: 1 << 30,
                unapplied_bytes_max: 16 << 20,
                answer_bytes_max: 16 << 20,
                payload_bytes_target: 16 << 10,
                batching_min: 1,
                snapshot_bytes_per_second: 0,
                limits: options.limits,
                guards: NodeGuards::default(),
            },
            initial_groups: options.initial_groups,
            raft: options.raft,
            levels: options.levels,
            guards: Guards::default(),
            seed,
            loaded_bytes_max: 64 << 10,
            // The test advances a single clock, also across power losses.
            machine_boot: Some(1),
        };
        let (mut parts, mut findings) = split_by_worker(reopened, &open_options);
        let part = parts.pop().ok_or_else(|| Stopped("a node has a worker".to_owned()))?;
        let opened = open(&mut disk, part, &open_options, now, engine, &mut || {});
        let Opened { worker, created, findings: more } = opened.map_err(|error| stopped(&error))?;
        findings.extend(more);
        let creation = creation_submission(created);
        let mut node = Self {
            now,
            findings,
            answers: Vec::new(),
            log,
            worker,
            frames: VecDeque::new(),
            messages: VecDeque::new(),
            disk,
            jobs: Vec::new(),
            owners: BTreeMap::new(),
            last_operation: 0,
            has_groups: creation.is_none(),
        };
        if let Some(creation) = creation {
            node.log.submit(now, creation);
        }
        node.turn()?;
        Ok(node)
    }

    /// The worker, for requests. The next step runs its turn.
    pub fn worker(&mut self) -> &mut Worker {
        &mut self.worker
    }

    /// The worker, read-only.
    #[must_use]
    pub fn look(&self) -> WorkerView<'_> {
        self.worker.view()
    }

    /// The next frame for another node.
    pub fn poll_frame(&mut self) -> Option<(NodeNumber, Channel, Frame)> {
        self.frames.pop_front().or_else(|| self.worker.poll_frame())
    }

    /// The next log message.
    pub fn poll_message(&mut self) -> Option<String> {
        self.messages.pop_front().or_else(|| self.worker.poll_message())
    }

    /// The node's disk.
    pub fn disk(&mut self) -> &mut SimDisk {
        &mut self.disk
    }

    /// Whether the creation of its initial groups is durable.
    #[must_use]
    pub fn has_groups(&self) -> bool {
        self.has_groups
    }

    /// Requests flushes of stores, as the log does when it is long.
    pub fn want_flush(&mut self, shards: &[ShardId]) {
        let groups: Vec<_> = shards.iter().copied().map(GroupId::of_shard).collect();
        self.worker.handle_compaction_needed(&groups);
    }

    /// Runs one turn, and one disk operation and one job of the engine if any are queued. Returns whether there were.
    ///
    /// # Errors
    /// The disk failed, and the process has to end.
    pub fn step(&mut self) -> Result<bool, Stopped> {
        self.turn()?;
        let (completion, job) = (self.disk.complete_any(), self.jobs.pop());
        let is_idle = completion.is_none() && job.is_none();
        if let Some(completion) = completion {
            self.complete(completion)?;
        }
        if let Some(job) = job {
            self.worker.handle_job(job.run())?;
        }
        if !is_idle {
            self.turn()?;
        }
        Ok(!is_idle)
    }

    /// Steps until no disk operation and no job is queued.
    ///
    /// # Errors
    /// The disk failed, and the process has to end.
    pub fn settle(&mut self) -> Result<(), Stopped> {
        while self.step()? {}
        Ok(())
    }

    /// Advances the clock and runs the timers.
    ///
    /// # Errors
    /// The disk failed, and the process has to end.
    pub fn pass(&mut self, time: Duration) -> Result<(), Stopped> {
        self.now = self.now + time;
        self.worker.handle_tick(self.now);
        if self.log.poll_timer().is_some_and(|due| due <= self.now) {
            self.log.handle_timer(self.now);
        }
        self.turn()
    }

    /// Ends the process. Returns its disk with the operations that are still queued.
    #[must_use]
    pub fn into_disk(self) -> SimDisk {
        self.disk
    }

    fn complete(&mut self, completion: DiskCompletion) -> Result<(), Stopped> {
        let Some((owner, id)) = self.owners.remove(&completion.id) else {
            return Err(Stopped(format!("operation {:?} was never requested", completion.id)));
        };
        let completion = DiskCompletion { id, ..completion };
        match owner {
            Owner::Log => self.log.handle_disk(self.now, completion),
            Owner::Worker => self.worker.handle_disk(completion)?,
        }
        Ok(())
    }

    /// Passes inputs and outputs between log, worker and disk until there are none.
    fn turn(&mut self) -> Result<(), Stopped> {
        loop {
            self.worker.poll(self.now);
            self.frames.extend(from_fn(|| self.worker.poll_frame()));
            while let Some(submission) = self.worker.poll_submission() {
                self.log.submit(self.now, submission);
            }
            while let Some(request) = self.worker.poll_disk() {
                self.queue(Owner::Worker, request);
            }
            self.jobs.extend(from_fn(|| self.worker.poll_job()));
            while let Some((waiter, result, _)) = self.worker.poll_response() {
                self.answers.push((number_of(waiter), result));
            }
            self.messages.extend(from_fn(|| self.worker.poll_message()));
            while let Some(request) = self.log.poll_disk() {
                self.queue(Owner::Log, request);
            }
            let mut busy = false;
            while let Some(event) = self.log.poll_event() {
                busy = true;
                match event {
                    LogEvent::Durable { source, id } if source.worker() == SourceId(0) => {
                        self.worker.handle_durable(self.now, source, id);
                    }
                    LogEvent::Durable { .. } => self.has_groups = true,
                    LogEvent::CompactionNeeded { groups } => {
                        self.worker.handle_compaction_needed(&groups);
                    }
                    LogEvent::Headroom { headroom, .. } => {
                        self.worker.budgets().handle_headroom(headroom);
                    }
                    LogEvent::Failed(error) => return Err(Stopped(error.to_string())),
                }
            }
            if !busy && !self.worker.has_work() {
                return Ok(());
            }
        }
    }

    fn queue(&mut self, owner: Owner, request: DiskRequest) {
        self.last_operation += 1;
        let id = OperationId(self.last_operation);
        self.owners.insert(id, (owner, request.id));
        self.disk.submit(DiskRequest { id, ..request });
    }
}
