//! The interface between a worker and its host: every input goes in here, and every output comes out in one documented order.
//!
//! The server runs a driver on each of its worker threads, and the simulator runs all drivers of a cluster in one thread. So the simulator
//! tests the code that ships.
//!
//! A host has no other way to change the worker or the member. It reads them through [`Driver::view`] and [`Driver::member`].

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use ringfort_cluster::control::{
    CatalogFile, ClusterMap, CommandId, CommandRequest, CommandResult, GroupReport,
    MembershipChange, Record,
};
use ringfort_cluster::{Distances, Meter, SlowNodes, Vitals};
use ringfort_disk::{DiskCompletion, DiskError, DiskRequest, Lane, OperationId};
use ringfort_engine::{Job, JobDone};
use ringfort_log::{Headroom, SourceId, Submission, SubmissionId};
use ringfort_proto::StreamId;
use ringfort_proto::peer::{Channel, Frame};
use ringfort_request::{Context, Refusal, RequestResult, Scan, Stages, StreamEvent};
use ringfort_types::{ClusterId, Epoch, GroupId, Monotonic, NodeNumber};

use crate::coordinator::{
    Coordinator, CoordinatorMessage, Effect, KeyRequest, Layout, Part, ScanInput, ScanStats,
    Shortage, Wait, WaitId, WaitResult, WatchId,
};
use crate::handle::{Handle, PartId};
use crate::member::{Member, MemberEffect};
use crate::member_input::MemberInput;
use crate::outbox::UnsentReason;
use crate::view::WorkerView;
use crate::worker::admission::{AdmissionReport, Measurement, room_of};
use crate::worker::maintenance::queues;
use crate::worker::{PeerAccess, Worker, WorkerError};

mod member_tick;
mod watch;

/// The inputs of a driver, besides the requests of clients: see [`Driver::request`].
#[derive(Debug)]
pub enum Input {
    /// Another node sent a frame for this worker.
    Frame { from: NodeNumber, frame: Box<Frame> },
    /// No connection accepted a frame.
    Unsent {
        /// The node to which the frame was addressed.
        to: NodeNumber,
        channel: Channel,
        frame: Box<Frame>,
        why: UnsentReason,
    },
    /// A connection with another node changed.
    Connection(NodeNumber, Connection),
    /// This many bytes are waiting to be sent on the consensus connection to this node.
    Backlog(NodeNumber, usize),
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
    /// The response to a part of a request that this worker has split.
    PartResult(PartId, RequestResult),
    /// Credit for a scan that was opened with [`Driver::open_scan`], or its cancellation.
    Scan(StreamId, ScanInput),
    /// Something for the node's member of the catalog.
    Member(MemberInput),
    /// The wall clock, in milliseconds of Unix time. The lag of a mirror is measured by it.
    WallClock(u64),
    /// The disk and the memory were measured. The host sends this about every 500 ms, and gets an [`Output::Admission`].
    Measured(Measurement),
    /// Begins the surveys of streams that are due, with the space of the node's other workers. A host that shows them sends this about every 500 ms.
    SurveyStreams { elsewhere: queues::StreamSpace },
    /// For the first worker: from now on the node evicts keys when it is short of room.
    StartEviction,
    /// The answer to [`Output::MeasureForEviction`]. `None`: the disk has a fault that eviction does not mend.
    MeasuredForEviction(Option<Measurement>),
    /// Time has passed. The host sends this about every 20 ms.
    Tick,
    /// Transfer all leaderships to these nodes, which can be reached. A transfer may fail, so a host that stops repeats this in each turn
    /// until it gets [`Output::HandedOver`].
    HandOver(Vec<NodeNumber>),
    /// The node is about to stop. Other nodes learn this, and transfer no leadership back to it.
    Stop,
}

/// A change of a connection with another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Connection {
    /// The connection was established.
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
    /// The distances to other zones have changed.
    Distances(Distances),
    /// Another node routed a request by a shard map of this epoch.
    PeerEpoch(NodeNumber, Epoch),
    /// A message between coordinators.
    Coordinator(CoordinatorMessage),
}

