//! A worker's connections to the other nodes: where frames go out, and which nodes are reachable.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use ringfort_cluster::control::{ClusterMap, MapMember, RecoveryId};
use ringfort_cluster::{DialOutcome, Obstacle};
use ringfort_node::UnsentReason;
use ringfort_proto::peer::{Channel as WireChannel, Frame};
use ringfort_types::NodeNumber;

use crate::shell::peers::{
    Channel, Directory, Loss, Own, Peer, PeerLinks, PeerStats, Unsent, WhyUnsent,
};

/// A worker's connections to the other nodes.
pub(crate) struct PeerConnections {
    /// `None` until the groups begin to elect their leaders.
    links: RefCell<Option<Rc<PeerLinks>>>,
    directory: RefCell<Arc<Directory>>,
    /// Whether the link for consensus to a node is up.
    up: RefCell<BTreeMap<NodeNumber, bool>>,
    /// How the latest direct dial of each node has ended.
    dials: RefCell<BTreeMap<NodeNumber, DialOutcome>>,
}

impl PeerConnections {
    pub(crate) fn new(own: Own, map: &ClusterMap) -> Self {
        Self::of(directory(own, map))
    }

    fn of(directory: Directory) -> Self {
        let directory = RefCell::new(Arc::new(directory));
        Self {
            links: RefCell::default(),
            directory,
            up: RefCell::default(),
            dials: RefCell::default(),
        }
    }

    pub(crate) fn set_links(&self, links: &Rc<PeerLinks>) {
        *self.links.borrow_mut() = Some(Rc::clone(links));
    }

    pub(crate) fn links(&self) -> Option<Rc<PeerLinks>> {
        self.links.borrow().clone()
    }

    pub(crate) fn directory(&self) -> Arc<Directory> {
        Arc::clone(&self.directory.borrow())
    }

    /// The latest recovery that this node has taken part in.
    pub(crate) fn recovery(&self) -> RecoveryId {
        self.directory.borrow().own.recovery
    }

    /// Takes a newer map: addresses of other nodes may have changed.
    pub(crate) fn handle_map(&self, map: &ClusterMap) {
        let own = self.directory.borrow().own.clone();
        let directory = Arc::new(directory(own, map));
        *self.directory.borrow_mut() = Arc::clone(&directory);
        if let Some(links) = &*self.links.borrow() {
            links.set_directory(&directory);
        }
    }

    /// Whether the link for consensus to a node is up; `None` if it was never connected.
    pub(crate) fn is_up(&self, node: NodeNumber) -> Option<bool> {
        self.up.borrow().get(&node).copied()
    }

    /// Notes that the link for consensus is up or down. Returns whether it was up before.
    pub(crate) fn set_up(&self, node: NodeNumber, is_up: bool) -> bool {
        self.up.borrow_mut().insert(node, is_up) == Some(true)
    }

    pub(crate) fn handle_dialled(&self, node: NodeNumber, outcome: DialOutcome) {
        self.dials.borrow_mut().insert(node, outcome);
    }

    /// What has stopped the latest direct dial of a node whose process answers.
    pub(crate) fn obstacle(&self, node: NodeNumber) -> Option<Obstacle> {
        match self.dials.borrow().get(&node)? {
            DialOutcome::Blocked(obstacle) => Some(*obstacle),
            _ => None,
        }
    }

    /// Sends a frame. Returns it with the reason if no connection took it.
    pub(crate) fn send(
        &self,
        node: NodeNumber,
        channel: WireChannel,
        frame: Frame,
    ) -> Result<(), (Box<Frame>, UnsentReason)> {
        let channel = match channel {
            WireChannel::Requests => Channel::Requests,
            WireChannel::Snapshots => Channel::Snapshots,
            _ => Channel::Consensus,
        };
        match &*self.links.borrow() {
            Some(links) => links.send(node, channel, frame).map_err(|Unsent { frame, why }| {
                tracing::trace!(%node, channel = channel.as_str(), ?why, "a frame was not taken");
                let is_full = why == WhyUnsent::Full;
                (frame, if is_full { UnsentReason::Full } else { UnsentReason::Unreachable })
            }),
            None => Err((Box::new(frame), UnsentReason::Unreachable)),
        }
    }

