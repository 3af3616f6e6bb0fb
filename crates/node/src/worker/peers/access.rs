//! What the coordinator needs of a worker to work with other nodes: their leaderships, and the frames to them.

use ringfort_cluster::Distances;
use ringfort_proto::{ProducerId, StreamMessage};
use ringfort_request::Credit;
use ringfort_types::{NodeNumber, ShardId};

use super::forwarding::Forwarding;
use crate::forward::Forwarder;
use crate::outbox::Outbox;

/// A worker's knowledge of other nodes, and its way to them.
pub(crate) struct PeerAccess<'a> {
    pub(in crate::worker) forwarder: &'a mut Forwarder<Option<Forwarding>>,
    pub(in crate::worker) outbox: &'a mut Outbox,
}

impl PeerAccess<'_> {
    /// Divides shards of the worker by their leaders. `None`: no leader is known and reachable.
    pub(crate) fn leaders(&self, shards: &[ShardId]) -> Vec<(Option<NodeNumber>, Vec<ShardId>)> {
        self.forwarder.divide(shards)
    }

    /// Sets how far the nodes of other zones are.
    pub(crate) fn set_distances(&mut self, distances: Distances) {
        self.forwarder.distances = distances;
    }

    /// Adds a message to the turn's frame for a node.
    pub(crate) fn send(&mut self, to: NodeNumber, id: ProducerId, message: StreamMessage) {
        let bytes = match &message {
            StreamMessage::Item { page, .. } => Credit::cost(page),
            _ => 0,
        };
        self.outbox.stream(to, usize::try_from(bytes).unwrap_or(usize::MAX), (id, message).into());
    }
}