/// What the host has to do.
#[derive(Debug)]
pub enum Output {
    /// Send this frame to another node. If no connection accepts it, it comes back as [`Input::Unsent`].
    Frame(NodeNumber, Channel, Box<Frame>),
    /// Pass this to the log, in the order of the outputs.
    Submit(Submission),
    /// Execute this in the background, each owner's operations in order.
    Disk(DiskOwner, DiskRequest),
    /// Run this job of the worker on a thread that may wait for the disk, and pass back its result.
    Job(Job),
    /// Answer a request that was accepted by [`Driver::request`], or a part of one: see [`Waiter::part`](crate::Waiter::part).
    Response {
        /// The host's handle for the request.
        waiter: Handle,
        result: RequestResult,
        /// How long the request spent in each stage.
        stages: Stages,
    },
    /// Pass this to the reader of a scan. Nothing follows the last item or an end.
    Scan(StreamId, Box<StreamEvent>),
    /// The watch has more to deliver. Call [`Driver::pull_watch`] again.
    Watch(WatchId),
    /// Pass this to a worker of this node, which may be this one, as [`Input::FromWorker`].
    ToWorker(usize, WorkerMessage),
    /// Pass this to [`Driver::handle_part`] of another worker of this node.
    Part(usize, Box<Part>),
    /// Show the operator what the worker has refused, and tell the log whether the disk is short.
    Admission(AdmissionReport),
    /// Measure the disk and the memory now, and answer with [`Input::MeasuredForEviction`].
    MeasureForEviction,
    /// Show the operator that keys are evicted.
    Evicting(Box<Shortage>),
    /// This worker leads no group that one of the nodes of [`Input::HandOver`] could lead.
    HandedOver,
    /// A wait that was begun with [`Driver::wait`] has ended.
    WaitEnded(WaitId, WaitResult),
    /// Connect to this address, find out the boot id of the node that answers there, and answer with [`MemberInput::Probed`].
    ProbeAddress(NodeNumber, String),
    /// Send these records to a node, at its address in the map, as [`MemberInput::Introduction`]. They may be lost.
    Introduce(NodeNumber, Vec<Record>),
    /// Show this to the operator.
    Message(String),
    /// A command that was submitted with [`Driver::submit`] has ended.
    CommandEnded(CommandId, CommandResult),
    /// Show this to the operator: another node sent invalid catalog records.
    CatalogError(String),
}

impl From<Effect> for Output {
    fn from(effect: Effect) -> Self {
        match effect {
            Effect::Part(worker, part) => Self::Part(worker, part),
            // The stages were reported with the parts.
            Effect::Response(waiter, result) => {
                Self::Response { waiter, result, stages: Stages::default() }
            }
            Effect::ToWorker(worker, message) => {
                Self::ToWorker(worker, WorkerMessage::Coordinator(message))
            }
            Effect::Scan(id, event) => Self::Scan(id, event),
            Effect::Watch(id) => Self::Watch(id),
            Effect::Measure => Self::MeasureForEviction,
            Effect::Evicting(shortage) => Self::Evicting(shortage),
            Effect::WaitEnded(id, result) => Self::WaitEnded(id, result),
        }
    }
}

/// A worker, its coordinator and, on the first one, the node's member of the catalog.
pub struct Driver {
    number: usize,
    layout: Layout,
    worker: Worker,
    coordinator: Coordinator,
    member: Option<Member>,
    catalog_file: CatalogFile,
    meter: Meter,
    member_ticked: Monotonic,
    /// What the workers were told last.
    distances: Distances,
    now: Monotonic,
    outputs: VecDeque<Output>,
}

impl fmt::Debug for Driver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Driver").field("number", &self.number).finish_non_exhaustive()
    }
}

impl Driver {
    /// A driver for a worker of a node that has `started` at this time. The first one gets the node's member. `internal` makes the
    /// handle for a request of the driver itself. Only the parts of such a request get responses.
    #[must_use]
    pub fn new(
        worker: Worker,
        member: Option<Member>,
        cluster: ClusterId,
        started: Monotonic,
        internal: fn() -> Handle,
    ) -> Self {
        let config = &worker.config;
        Self {
            number: config.source.0.into(),
            layout: Layout { shards: config.shards, workers: config.workers.into() },
            coordinator: Coordinator::new(config, cluster, started, internal),
            worker,
            member,
            catalog_file: CatalogFile::default(),
            meter: Meter::default(),
            member_ticked: Monotonic::default(),
            distances: Distances::new(),
            now: started,
            outputs: VecDeque::new(),
        }
    }

