//! The interface between a worker and its host: every input goes in here, and every output comes out in one documented order.
//!
//! The server runs a driver on each of its worker threads, and the simulator runs all drivers of a cluster in one thread. So the simulator
//! tests the code that ships.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ringfort_engine::{Job, JobDone};
use ringfort_env::{DiskCompletion, DiskError, DiskRequest, Lane, OperationId};
use ringfort_log::{Headroom, SourceId, Submission, SubmissionId};
use ringfort_proto::peer::{Channel, Frame};
use ringfort_request::{Context, Request, RequestResult};
use ringfort_types::{Epoch, GroupId, Monotonic, NodeNumber};

use crate::control::{
    CatalogFile, ClusterMap, CommandId, CommandResult, GroupReport, MembershipChange, Record,
};
use crate::health::{Meter, SlowNodes, Vitals};
use crate::member::{Member, MemberEffect};
use crate::outbox::Untaken;
use crate::stages::Stages;
use crate::worker::{Worker, WorkerError};

/// How often the member checks the time and the reports of the workers.
const MEMBER_TICK: Duration = Duration::from_millis(100);

/// The inputs of a driver, besides the requests of clients: see [`Driver::request`].
#[derive(Debug)]
pub enum Input {
    /// Another node sent a frame for this worker.
    Frame {
        /// The node.
        from: NodeNumber,
        /// The frame.
        frame: Box<Frame>,
    },
    /// No connection accepted a frame.
    Unsent {
        /// The node that it was for.
        to: NodeNumber,
        /// Its channel.
        channel: Channel,
        /// The frame.
        frame: Box<Frame>,
        /// Why.
        why: Untaken,
    },
    /// A connection with another node changed.
    Connection(NodeNumber, Connection),
    /// This submission and all earlier ones from the same source are durable.
    Durable(SourceId, SubmissionId),
    /// The log needs these stores flushed so that it can be compacted.
    CompactionNeeded(Arc<[GroupId]>),
    /// How much more the log can be written.
    Headroom(Headroom),
    /// A disk operation has completed.
    Disk(DiskOwner, DiskCompletion),
    /// A job of the worker has ended.
    Job(JobDone),
    /// Another worker of this node sent a message.
    FromWorker(WorkerMessage),
    /// Time has passed. The host sends this about every 20 ms.
    Tick,
    /// The node is about to stop. Other nodes learn this, and transfer no leadership back to it.
    Stop,
}

/// A change of a connection with another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Connection {
    /// It was established.
    Up,
    /// A connection for requests or answers broke: what was sent on it may be lost.
    RequestsDown,
    /// No connection for requests could be established: no request for the node has left this one.
    RequestsUnreached,
    /// The connection for consensus broke.
    ConsensusDown,
    /// The connection for snapshots and large appends broke.
    SnapshotsDown,
}

/// The owner of a disk operation. Each owner has its own operation ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskOwner {
    /// The worker.
    Worker,
    /// The file with this node's copy of the catalog.
    CatalogFile,
}

/// A message from one worker of a node to another. Hosts pass these between threads.
#[derive(Clone, Debug)]
pub enum WorkerMessage {
    /// A newer map of the cluster.
    Map(Arc<ClusterMap>),
    /// A membership change of a shard that this worker owns.
    ChangeMembers(MembershipChange),
    /// A request for the reports of the worker's groups, and for its vitals.
    ReportRequest,
    /// The reports, for the first worker.
    Reports(Vec<(GroupId, Option<GroupReport>)>),
    /// What a worker has measured, for the first worker.
    Vitals(Vitals),
    /// The slow nodes have changed.
    SlowNodes(SlowNodes),
    /// Another node routed a request by a shard map of this epoch.
    PeerEpoch(NodeNumber, Epoch),
}