    /// Calls a function with the number of bytes that wait on each link for consensus.
    pub(crate) fn each_backlog(&self, call: impl FnMut(NodeNumber, usize)) {
        if let Some(links) = &*self.links.borrow() {
            links.each_backlog(Channel::Consensus, call);
        }
    }

    pub(crate) fn stats(&self) -> PeerStats {
        self.links.borrow().as_ref().map_or_default(|links| links.stats())
    }

    /// What the worker has to know about its requests when a link goes down that was up before, or was not.
    pub(crate) fn fate_of_requests(
        &self,
        node: NodeNumber,
        channel: Channel,
        loss: Loss,
        was_up: bool,
    ) -> Option<Loss> {
        match channel {
            // It takes none before it is up.
            Channel::Consensus => was_up.then_some(Loss::InDoubt),
            // Some may be under way on the link for consensus.
            Channel::Requests if self.is_up(node) == Some(true) => Some(Loss::InDoubt),
            Channel::Requests => Some(loss),
            Channel::Snapshots | Channel::Formation | Channel::Relay(_) | Channel::Tunnel => None,
        }
    }
}

/// The transport's directory of a cluster.
fn directory(own: Own, map: &ClusterMap) -> Directory {
    let others = map.members().filter(|member| member.number != own.number);
    let peer = |member: &MapMember| {
        let info = &member.info;
        let peer = Peer {
            address: info.peer.clone(),
            recorded: member.recorded.clone(),
            node_id: info.name.id.clone(),
            incarnation: info.name.incarnation,
        };
        (member.number, peer)
    };
    Directory { peers: others.map(peer).collect(), own }
}

#[cfg(test)]
mod tests {
    use ringfort_types::{BootId, ClusterId, Incarnation, NodeId};

    use super::*;

    #[test]
    fn requests_were_not_sent_if_neither_link_can_have_sent_them() {
        const TWO: NodeNumber = NodeNumber(2);
        let own = Own {
            cluster: Some(ClusterId(1)),
            node_id: NodeId::parse("one").unwrap(),
            incarnation: Incarnation(2),
            boot_id: BootId(3),
            number: NodeNumber(1),
            version: String::new(),
            recovery: Default::default(),
        };
        let peers = PeerConnections::of(Directory { peers: BTreeMap::new(), own });
        let (raft, requests) = (Channel::Consensus, Channel::Requests);
        let fate = |channel, loss, was_up| peers.fate_of_requests(TWO, channel, loss, was_up);
        // The link for consensus is being dialled: it has taken none, and those that wait for the other link may still go.
        assert_eq!(fate(raft, Loss::NotSent, false), None);
        assert_eq!(fate(requests, Loss::NotSent, false), Some(Loss::NotSent));
        assert_eq!(fate(requests, Loss::InDoubt, false), Some(Loss::InDoubt));
        assert!(!peers.set_up(TWO, true));
        assert_eq!(
            fate(requests, Loss::NotSent, false),
            Some(Loss::InDoubt),
            "the link for consensus is up"
        );
        assert_eq!(
            peers.fate_of_requests(NodeNumber(3), requests, Loss::NotSent, false),
            Some(Loss::NotSent)
        );
        // It is not known which of the requests that it took it had written.
        assert_eq!(fate(raft, Loss::NotSent, true), Some(Loss::InDoubt));
        assert!(peers.set_up(TWO, false));
        assert_eq!(fate(requests, Loss::NotSent, false), Some(Loss::NotSent), "both are down");
        assert_eq!(fate(Channel::Snapshots, Loss::InDoubt, false), None);
    }
}
