//! Collects the messages of a turn for other nodes: one frame for each node and channel, whatever the number of groups.

use std::collections::{BTreeMap, VecDeque};

use ringfort_proto::peer::{self, Channel, Frame};
use ringfort_raft::{Body, Message};
use ringfort_types::{GroupId, Index, NodeNumber, ReplicaId};

use crate::bulk::Bulk;
use crate::limits::WorkerLimits;
use crate::resend::ResendQueue;

/// Approximate bytes of a message or request besides its payloads.
const ITEM_BYTES: usize = 64;

/// Why no connection accepted a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnsentReason {
    /// The node is reachable, but accepts frames more slowly than they are sent.
    Full,
    /// The node cannot be reached, or no node would accept such a frame.
    Unreachable,
}

/// Frames that are being filled, frames that are full, and what no connection accepted.
#[derive(Debug)]
pub(crate) struct Outbox {
    limits: WorkerLimits,
    /// Limit of answer bytes that wait for one node.
    answer_bytes_max: usize,
    /// Number of frames that were full before the end of a turn.
    pub(crate) split: u64,
    /// Number of appends that took the connection for snapshots.
    pub(crate) apart: u64,
    full: VecDeque<(NodeNumber, Channel, Frame)>,
    open: BTreeMap<(NodeNumber, Channel), Open>,
    unsent_answers: ResendQueue,
    bulk: Bulk,
    /// Bytes that wait on the connections for consensus, for nodes where any do.
    backlogs: BTreeMap<NodeNumber, usize>,
    given_up: Vec<(GroupId, ReplicaId)>,
}

/// A frame that is being filled.
#[derive(Debug, Default)]
struct Open {
    bytes: usize,
    frame: Frame,
    /// Bytes of the turn's answers, including those in frames that are full.
    answer_bytes: usize,
}

impl Outbox {
    pub(crate) fn new(limits: WorkerLimits, answer_bytes_max: usize) -> Self {
        Self {
            limits,
            answer_bytes_max,
            split: 0,
            apart: 0,
            full: VecDeque::new(),
            open: BTreeMap::new(),
            unsent_answers: ResendQueue::default(),
            bulk: Bulk::default(),
            backlogs: BTreeMap::new(),
            given_up: Vec::new(),
        }
    }

    /// Sets how many bytes wait on the connection for consensus to a node.
    pub(crate) fn set_backlog(&mut self, node: NodeNumber, bytes: usize) {
        if bytes == 0 {
            self.backlogs.remove(&node);
        } else {
            self.backlogs.insert(node, bytes);
        }
    }

    /// Adds a message of a group.
    pub(crate) fn message(&mut self, group: GroupId, message: Message) {
        let (to, bytes) = (message.to.node(), payload_bytes(&message.body));
        let channel = match message.body {
            Body::Snapshot { .. } => Channel::Snapshots,
            Body::Append { .. } => {
                let is_large = bytes > 0 && self.waiting(to) + bytes > self.limits.along_bytes_max;
                let is_bulk = self.bulk.takes(group, &message, is_large);
                self.apart += u64::from(is_bulk);
                if is_bulk { Channel::Snapshots } else { Channel::Consensus }
            }
            _ => Channel::Consensus,
        };
        self.put(to, channel, bytes, |frame| frame.consensus.push((group, message).into()));
    }

    /// Bytes that wait before a new message on the connection for consensus to a node.
    fn waiting(&self, to: NodeNumber) -> usize {
        let open = self.open.get(&(to, Channel::Consensus)).map_or(0, |open| open.bytes);
        open + self.backlogs.get(&to).copied().unwrap_or(0)
    }

    /// Handles a replica's acknowledgement of its log up to an index.
    pub(crate) fn handle_ack(&mut self, group: GroupId, from: ReplicaId, index: Index) {
        self.bulk.handle_ack(group, from, index);
    }

    /// Takes back a frame of snapshots and large appends, because its connection is full.
    pub(crate) fn put_back(&mut self, to: NodeNumber, frame: Frame) {
        self.bulk.put_back(to, frame);
    }

    /// Handles the loss of the connection for snapshots and large appends to a node. Returns the replicas that may lack something.
    pub(crate) fn handle_bulk_down(&mut self, node: NodeNumber) -> Vec<(GroupId, ReplicaId)> {
        self.bulk.handle_down(node)
    }

    /// Adds a request with this many bytes of keys and values.
    pub(crate) fn request(&mut self, to: NodeNumber, bytes: usize, request: peer::Request) {
        self.put(to, Channel::Requests, bytes, |frame| frame.requests.push(request));
    }

    /// Adds an answer with this many bytes of keys and values.
    pub(crate) fn answer(&mut self, to: NodeNumber, bytes: usize, answer: peer::Response) {
        let open = self.put(to, Channel::Requests, bytes, |frame| frame.responses.push(answer));
        open.answer_bytes += bytes;
    }

    /// Adds a message of a stream with this many bytes of keys and values. The stream's credit bounds them.
    pub(crate) fn stream(&mut self, to: NodeNumber, bytes: usize, message: peer::StreamMessage) {
        self.put(to, Channel::Requests, bytes, |frame| frame.streams.push(message));
    }

