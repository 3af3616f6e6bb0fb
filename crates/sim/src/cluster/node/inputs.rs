//! The inputs of a process: frames, requests, disk completions, time. They wait in the inboxes of its threads.

use std::collections::BTreeMap;

use ringfort_engine::JobDone;
use ringfort_env::DiskCompletion;
use ringfort_log::LogStore;
use ringfort_node::control::CommandRequest;
use ringfort_node::{
    Connection, Holdings, Input, Memory, MemoryShare, NodeRoom, Space, Untaken, log_target,
};
use ringfort_proto::peer::{Channel, Frame};
use ringfort_request::{Batch, Context, List, Operation, Principal, Request, Trace};
use ringfort_types::{GroupId, Monotonic, NamespaceId, NodeNumber, shard_of_token};

use super::{
    ClientRequest, ClusterNode, FRAMES_MAX, LogInput, OpenKind, OpenRequest, Owner, RequestBody,
    Waiter, WorkerInput,
};
use crate::Stopped;
use crate::cluster::sizes::Size;

impl ClusterNode {
    /// Takes a frame from another node.
    pub(in crate::cluster) fn handle_frame(&mut self, from: NodeNumber, frame: Frame) {
        if self.frames >= FRAMES_MAX {
            self.frames_dropped += 1;
            return;
        }
        let (inboxes, frames) = (&mut self.inboxes, &mut self.frames);
        frame.divide(self.options.workers, |worker, part| {
            let input = Input::Frame { from, frame: Box::new(part) };
            inboxes[usize::from(worker)].push(WorkerInput::Driver(input));
            *frames += 1;
        });
    }

    /// Takes the result of a job of a worker's engine.
    pub(in crate::cluster) fn handle_job(&mut self, worker: usize, done: JobDone) {
        self.inboxes[worker].push(WorkerInput::Driver(Input::Job(done)));
    }

    /// Returns a frame to its worker because no connection accepted it.
    pub(in crate::cluster) fn handle_unsent(
        &mut self,
        worker: usize,
        to: NodeNumber,
        channel: Channel,
        frame: Frame,
        why: Untaken,
    ) {
        let input = Input::Unsent { to, channel, frame: Box::new(frame), why };
        self.inboxes[worker].push(WorkerInput::Driver(input));
    }

    /// Takes a change of a connection with another node.
    pub(in crate::cluster) fn handle_connection(&mut self, node: NodeNumber, change: Connection) {
        for inbox in &mut self.inboxes {
            inbox.push(WorkerInput::Driver(Input::Connection(node, change)));
        }
    }

    /// Takes the message that no request has left for another node since its connections broke. The server delivers it
    /// at once. If the inbox still contains a change of a connection or an unsent frame, this is uncertain, and the
    /// requests count as possibly sent.
    pub(in crate::cluster) fn handle_unreached(&mut self, now: Monotonic, node: NodeNumber) {
        let waits = |input: &WorkerInput| {
            let of_peers =
                |input: &Input| matches!(input, Input::Connection(..) | Input::Unsent { .. });
            matches!(input, WorkerInput::Driver(input) if of_peers(input))
        };
        for (inbox, driver) in self.inboxes.iter_mut().zip(&mut self.drivers) {
            if inbox.iter().any(waits) {
                let change = Input::Connection(node, Connection::RequestsDown);
                inbox.push(WorkerInput::Driver(change));
            } else {
                driver.worker().handle_node_unreached(now, node);
            }
        }
    }

    /// Takes a client's request.
    pub(in crate::cluster) fn handle_request(&mut self, now: Monotonic, inbound: ClientRequest) {
        let ClientRequest { client, request, timeout, body } = inbound;
        let context = Context {
            arrived: now,
            deadline: now + timeout,
            principal: Principal::default(),
            trace: Trace::default(),
        };
        self.last_open += 1;
        let open = self.last_open;
        let (worker, request_of_one) = match body {
            RequestBody::Get { get } => (self.worker_of(&get.key), Request::Get(get)),
            RequestBody::Write { write } => {
                (self.worker_of(write.operation.key()), Request::Write(write))
            }
            RequestBody::Batch { batch } if batch.atomic => {
                let worker =
                    batch.operations.first().map_or(0, |first| self.worker_of(first.key()));
                (worker, Request::Atomic(batch))
            }
            RequestBody::Batch { batch } => {
                let kind = self.begin_batch(open, &context, batch);
                self.open.insert(open, OpenRequest { client, request, kind });
                return;
            }
            RequestBody::List { list } => {
                let kind = self.begin_list(open, &context, &list);
                self.open.insert(open, OpenRequest { client, request, kind });
                return;
            }
        };
        self.open.insert(open, OpenRequest { client, request, kind: OpenKind::Whole });
        let waiter = Waiter { open, part: 0 };
        self.inboxes[worker].push(WorkerInput::Request(waiter, context, request_of_one));
    }

