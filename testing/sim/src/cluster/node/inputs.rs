//! The inputs of a process: frames, requests, disk completions, time. They wait in the inboxes of its threads.

use ringfort_cluster::control::{CommandRequest, MembershipChange};
use ringfort_disk::DiskCompletion;
use ringfort_engine::JobDone;
use ringfort_node::{
    Connection, Holdings, Input, KeyRequest, Measurement, MemberInput, Memory, MemoryShare, Space,
    UnsentReason, WorkerMessage, log_target,
};
use ringfort_proto::peer::{Channel, Frame};
use ringfort_request::{Context, Principal, Trace};
use ringfort_sim_node::Stopped;
use ringfort_types::{GroupId, Monotonic, NodeNumber};

use super::streams::NextItem;
use super::{ClientRequest, ClusterNode, FRAMES_MAX, LogInput, Owner, Waiter, WorkerInput};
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
        why: UnsentReason,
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
                let input = Input::Connection(node, Connection::RequestsUnreached);
                driver.handle(now, input).expect("only a disk can fail");
            }
        }
    }

    /// Passes an input to the member at once, as the server does.
    pub(in crate::cluster) fn handle_member(&mut self, now: Monotonic, input: MemberInput) {
        self.drivers[0].handle(now, Input::Member(input)).expect("only a disk can fail");
    }

    /// Takes a client's request. Each client's connection belongs to one worker.
    pub(in crate::cluster) fn handle_request(&mut self, now: Monotonic, inbound: ClientRequest) {
        let ClientRequest { client, request, timeout, body, stream } = inbound;
        let context = Context {
            arrived: now,
            deadline: now + timeout,
            principal: Principal::default(),
            trace: Trace::default(),
        };
        let worker = self.layout().worker_for(&body).unwrap_or(client % self.drivers.len());
        self.inboxes[worker].push(match (body, stream) {
            (KeyRequest::List(list), Some(call)) => {
                WorkerInput::NextItem(NextItem { client, request, call, context, list })
            }
            (body, _) => WorkerInput::Request(Waiter::Client(client, request), context, body),
        });
    }

    /// Tells the workers that time has passed.
    pub(in crate::cluster) fn handle_tick(&mut self, work: ringfort_cluster::DiskWork) {
        for inbox in &mut self.inboxes {
            if !inbox.iter().any(|input| matches!(input, WorkerInput::Driver(Input::Tick))) {
                inbox.push(WorkerInput::Driver(Input::Member(MemberInput::DiskWork(work))));
                inbox.push(WorkerInput::Driver(Input::Tick));
            }
        }
    }

    /// Takes the free space of the disk and the size of the machine, as the server's housekeeping does.
    pub(in crate::cluster) fn handle_space(&mut self, free: u64, total: u64, size: Size) {
        let (measurement @ Measurement { space, .. }, data) = self.measurement(free, total, size);
        let Space { segment, workers, .. } = space;
        for inbox in &mut self.inboxes {
            inbox.push(WorkerInput::Driver(Input::Measured(measurement)));
        }
        let growth = space.growth_max();
        let is_short = !self.log_has_space || growth == 0;
        let growth = if is_short { 0 } else { growth * workers };
        let target = log_target(self.options.log.log_bytes_target, data, growth, segment);
        self.log_inbox.push(LogInput::Target { bytes: target, is_low: is_short });
    }

    /// The same for a pass of eviction. As in the server, it comes before the worker's next turn.
    pub(in crate::cluster) fn handle_space_for_eviction(
        &mut self,
        now: Monotonic,
        free: u64,
        total: u64,
        size: Size,
    ) {
        let free = if self.log_has_space { free } else { 0 };
        let input = Input::MeasuredForEviction(Some(self.measurement(free, total, size).0));
        self.drivers[0].handle(now, input).expect("only a disk can fail");
    }

    /// The disk and the memory as the node measures them, and the bytes in its stores.
    fn measurement(&self, free: u64, total: u64, size: Size) -> (Measurement, u64) {
        let holdings: Vec<_> = self.workers().map(|worker| worker.holdings()).collect();
        let data = holdings.iter().map(|of| of.stored).sum();
        let for_flushes = holdings.iter().map(Holdings::for_flushes).sum();
        let (segment, workers) = (self.options.log.segment_bytes, self.drivers.len() as u64);
        let space = size.limit(Space { free, total, segment, for_flushes, workers });
        let memory = size.memory(data, workers).map_or_else(MemoryShare::default, Memory::share);
        (Measurement { space, memory, stored: data }, data)
    }

    /// Lets the node evict keys from now on.
    pub(in crate::cluster) fn start_eviction(&mut self) {
        self.inboxes[0].push(WorkerInput::Driver(Input::StartEviction));
    }

    /// Begins a wait. Its result is put into `waited`.
    #[cfg(test)]
    pub(in crate::cluster) fn wait(
        &mut self,
        now: Monotonic,
        wait: ringfort_node::Wait,
        deadline: Monotonic,
    ) {
        self.drivers[0].wait(now, wait, deadline).expect("the first driver has the member");
    }

    /// Requests flushes of stores, as the log does when it is long.
    pub(in crate::cluster) fn want_flush(&mut self, groups: &[GroupId]) {
        for inbox in &mut self.inboxes {
            inbox.push(WorkerInput::Driver(Input::CompactionNeeded(groups.into())));
        }
    }

    /// Requests the hand-over of all leaderships of this node.
    pub(in crate::cluster) fn want_hand_over(&mut self) {
        let nodes: Vec<_> = self.map().members().map(|member| member.number).collect();
        for inbox in &mut self.inboxes {
            inbox.push(WorkerInput::Driver(Input::HandOver(nodes.clone())));
        }
    }

    /// Takes a membership change. Workers without the group ignore the change.
    pub(in crate::cluster) fn handle_change(&mut self, change: &MembershipChange) {
        for inbox in &mut self.inboxes {
            let message = WorkerMessage::ChangeMembers(change.clone());
            inbox.push(WorkerInput::Driver(Input::FromWorker(message)));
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

    /// The log's timer fires.
    pub(in crate::cluster) fn handle_log_timer(&mut self) {
        self.log_inbox.push(LogInput::Timer);
    }

    /// Every worker reads the wall clock.
    pub(in crate::cluster) fn handle_wall_clock(&mut self, now: Monotonic, unix_ms: u64) {
        for driver in &mut self.drivers {
            driver.handle(now, Input::WallClock(unix_ms)).expect("only a disk can fail");
        }
    }
}
