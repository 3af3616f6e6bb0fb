//! Owns the [room](NodeRoom) of this node and what other nodes have announced of theirs.

use std::collections::{BTreeMap, BTreeSet};

use ringfort_cluster::NodeRoom;
use ringfort_proto::peer;
use ringfort_types::NodeNumber;

/// What a worker knows about the room of all nodes.
#[derive(Debug, Default)]
pub(in crate::worker) struct Rooms {
    /// The host's last measurement.
    pub(super) measured: Option<NodeRoom>,
    /// Bytes of snapshots that this worker has accepted for moves since then.
    pub(super) received: u64,
    /// Bytes that this node could evict.
    pub(super) evictable: u64,
    pub(super) peers: BTreeMap<NodeNumber, NodeRoom>,
    /// Other nodes whose log takes no more entries.
    full_logs: BTreeSet<NodeNumber>,
}

impl Rooms {
    /// The room of another node, if it is known.
    pub(in crate::worker) fn of(&self, node: NodeNumber) -> Option<&NodeRoom> {
        self.peers.get(&node)
    }

    /// Whether another node refuses even deletes.
    pub(in crate::worker) fn has_full_log(&self, node: NodeNumber) -> bool {
        self.full_logs.contains(&node)
    }

    /// Handles an announcement. Only the first worker of a node announces its room.
    pub(in crate::worker) fn handle_announced(
        &mut self,
        from: NodeNumber,
        space: &peer::DiskSpace,
    ) {
        if space.log_is_full {
            self.full_logs.insert(from);
        } else {
            self.full_logs.remove(&from);
        }
        if let Some(room) = space.room.filter(|room| room.measured) {
            self.peers.insert(from, room.into());
        }
    }

    /// Forgets all other nodes than these.
    pub(in crate::worker) fn retain(&mut self, nodes: &BTreeSet<NodeNumber>) {
        self.peers.retain(|node, _| nodes.contains(node));
        self.full_logs.retain(|node| nodes.contains(node));
    }
}