    /// Every worker executes the operations of its own shards: see the server's backend.
    fn begin_batch(&mut self, open: u64, context: &Context, batch: Batch) -> OpenKind {
        let results = vec![None; batch.operations.len()];
        let mut by_worker: BTreeMap<usize, Vec<(u16, Operation)>> = BTreeMap::new();
        for (position, operation) in (0..).zip(batch.operations) {
            let worker = self.worker_of(operation.key());
            by_worker.entry(worker).or_default().push((position, operation));
        }
        let mut parts = Vec::new();
        for (part, (worker, operations)) in by_worker.into_iter().enumerate() {
            parts.push(operations.iter().map(|(position, _)| usize::from(*position)).collect());
            let request = Request::Operations { identity: batch.identity.clone(), operations };
            let waiter = Waiter { open, part };
            self.inboxes[worker].push(WorkerInput::Request(waiter, context.clone(), request));
        }
        OpenKind::Batch { missing: parts.len(), parts, results }
    }

    /// Every worker lists its own shards: see the server's backend.
    fn begin_list(&mut self, open: u64, context: &Context, list: &List) -> OpenKind {
        for (part, (inbox, driver)) in self.inboxes.iter_mut().zip(&self.drivers).enumerate() {
            let shards = driver.look().shards_of(&list.prefix);
            let request = Request::List { list: list.clone(), shards };
            let waiter = Waiter { open, part };
            inbox.push(WorkerInput::Request(waiter, context.clone(), request));
        }
        let (limit, bytes_max) = (list.limit, list.bytes_max);
        OpenKind::List { pages: Vec::new(), missing: self.drivers.len(), limit, bytes_max }
    }

    fn worker_of(&self, key: &ringfort_types::Key) -> usize {
        let shard = shard_of_token(key.token(NamespaceId::default()), self.options.shards);
        shard.0 as usize % self.drivers.len()
    }

    /// Tells the workers that time has passed.
    pub(in crate::cluster) fn handle_tick(&mut self) {
        for inbox in &mut self.inboxes {
            if !inbox.iter().any(|input| matches!(input, WorkerInput::Driver(Input::Tick))) {
                inbox.push(WorkerInput::Driver(Input::Tick));
            }
        }
    }

    /// Takes the free space of the disk and the size of the machine, as the server's housekeeping does.
    pub(in crate::cluster) fn handle_space(&mut self, free: u64, total: u64, size: Size) {
        let holdings: Vec<_> = self.drivers.iter().map(|driver| driver.look().holdings()).collect();
        let data = holdings.iter().map(|of| of.stored).sum();
        let for_flushes = holdings.iter().map(Holdings::for_flushes).sum();
        let (segment, workers) = (self.options.log.segment_bytes, self.drivers.len() as u64);
        let space = size.limit(Space { free, total, segment, for_flushes, workers });
        let memory = size.memory(data, workers).map_or_else(MemoryShare::default, Memory::share);
        for driver in &mut self.drivers {
            driver.worker().set_memory(memory);
            driver.worker().set_room(NodeRoom::of(&space, memory.memory));
        }
        let growth = space.growth_max();
        for inbox in &mut self.inboxes {
            inbox.push(WorkerInput::GrowthLimit(growth));
        }
        let is_short = !self.log_has_space || growth == 0;
        let growth = if is_short { 0 } else { growth * workers };
        let target = log_target(self.options.log.log_bytes_target, data, growth, segment);
        self.log_inbox.push(LogInput::Target { bytes: target, is_low: is_short });
    }

    /// Requests flushes of stores, as the log does when it is long.
    pub(in crate::cluster) fn want_flush(&mut self, groups: &[GroupId]) {
        for inbox in &mut self.inboxes {
            inbox.push(WorkerInput::Driver(Input::CompactionNeeded(groups.into())));
        }
    }

    /// Requests the hand-over of all leaderships of this node.
    pub(in crate::cluster) fn want_hand_over(&mut self) {
        for inbox in &mut self.inboxes {
            inbox.push(WorkerInput::HandOver);
        }
    }

    /// Takes a command from an operator or a joining node.
    pub(in crate::cluster) fn handle_command(
        &mut self,
        number: u64,
        command: CommandRequest,
        deadline: Monotonic,
    ) {
        self.inboxes[0].push(WorkerInput::Command(number, command, deadline));
    }

    /// Takes the completion of a disk operation.
    pub(in crate::cluster) fn handle_disk(
        &mut self,
        completion: DiskCompletion,
    ) -> Result<(), Stopped> {
        let Some((owner, id)) = self.owners.remove(&completion.id) else {
            return Err(Stopped(format!("operation {:?} was never requested", completion.id)));
        };
        let completion = DiskCompletion { id, ..completion };
        match owner {
            Owner::Log => self.log_inbox.push(LogInput::Disk(completion)),
            Owner::Driver(worker, owner) => {
                let input = Input::Disk(owner, completion);
                self.inboxes[worker].push(WorkerInput::Driver(input));
            }
        }
        Ok(())
    }

    /// When the log's timer is due, unless it has just fired.
    pub(in crate::cluster) fn log_timer(&self) -> Option<Monotonic> {
        let rung = self.log_inbox.iter().any(|input| matches!(input, LogInput::Timer));
        if rung { None } else { self.log.poll_timer() }
    }

    /// The log's timer fires.
    pub(in crate::cluster) fn handle_log_timer(&mut self) {
        self.log_inbox.push(LogInput::Timer);
    }
}
