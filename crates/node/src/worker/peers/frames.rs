//! Frames from other nodes, which carry Raft messages, heartbeats, announcements, requests and answers; changes of the connections to
//! other nodes; and the steps that concern them when this node is slow or stops.

use ringfort_cluster::SlowNodes;
use ringfort_proto::peer::{self, Channel, Frame};
use ringfort_raft::{Body, Message};
use ringfort_types::{GroupId, Monotonic, NodeNumber, ReplicaId};

use super::term_checks;
use crate::outbox::UnsentReason;
use crate::worker::Worker;
use crate::worker::leadership::transfers::{Transfers, transfers};

impl Worker {
    /// Handles a frame for this worker's groups. The host has verified which node sent it.
    pub fn handle_frame(&mut self, now: Monotonic, from: NodeNumber, frame: Frame) {
        self.zones.handle_frame(now, from, &self.replicas);
        for consensus in frame.consensus {
            self.handle_consensus(now, from, consensus);
        }
        if let Some(heartbeat) = &frame.heartbeat {
            self.coalescing().handle_coalesced_heartbeat(now, from, heartbeat);
        }
        for ack in &frame.heartbeat_acks {
            self.coalescing().handle_coalesced_ack(now, from, ack);
        }
        if !frame.term_checks.is_empty() {
            term_checks::answer(from, frame.term_checks, &self.replicas, &mut self.outbox);
        }
        if !frame.term_answers.is_empty() {
            self.now = self.now.max(now);
            let answers = &frame.term_answers;
            for ticket in self.term_checks.handle_answers(now, from, answers, &mut self.replicas) {
                self.finish_read(now, ticket);
            }
        }
        for led in &frame.led_groups {
            let is_own = self.leaders.handle_led(now, from, led, &self.config, &mut self.forwarder);
            self.stats.frames_foreign += u64::from(!is_own);
        }
        for removed in &frame.removed_replicas {
            self.stores().handle_removed(from, removed);
        }
        if let Some(space) = &frame.disk_space {
            self.stats.frames_malformed += u64::from(!self.disk.handle_announced(now, from, space));
        }
        for eviction in &frame.evictions {
            self.stats.frames_malformed +=
                u64::from(!self.replicas.handle_eviction(from, eviction));
        }
        if !frame.usage_report.is_empty() {
            match prost::Message::decode(frame.usage_report) {
                Ok(report) => self.quotas.handle_report(now, &report),
                Err(_) => self.stats.frames_malformed += 1,
            }
        }
        for request in frame.requests {
            self.handle_request(now, from, request);
        }
        for answer in frame.responses {
            self.handle_answer(now, from, answer);
        }
    }

    /// Counts parts of a frame that the member could not decode.
    pub fn note_malformed(&mut self, parts: u64) {
        self.stats.frames_malformed += parts;
    }

    fn handle_consensus(&mut self, now: Monotonic, from: NodeNumber, consensus: peer::Consensus) {
        if matches!(consensus.body, Some(peer::consensus::Body::ShardClock(_))) {
            return self.shard_clocks().handle_clock_message(now, from, &consensus);
        }
        let message: Result<(GroupId, Message), _> = consensus.try_into();
        let Ok((group, mut message)) = message else {
            self.stats.frames_malformed += 1;
            return;
        };
        if message.from.node() != from {
            self.stats.frames_foreign += 1;
            return;
        }
        if !self.gate(self.now, group).takes(&mut message) {
            return;
        }
        if let Body::AppendAck { index } = message.body {
            self.outbox.handle_ack(group, message.from, index);
        }
        // A group that is closed or not here does not answer.
        self.replicas.notify(group, |replica| replica.handle_message(now, message));
    }