/// What the host has to do.
#[derive(Debug)]
pub enum Output<W> {
    /// Send this frame to another node. If no connection accepts it, it comes back as [`Input::Unsent`].
    Frame(NodeNumber, Channel, Box<Frame>),
    /// Pass this to the log, in the order of the outputs.
    Submit(Submission),
    /// Execute this in the background, each owner's operations in order.
    Disk(DiskOwner, DiskRequest),
    /// Run this job of the worker on a thread that may wait for the disk, and pass back its result.
    Job(Job),
    /// Answer a request that was accepted by [`Driver::request`].
    Response {
        /// The host's handle for the request.
        waiter: W,
        /// The result.
        result: RequestResult,
        /// How long it spent in each stage.
        stages: Stages,
    },
    /// Pass this to a worker of this node, which may be this one, as [`Input::FromWorker`].
    ToWorker(usize, WorkerMessage),
    /// Connect to this address, find out the boot id of the node that answers there, and call [`Member::handle_probed`].
    ProbeAddress(NodeNumber, String),
    /// Send these records to [`Member::handle_introduction`] of a node, at its address in the map. They may be lost.
    Introduce(NodeNumber, Vec<Record>),
    /// Show this to the operator.
    Message(String),
    /// A command that was submitted with [`Member::submit`] has ended.
    CommandEnded(CommandId, CommandResult),
    /// Show this to the operator: another node sent invalid catalog records.
    CatalogError(String),
}

/// A worker and, on the first one, the node's member of the catalog.
pub struct Driver<W> {
    number: usize,
    workers: usize,
    worker: Worker<W>,
    member: Option<Member>,
    catalog_file: CatalogFile,
    meter: Meter,
    member_ticked: Monotonic,
    now: Monotonic,
    outputs: VecDeque<Output<W>>,
}

impl<W> fmt::Debug for Driver<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Driver").field("number", &self.number).finish_non_exhaustive()
    }
}

impl<W> Driver<W> {
    /// A driver for worker `number` of `workers`. The first one gets the node's member, if the node belongs to a cluster.
    #[must_use]
    pub fn new(
        number: usize,
        workers: usize,
        worker: Worker<W>,
        member: Option<Member>,
        now: Monotonic,
    ) -> Self {
        Self {
            number,
            workers,
            worker,
            member,
            catalog_file: CatalogFile::default(),
            meter: Meter::default(),
            member_ticked: Monotonic::default(),
            now,
            outputs: VecDeque::new(),
        }
    }

    /// The worker, for changes that no [`Input`] covers.
    pub fn worker(&mut self) -> &mut Worker<W> {
        &mut self.worker
    }

    /// The worker, for reading its state.
    #[must_use]
    pub fn look(&self) -> &Worker<W> {
        &self.worker
    }

    /// The node's member of the catalog, on the first worker.
    #[must_use]
    pub fn member(&self) -> Option<&Member> {
        self.member.as_ref()
    }

    /// The node's member of the catalog, for changes that no [`Input`] covers.
    pub fn member_mut(&mut self) -> Option<&mut Member> {
        self.member.as_mut()
    }

    /// Number of copies of the catalog written to the disk.
    #[must_use]
    pub fn catalog_files(&self) -> u64 {
        self.catalog_file.saved()
    }

    /// Handles a client's request. Returns the result if it is known at once, as for most reads. Otherwise calls `waiter`, and the result
    /// comes as [`Output::Response`] after a later [`Self::poll`].
    pub fn request(
        &mut self,
        now: Monotonic,
        context: &Context,
        request: Request,
        waiter: impl FnOnce() -> W,
    ) -> Option<RequestResult> {
        self.now = self.now.max(now);
        self.meter.handle_request();
        self.worker.request(now, context, request, waiter)
    }

