//! The interface between a worker and its host: every input goes in here, and every output comes out in one documented order.
//!
//! The server runs a driver on each of its worker threads, and the simulator runs all drivers of a cluster in one thread. So the simulator
//! tests the code that ships.
//!
//! A host has no other way to change the worker or the member. It reads them through [`Driver::view`] and [`Driver::member`].

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use ringfort_cluster::control::{CatalogFile, CommandId, CommandRequest};
use ringfort_cluster::{Distances, Meter, Relays};
use ringfort_disk::{DiskError, DiskRequest, Lane, OperationId};
use ringfort_proto::StreamId;
use ringfort_proto::peer::Channel;
use ringfort_request::{Context, Refusal, RequestResult, Scan};
use ringfort_types::{ClusterId, Monotonic, NodeNumber};

use crate::coordinator::{Coordinator, KeyRequest, Layout, Part, ScanStats, Wait, WaitId};
use crate::handle::Handle;
use crate::member::{Member, MemberEffect};
use crate::worker::admission::{AdmissionReport, Measurement, room_of};

use crate::worker::{Worker, WorkerError, WorkerView};

mod member_tick;
mod messages;
mod watch;

pub use messages::{Connection, DiskOwner, Input, Output, WorkerMessage};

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
    relays: Relays,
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
        mut worker: Worker,
        mut member: Option<Member>,
        cluster: ClusterId,
        started: Monotonic,
        internal: fn() -> Handle,
    ) -> Self {
        worker.redis.set_cluster(cluster);
        let config = &worker.config;
        if let Some(member) = &mut member {
            member.gossiper.monitor.set_workers(config.workers.into());
        }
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
            relays: Relays::new(),
            now: started,
            outputs: VecDeque::new(),
        }
    }

    /// The state of the worker.
    #[must_use]
    pub fn view(&self) -> WorkerView<'_> {
        self.worker.view()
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
            Input::Headroom(headroom) => worker.budgets().handle_headroom(headroom),
            Input::FilesLost => self.handle_lost_files(),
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
            Input::WallClock(unix_ms) => worker.shard_clocks().handle_wall_clock(now, unix_ms),
            Input::Measured(measurement) => self.handle_measurement(measurement),
            Input::SurveyStreams { elsewhere } => worker.survey_streams(now, elsewhere),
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
                if worker.disk.is_exhausted() {
                    self.meter.handle_full_log();
                }
                self.meter.excuse(worker.redis.take_pause());
                self.meter.handle_tick(self.now);
                self.meter.handle_write_stall(worker.engine_mut().write_stall());
                self.coordinator.handle_tick(now);
                self.tick_member(now);
            }
            Input::Stop => worker.handle_stop(now),
        }
        Ok(())
    }

    fn handle_lost_files(&mut self) {
        self.worker.budgets().handle_lost_files();
        if let Some(member) = &mut self.member {
            member.gossiper.monitor.handle_lost_files();
        }
    }

    fn handle_measurement(&mut self, Measurement { space, memory, stored }: Measurement) {
        if let Some(member) = &mut self.member {
            member.gossiper.monitor.set_disk_free(space.measured_free());
        }
        let mut budgets = self.worker.budgets();
        budgets.handle_free(space.free);
        budgets.handle_disk_size(space.total, space.free.saturating_add(stored));
        // Without a measurement, moves get only the room that was last known.
        if space.measured_free().is_some() {
            budgets.set_room(room_of(&space, memory.memory));
        }
        let memory = budgets.set_memory(memory);
        let disk_refused = budgets.set_growth_max(space.growth_max());
        let report =
            AdmissionReport { space, disk_refused, disk_is_full: self.worker.is_full(), memory };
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
                self.outputs
                    .push_back(Output::ToWorker(0, WorkerMessage::Vitals(self.number, vitals)));
            }
            WorkerMessage::Relays(_) => {}
            WorkerMessage::Vitals(worker, vitals) => {
                if let Some(member) = &mut self.member {
                    member.gossiper.monitor.handle_vitals(now, worker, vitals);
                }
            }
            WorkerMessage::SlowNodes(nodes) => self.worker.handle_slow_nodes(nodes),
            WorkerMessage::Distances(distances) => {
                self.worker.peer_access().set_distances(distances);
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
                MemberEffect::Stop(reason) => self.outputs.push_back(Output::Stop(reason)),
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
        if let Some((to, channel, mut frame)) = self.worker.poll_frame() {
            if frame.disk_space.is_some() {
                self.add_echo(to, &mut frame);
            }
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
