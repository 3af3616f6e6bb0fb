//! Frames from other nodes, which carry Raft messages, heartbeats, announcements, requests and answers; and changes of the connections to
//! other nodes.

use ringfort_log::Headroom;
use ringfort_proto::peer::{self, Channel, Frame};
use ringfort_raft::{Body, Message, ReportedLoss};
use ringfort_types::{GroupId, Monotonic, NodeNumber, ReplicaId};

use super::term_checks;
use crate::outbox::UnsentReason;
use crate::worker::Worker;

impl Worker {
    /// Handles a frame for this worker's groups. The host has verified which node sent it.
    pub fn handle_frame(&mut self, now: Monotonic, from: NodeNumber, frame: Frame) {
        self.leaders.zones.handle_frame(now, from, &self.replicas);
        for consensus in frame.consensus {
            self.handle_consensus(now, from, consensus);
        }
        if let Some(heartbeat) = &frame.heartbeat {
            self.handle_coalesced_heartbeat(now, from, heartbeat);
        }
        for ack in &frame.heartbeat_acks {
            self.handle_coalesced_ack(now, from, ack);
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
            self.handle_led(now, from, led);
        }
        for removed in &frame.removed_replicas {
            self.stores().handle_removed(from, removed);
        }
        if let Some(space) = &frame.disk_space {
            self.stats.frames_malformed += u64::from(!self.disk.handle_announced(now, from, space));
        }
        for eviction in &frame.evictions {
            self.handle_eviction(from, eviction);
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
            return self.handle_clock_message(now, from, &consensus);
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
        // What is left of the log is kept for the records that compact it, which would have to wait behind these entries. The leader sends
        // the entries again later. The catalog's entries are exempt: they are small, and may be what frees space.
        let is_full = self.disk.headroom() == Headroom::Exhausted && group != GroupId::CATALOG;
        if is_full && has_payload(&message)
            || !self.gate(self.now, group).fit_into_memory(&mut message)
        {
            return;
        }
        if self.would_pad_full_log(group, &message) || self.would_lose(group, &message) {
            return;
        }
        if let Body::AppendAck { index } = message.body {
            self.outbox.handle_ack(group, message.from, index);
        }
        // A group that is closed or not here does not answer.
        self.replicas.notify(group, |replica| replica.handle_message(now, message));
    }

    /// Whether a message brings data that this node must not acknowledge, because its files are gone.
    fn would_lose(&self, group: GroupId, message: &Message) -> bool {
        let lost = &self.disk.lost_files;
        let takes = |configuration| lost.takes_entries(message.from.node(), configuration);
        lost.is_own()
            && (matches!(message.body, Body::Snapshot { .. })
                || has_payload(message) && !self.view().configuration(group).is_some_and(takes))
    }

    /// Whether a message asks for empty entries while the log of one of the shard's nodes is full. A full log accepts empty entries, so
    /// they would take what is left of it. The follower asks again after each heartbeat.
    fn would_pad_full_log(&self, group: GroupId, message: &Message) -> bool {
        let Body::AppendReject { previous, lost: ReportedLoss::Entries, .. } = message.body else {
            return false;
        };
        let Ok(open) = self.replicas.get(group) else { return false };
        let members = open.replica.configuration().members();
        let is_full = self.disk.is_exhausted()
            || members.iter().any(|member| self.disk.rooms.has_full_log(member.node()));
        is_full && group != GroupId::CATALOG && previous > open.replica.status().raft.last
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
        self.leaders.zones.calm_since.remove(&node);
        self.term_checks.handle_disconnected(node);
        for group in self.replicas.groups().to_vec() {
            let Ok(open) = self.replicas.get_mut(group) else { continue };
            let members = open.replica.configuration().members();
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
}

/// Whether an append carries more than the empty entry with which a leader's term begins. That one is always accepted: without it, a shard
/// on full disks could not even be read.
fn has_payload(message: &Message) -> bool {
    let Body::Append { entries, .. } = &message.body else { return false };
    entries.iter().any(|entry| !entry.payload.is_empty())
}