    /// Handles one input. Its effects come out after the next [`Self::poll`].
    ///
    /// # Errors
    /// A sync failed: the process must end.
    pub fn handle(&mut self, now: Monotonic, input: Input) -> Result<(), WorkerError> {
        self.now = self.now.max(now);
        let worker = &mut self.worker;
        match input {
            Input::Frame { from, mut frame } => {
                if let Some(member) = &mut self.member {
                    let malformed = member.handle_frame(now, from, &mut frame);
                    worker.note_malformed(malformed);
                }
                worker.handle_frame(now, from, *frame);
            }
            Input::Unsent { to, channel, frame, why } => {
                worker.handle_unsent(now, to, channel, *frame, why);
            }
            Input::Connection(node, change) => self.handle_connection(now, node, change),
            Input::Durable(source, id) => {
                if !source.is_bulk() {
                    self.meter.handle_durable(self.now, id);
                }
                worker.handle_durable(source, id);
            }
            Input::CompactionNeeded(groups) => worker.handle_compaction_needed(&groups),
            Input::Headroom(headroom) => worker.handle_headroom(headroom),
            Input::Disk(DiskOwner::Worker, completion) => worker.handle_disk(completion)?,
            Input::Disk(DiskOwner::CatalogFile, completion) => {
                self.catalog_file.handle_disk(now, completion).map_err(sync_failed)?;
            }
            Input::Job(done) => worker.handle_job(done)?,
            Input::FromWorker(message) => self.handle_worker_message(now, message),
            Input::Tick => {
                worker.handle_tick(now);
                if worker.has_full_log() {
                    self.meter.handle_full_log();
                }
                self.meter.handle_tick(self.now);
                self.tick_member(now);
            }
            Input::Stop => worker.handle_stop(now),
        }
        Ok(())
    }

    fn handle_connection(&mut self, now: Monotonic, node: NodeNumber, change: Connection) {
        match (change, &mut self.member) {
            (Connection::Up, Some(member)) => member.handle_connected(node),
            (Connection::ConsensusDown, Some(member)) => member.handle_disconnected(now, node),
            _ => {}
        }
        let worker = &mut self.worker;
        match change {
            Connection::Up => worker.handle_node_up(node),
            Connection::RequestsDown => worker.handle_node_down(now, node),
            Connection::RequestsUnreached => worker.handle_node_unreached(now, node),
            Connection::ConsensusDown => worker.handle_consensus_down(node),
            Connection::SnapshotsDown => worker.handle_bulk_down(node),
        }
    }

    fn handle_worker_message(&mut self, now: Monotonic, message: WorkerMessage) {
        match message {
            WorkerMessage::Map(map) => self.worker.handle_map(&map),
            WorkerMessage::ChangeMembers(change) => {
                // A change that is not possible yet may fail here: the catalog's leader repeats the request until it sees the change.
                let _ = self.worker.change_members(&change);
            }
            WorkerMessage::ReportRequest => {
                let reports = self.worker.take_reports();
                self.outputs.push_back(Output::ToWorker(0, WorkerMessage::Reports(reports)));
                let vitals = self.meter.take(self.worker.is_full());
                self.outputs.push_back(Output::ToWorker(0, WorkerMessage::Vitals(vitals)));
            }
            WorkerMessage::Vitals(vitals) => {
                if let Some(member) = &mut self.member {
                    member.handle_vitals(now, vitals);
                }
            }
            WorkerMessage::SlowNodes(nodes) => self.worker.handle_slow_nodes(nodes),
            WorkerMessage::Reports(reports) => {
                if let Some(member) = &mut self.member {
                    member.handle_reports(now, reports);
                }
            }
            WorkerMessage::PeerEpoch(node, epoch) => {
                if let Some(member) = &mut self.member {
                    member.handle_epoch(now, node, epoch);
                }
            }
        }
    }

    fn tick_member(&mut self, now: Monotonic) {
        let Some(member) = &mut self.member else { return };
        if now.since(self.member_ticked) < MEMBER_TICK {
            return;
        }
        self.member_ticked = now;
        member.handle_reports(now, self.worker.take_reports());
        member.handle_vitals(now, self.meter.take(self.worker.is_full()));
        member.set_rooms(self.worker.rooms());
        member.handle_tick(now);
        let others =
            (1..self.workers).map(|worker| Output::ToWorker(worker, WorkerMessage::ReportRequest));
        self.outputs.extend(others);
    }