    /// Takes back a frame that no connection accepted: the node has received nothing of it.
    pub fn handle_unsent(
        &mut self,
        now: Monotonic,
        to: NodeNumber,
        channel: Channel,
        frame: Frame,
        why: UnsentReason,
    ) {
        if (channel, why) == (Channel::Snapshots, UnsentReason::Full) {
            return self.outbox.put_back(to, frame);
        }
        for request in frame.requests {
            self.forwarder.handle_unsent(now, request.id, why);
        }
        self.forwarder.due = true;
        // The last frames of a dead leader can arrive after its connection broke. The answers to those frames show the failure again.
        let is_disconnected = (channel, why) == (Channel::Consensus, UnsentReason::Unreachable);
        if is_disconnected && !frame.heartbeat_acks.is_empty() {
            self.handle_consensus_down(now, to);
        }
        for consensus in frame.consensus {
            let (group, member) = (GroupId(consensus.group), ReplicaId(consensus.to));
            match is_disconnected {
                true => self.replicas.notify(group, |it| it.handle_disconnected(now, member)),
                false => self.replicas.notify(group, |it| it.handle_unreachable(member)),
            }
        }
        // Answers are kept and sent again, because the waiting node does not learn that one was lost: its own connection may be fine. For a
        // node that is gone they are dropped.
        if why == UnsentReason::Full || !self.disk.peers.is_silent(to) {
            self.outbox.keep(to, frame.responses);
        }
    }

    /// Handles a new connection to a node.
    pub fn handle_node_up(&mut self, node: NodeNumber) {
        self.quotas.handle_node_up();
        self.forwarder.handle_node_up(node);
        self.forwarder.due = true;
    }

    /// Handles the loss of a connection for requests or answers: what was sent to the node may be lost.
    pub fn handle_node_down(&mut self, now: Monotonic, node: NodeNumber) {
        self.forwarder.handle_node_down(now, node);
        self.forwarder.due = true;
    }

    /// Handles a failure to connect to a node: no request for it has left this node.
    pub fn handle_node_unreached(&mut self, now: Monotonic, node: NodeNumber) {
        self.forwarder.handle_node_unreached(now, node);
        self.forwarder.due = true;
    }

    /// Handles the loss of the connection for consensus to a node.
    pub fn handle_consensus_down(&mut self, now: Monotonic, node: NodeNumber) {
        self.zones.calm_since.remove(&node);
        self.term_checks.handle_disconnected(node);
        for group in self.replicas.groups().to_vec() {
            let Ok(open) = self.replicas.get_mut(group) else { continue };
            let members = open.replica.raft().configuration().members();
            for member in members.into_iter().filter(|member| member.node() == node) {
                self.replicas.notify(group, |it| it.handle_disconnected(now, member));
            }
        }
    }

    /// Handles the loss of the connection for snapshots and large appends to a node.
    pub fn handle_bulk_down(&mut self, node: NodeNumber) {
        for (group, replica) in self.outbox.handle_bulk_down(node) {
            self.replicas.notify(group, |it| it.handle_unreachable(replica));
        }
    }

    /// Sets how many bytes wait on the connection for consensus to a node. Appends take the connection for snapshots while that is busy.
    pub fn handle_backlog(&mut self, node: NodeNumber, bytes: usize) {
        self.outbox.set_backlog(node, bytes);
    }

    /// The next frame to send. Frames for one node and channel have to be sent in order; each may be lost.
    pub fn poll_frame(&mut self) -> Option<(NodeNumber, Channel, Frame)> {
        let frame = self.outbox.poll();
        if frame.is_none() {
            for (group, replica) in self.outbox.take_given_up() {
                self.stats.appends_given_up += 1;
                self.replicas.notify(group, |it| it.handle_unreachable(replica));
            }
        }
        frame
    }

    /// Sets which nodes are slow.
    pub fn handle_slow_nodes(&mut self, nodes: SlowNodes) {
        self.leaders.slow_nodes = nodes;
    }

    /// Announces that this node is about to stop. Other nodes then transfer no leadership to it while it answers the requests in flight.
    pub fn handle_stop(&mut self, now: Monotonic) {
        self.disk.handle_stop();
        self.disk.announce(now, &self.config, self.placement.nodes(), &mut self.outbox);
    }

    /// Transfers every group that this node leads to a voter on a reachable node: to the one with most of the log, and among equals to a
    /// node that received few. A slow or full node is the last choice among those that have all that is committed, and of the others one in
    /// the best zone for leaders is the first. The host calls this in each turn until nothing is left, because a transfer may fail and this
    /// node may win a group meanwhile.
    ///
    /// Returns how many groups this node still leads that another node could lead.
    pub fn hand_over(&mut self, now: Monotonic, reachable: impl Fn(NodeNumber) -> bool) -> usize {
        transfers!(self).hand_over(now, reachable)
    }
}