    /// The state of the worker.
    #[must_use]
    pub fn view(&self) -> WorkerView<'_> {
        WorkerView(&self.worker)
    }

    /// The node's member of the catalog, on the first worker.
    #[must_use]
    pub fn member(&self) -> Option<&Member> {
        self.member.as_ref()
    }

    /// Number of copies of the catalog written to the disk.
    #[must_use]
    pub fn catalog_files(&self) -> u64 {
        self.catalog_file.saved()
    }

    /// Handles a client's request. Returns the result if it is known at once, as for most reads. Otherwise calls `waiter`, and the result
    /// comes as [`Output::Response`] after a later [`Self::poll`]. [`Layout::worker_for`] says which driver takes a request.
    pub fn request(
        &mut self,
        now: Monotonic,
        context: &Context,
        request: KeyRequest,
        waiter: &mut dyn FnMut() -> Handle,
    ) -> Option<RequestResult> {
        self.now = self.now.max(now);
        self.meter.handle_request();
        self.coordinator.request(now, &mut self.worker, context, request, waiter)
    }

    /// Opens a scan on any driver. It sends [`Output::Scan`] while it has credit from [`Input::Scan`]: each item within the time
    /// that the context gives a request.
    ///
    /// # Errors
    /// Too many streams are open.
    pub fn open_scan(
        &mut self,
        now: Monotonic,
        context: &Context,
        scan: Scan,
    ) -> Result<StreamId, Refusal> {
        self.meter.handle_request();
        self.coordinator.open_scan(now, context, scan)
    }

    /// The state of the worker's scans, and their counters.
    #[must_use]
    pub fn scan_stats(&self) -> ScanStats {
        self.coordinator.scan_stats()
    }

    /// Handles the [`Output::Part`] of another worker. The result comes as [`Output::Response`].
    pub fn handle_part(&mut self, now: Monotonic, part: Part) {
        self.now = self.now.max(now);
        self.coordinator.handle_part(now, &mut self.worker, part);
    }

    /// Submits a command to the catalog's leader. It ends with [`Output::CommandEnded`]. `None` if this driver has no member.
    pub fn submit(
        &mut self,
        now: Monotonic,
        request: CommandRequest,
        deadline: Monotonic,
    ) -> Option<CommandId> {
        Some(self.member.as_mut()?.submit(now, request, deadline))
    }

    /// Begins a wait. It ends with [`Output::WaitEnded`], at the deadline at the latest. `None` if this driver has no member.
    pub fn wait(&mut self, now: Monotonic, wait: Wait, deadline: Monotonic) -> Option<WaitId> {
        Some(self.coordinator.wait(now, self.member.as_mut()?, wait, deadline))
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
                let streams = std::mem::take(&mut frame.streams);
                worker.note_malformed(self.coordinator.handle_scan_messages(now, from, streams));
                worker.handle_frame(now, from, *frame);
            }
            Input::Unsent { to, channel, frame, why } => {
                if !frame.streams.is_empty() {
                    self.coordinator.handle_loss(now, to);
                }
                worker.handle_unsent(now, to, channel, *frame, why);
            }
            Input::Connection(node, change) => self.handle_connection(now, node, change),
            Input::Backlog(node, bytes) => worker.handle_backlog(node, bytes),
            Input::Durable(source, id) => {
                if !source.is_bulk() {
                    self.meter.handle_durable(self.now, id);
                }
                worker.handle_durable(now, source, id);
            }
            Input::CompactionNeeded(groups) => worker.handle_compaction_needed(&groups),
            Input::Headroom(headroom) => worker.handle_headroom(headroom),
            Input::Disk(DiskOwner::Worker, completion) => worker.handle_disk(completion)?,
            Input::Disk(DiskOwner::CatalogFile, completion) => {
                self.catalog_file.handle_disk(now, completion).map_err(sync_failed)?;
            }
            Input::Job(done) => worker.handle_job(done)?,
            Input::FromWorker(message) => self.handle_worker_message(now, message),
            Input::PartResult(id, result) => self.coordinator.handle_part_result(now, id, result),
            Input::Scan(id, input) => self.coordinator.handle_scan_input(now, id, input),
            Input::Member(input) => {
                if let Some(member) = &mut self.member {
                    input.pass_to(now, member);
                }
            }
            Input::WallClock(unix_ms) => worker.stale.set_wall_clock(now, unix_ms),
            Input::Measured(measurement) => self.handle_measurement(measurement),
            Input::SurveyStreams { elsewhere } => queues::begin(worker, now, elsewhere),
            Input::StartEviction => self.coordinator.start_eviction(now),
            Input::MeasuredForEviction(measured) => {
                self.coordinator.handle_measurement(now, worker, self.member.as_ref(), measured);
            }
            Input::HandOver(reachable) => {
                let left = worker.hand_over(now, |node| reachable.contains(&node));
                self.outputs.extend((left == 0).then_some(Output::HandedOver));
            }
            Input::Tick => {
                worker.handle_tick(now);
                if worker.has_full_log() {
                    self.meter.handle_full_log();
                }
                self.meter.excuse(worker.take_redis_pause());
                self.meter.handle_tick(self.now);
                self.coordinator.handle_tick(now);
                self.tick_member(now);
            }
            Input::Stop => worker.handle_stop(now),
        }
        Ok(())
    }

    fn handle_measurement(&mut self, Measurement { space, memory, stored }: Measurement) {
        if let Some(member) = &mut self.member {
            member.set_disk_free(space.free);
        }
        let worker = &mut self.worker;
        worker.handle_free(space.free);
        worker.handle_disk_size(space.total, space.free.saturating_add(stored));
        worker.set_room(room_of(&space, memory.memory));
        let memory = worker.set_memory(memory);
        let disk_refused = worker.set_growth_max(space.growth_max());
        let report =
            AdmissionReport { space, disk_refused, disk_is_full: worker.is_full(), memory };
        self.outputs.push_back(Output::Admission(report));
    }

    fn handle_connection(&mut self, now: Monotonic, node: NodeNumber, change: Connection) {
        match (change, &mut self.member) {
            (Connection::Up, Some(member)) => member.handle_connected(node),
            (Connection::ConsensusDown, Some(member)) => member.handle_disconnected(now, node),
            _ => {}
        }
        if matches!(change, Connection::RequestsDown | Connection::RequestsUnreached) {
            self.coordinator.handle_loss(now, node);
        }
        let worker = &mut self.worker;
        match change {
            Connection::Up => worker.handle_node_up(node),
            Connection::RequestsDown => worker.handle_node_down(now, node),
            Connection::RequestsUnreached => worker.handle_node_unreached(now, node),
            Connection::ConsensusDown => worker.handle_consensus_down(now, node),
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
            WorkerMessage::Distances(distances) => {
                PeerAccess(&mut self.worker).set_distances(distances);
            }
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
            WorkerMessage::Coordinator(message) => {
                let (worker, member) = (&mut self.worker, self.member.as_ref());
                self.coordinator.handle_message(now, worker, member, message);
            }
        }
    }

    /// Counters of the transactions that this worker has coordinated.
    #[must_use]
    pub fn txn_stats(&self) -> crate::TxnStats {
        self.coordinator.txn_stats()
    }

    /// Whether a turn has work to do.
    #[must_use]
    pub fn has_work(&self) -> bool {
        self.worker.has_work() || self.coordinator.has_work() || !self.outputs.is_empty()
    }

    /// When a turn is needed although no input arrives.
    #[must_use]
    pub fn turn_due(&self) -> Option<Monotonic> {
        self.worker.turn_due().into_iter().chain(self.coordinator.turn_due()).min()
    }

    /// Runs one turn: all inputs since the last one become one entry per shard and one submission to the log, and committed entries are
    /// applied and answered. The host has to poll all outputs afterwards.
    pub fn poll(&mut self, now: Monotonic) {
        self.now = self.now.max(now);
        self.worker.poll(now);
        self.coordinator.poll(now, &mut self.worker, self.member.as_ref());
        if self.number > 0 {
            while let Some((node, epoch)) = self.worker.poll_epoch_heard() {
                self.outputs.push_back(Output::ToWorker(0, WorkerMessage::PeerEpoch(node, epoch)));
            }
        }
        let Some(member) = &mut self.member else { return };
        member.poll(now, &mut self.worker);
        self.coordinator.poll_waits(now, member);
        while let Some((to, frame)) = member.poll_frame() {
            self.outputs.push_back(Output::Frame(to, Channel::Consensus, Box::new(frame)));
        }
        while let Some(effect) = member.poll_effect() {
            match effect {
                MemberEffect::Map(map) => {
                    let message =
                        |worker| Output::ToWorker(worker, WorkerMessage::Map(Arc::clone(&map)));
                    self.outputs.extend((0..self.layout.workers).map(message));
                }
                MemberEffect::SlowNodes(nodes) => {
                    let message =
                        |worker| Output::ToWorker(worker, WorkerMessage::SlowNodes(nodes.clone()));
                    self.outputs.extend((0..self.layout.workers).map(message));
                }
                MemberEffect::Message(message) => self.outputs.push_back(Output::Message(message)),
                MemberEffect::SaveCatalog(bytes) => self.catalog_file.save(bytes),
                MemberEffect::ChangeMembers(change) => {
                    let shard = change.group.shard().unwrap_or_default();
                    let owner = self.layout.worker_of(shard);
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
    /// to the log, disk operations, answers, messages to the operator and to other workers, and what the coordinator asks for. So a wait
    /// ends after the map that has ended it was passed on.
    pub fn poll_output(&mut self) -> Option<Output> {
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
        let output = message.map(Output::Message).or_else(|| self.outputs.pop_front());
        output.or_else(|| self.coordinator.poll_effect().map(Output::from))
    }
}

fn sync_failed(error: DiskError) -> WorkerError {
    WorkerError::Disk(error)
}