    /// Whether a turn has work to do.
    #[must_use]
    pub fn has_work(&self) -> bool {
        self.worker.has_work() || !self.outputs.is_empty()
    }

    /// Runs one turn: all inputs since the last one become one entry per shard and one submission to the log, and committed entries are
    /// applied and answered. The host has to poll all outputs afterwards.
    pub fn poll(&mut self, now: Monotonic) {
        self.now = self.now.max(now);
        self.worker.poll(now);
        if self.number > 0 {
            while let Some((node, epoch)) = self.worker.poll_epoch_heard() {
                self.outputs.push_back(Output::ToWorker(0, WorkerMessage::PeerEpoch(node, epoch)));
            }
        }
        let Some(member) = &mut self.member else { return };
        member.poll(now, &mut self.worker);
        while let Some((to, frame)) = member.poll_frame() {
            self.outputs.push_back(Output::Frame(to, Channel::Consensus, Box::new(frame)));
        }
        while let Some(effect) = member.poll_effect() {
            match effect {
                MemberEffect::Map(map) => {
                    let message =
                        |worker| Output::ToWorker(worker, WorkerMessage::Map(Arc::clone(&map)));
                    self.outputs.extend((0..self.workers).map(message));
                }
                MemberEffect::SlowNodes(nodes) => {
                    let message =
                        |worker| Output::ToWorker(worker, WorkerMessage::SlowNodes(nodes.clone()));
                    self.outputs.extend((0..self.workers).map(message));
                }
                MemberEffect::Message(message) => self.outputs.push_back(Output::Message(message)),
                MemberEffect::SaveCatalog(bytes) => self.catalog_file.save(bytes),
                MemberEffect::ChangeMembers(change) => {
                    let shard = change.group.shard().unwrap_or_default();
                    let owner = shard.0 as usize % self.workers;
                    self.outputs
                        .push_back(Output::ToWorker(owner, WorkerMessage::ChangeMembers(change)));
                }
                MemberEffect::ProbeAddress { node, address } => {
                    self.outputs.push_back(Output::ProbeAddress(node, address));
                }
                MemberEffect::Introduce(node, records) => {
                    self.outputs.push_back(Output::Introduce(node, records));
                }
                MemberEffect::CommandEnded(id, result) => {
                    self.outputs.push_back(Output::CommandEnded(id, result));
                }
                MemberEffect::CatalogError(finding) => {
                    self.outputs.push_back(Output::CatalogError(finding));
                }
            }
        }
    }

    /// The next output for the host. Frames come first, so that followers write to their disks while this node does. Then come submissions
    /// to the log, disk operations, answers, and messages to the operator and to other workers.
    pub fn poll_output(&mut self) -> Option<Output<W>> {
        if let Some((to, channel, frame)) = self.worker.poll_frame() {
            return Some(Output::Frame(to, channel, Box::new(frame)));
        }
        if let Some(submission) = self.worker.poll_submission() {
            if !submission.source.is_bulk() {
                self.meter.handle_submitted(self.now, submission.id);
            }
            return Some(Output::Submit(submission));
        }
        if let Some(request) = self.worker.poll_disk() {
            return Some(Output::Disk(DiskOwner::Worker, request));
        }
        if let Some(job) = self.worker.poll_job() {
            return Some(Output::Job(job));
        }
        if let Some(operation) = self.catalog_file.poll_disk(self.now) {
            let request = DiskRequest { id: OperationId(0), lane: Lane::Background, operation };
            return Some(Output::Disk(DiskOwner::CatalogFile, request));
        }
        if let Some((waiter, result, stages)) = self.worker.poll_response() {
            return Some(Output::Response { waiter, result, stages });
        }
        let message = self.worker.poll_message().or_else(|| self.catalog_file.poll_message());
        message.map(Output::Message).or_else(|| self.outputs.pop_front())
    }
}

fn sync_failed(error: DiskError) -> WorkerError {
    WorkerError::Disk(error)
}