    /// Whether an answer with this many bytes fits into the limit of its node. A single answer always does. Only reads are refused by this
    /// limit: the result of an executed write has to be sent.
    pub(crate) fn fits(&self, to: NodeNumber, bytes: usize) -> bool {
        let open = self.open.get(&(to, Channel::Requests)).map_or(0, |open| open.answer_bytes);
        let waiting = open + self.unsent_answers.bytes(to);
        bytes == 0 || waiting == 0 || waiting + bytes <= self.answer_bytes_max
    }

    /// Takes back answers that no connection accepted.
    pub(crate) fn keep(&mut self, to: NodeNumber, answers: Vec<peer::Response>) {
        // Reads are refused from half of this limit on.
        if !answers.is_empty() {
            self.unsent_answers.keep(to, answers, 2 * self.answer_bytes_max);
        }
    }

    /// Makes what was taken back ready to be sent again.
    pub(crate) fn retry(&mut self) {
        self.unsent_answers.retry();
        self.bulk.retry();
    }

    /// The open frame of a node and channel, for parts that it carries at most once.
    pub(crate) fn frame(&mut self, to: NodeNumber, channel: Channel) -> &mut Frame {
        &mut self.open.entry((to, channel)).or_default().frame
    }

    fn put(
        &mut self,
        to: NodeNumber,
        channel: Channel,
        bytes: usize,
        push: impl FnOnce(&mut Frame),
    ) -> &mut Open {
        let open = self.open.entry((to, channel)).or_default();
        let bytes = bytes + ITEM_BYTES;
        if open.bytes > 0 && open.bytes + bytes > self.limits.frame_bytes_target {
            self.split += 1;
            open.bytes = 0;
            self.full.push_back((to, channel, std::mem::take(&mut open.frame)));
        }
        open.bytes += bytes;
        push(&mut open.frame);
        open
    }

    /// The next frame to send. Frames of one node and channel come in order, except for answers that are sent again.
    pub(crate) fn poll(&mut self) -> Option<(NodeNumber, Channel, Frame)> {
        if let Some((to, frame)) = self.unsent_answers.poll() {
            return Some((to, Channel::Requests, frame));
        }
        while let Some((to, channel, frame)) = self.next_filled() {
            if channel != Channel::Snapshots {
                return Some((to, channel, frame));
            }
            // After the frames that wait already.
            self.given_up.extend(self.bulk.push(to, frame, self.limits.bulk_bytes_max));
        }
        let (to, frame) = self.bulk.poll()?;
        Some((to, Channel::Snapshots, frame))
    }

    fn next_filled(&mut self) -> Option<(NodeNumber, Channel, Frame)> {
        self.full.pop_front().or_else(|| {
            let ((to, channel), Open { frame, .. }) = self.open.pop_first()?;
            Some((to, channel, frame))
        })
    }

    /// Replicas whose messages were dropped because too many bytes wait for their node.
    pub(crate) fn take_given_up(&mut self) -> Vec<(GroupId, ReplicaId)> {
        std::mem::take(&mut self.given_up)
    }
}

fn payload_bytes(body: &Body) -> usize {
    match body {
        Body::Append { entries, .. } => {
            entries.iter().map(|entry| entry.payload.len() + ITEM_BYTES).sum()
        }
        Body::Snapshot { data, .. } => data.len(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ringfort_raft::Position;
    use ringfort_types::{Entry, Index, ReplicaId, Term};

    use super::*;

    fn append(to: u16, bytes: usize) -> Message {
        let payload = Bytes::from(vec![1; bytes]);
        let entry = Entry { term: Term(1), index: Index(1), payload };
        let previous = Position::default();
        Message {
            from: ReplicaId::new(1, NodeNumber(0)),
            to: ReplicaId::new(1, NodeNumber(to)),
            term: Term(1),
            body: Body::Append { previous, entries: vec![entry], commit: Index(0) },
        }
    }

    #[test]
    fn a_turn_sends_one_frame_to_each_node_and_splits_large_ones_in_order() {
        let limits = WorkerLimits { along_bytes_max: 8 << 20, ..WorkerLimits::default() };
        let mut outbox = Outbox::new(limits, 1 << 20);
        for group in 0..10 {
            for to in [1, 2] {
                outbox.message(GroupId(group), append(to, 100));
            }
        }
        for group in 10..13 {
            outbox.message(GroupId(group), append(1, 1 << 20));
        }
        let mut groups: BTreeMap<u16, Vec<Vec<u32>>> = BTreeMap::new();
        assert_eq!(outbox.split, 2);
        while let Some((to, channel, frame)) = outbox.poll() {
            assert_eq!(channel, Channel::Consensus);
            let frame = frame.consensus.iter().map(|message| message.group).collect();
            groups.entry(to.0).or_default().push(frame);
        }
        let small: Vec<u32> = (0..10).collect();
        assert_eq!(groups[&2], std::slice::from_ref(&small));
        assert_eq!(groups[&1], [[&small[..], &[10]].concat(), vec![11], vec![12]]);
    }
}
