//! Owns the [room](NodeRoom) of this node and what other nodes have announced of theirs. Limits the snapshots that moves bring here.

use std::collections::{BTreeMap, BTreeSet};

use ringfort_cluster::NodeRoom;
use ringfort_proto::peer;
use ringfort_types::NodeNumber;

use super::disk::DiskAdmission;
use super::gate::Gate;
use crate::guard::NodeGuard;
use crate::worker::{Worker, WorkerConfig};

/// What a worker knows about the room of all nodes.
#[derive(Debug, Default)]
pub(in crate::worker) struct Rooms {
    /// The host's last measurement.
    measured: Option<NodeRoom>,
    /// Bytes of snapshots that this worker has accepted for moves since then.
    received: u64,
    /// Bytes that this node could evict.
    evictable: u64,
    peers: BTreeMap<NodeNumber, NodeRoom>,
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

impl Worker {
    /// Sets the room of this node. No replica moves here before the first call.
    pub fn set_room(&mut self, room: NodeRoom) {
        let rooms = &mut self.disk.rooms;
        rooms.received = 0;
        if rooms.measured.replace(room).is_none() {
            self.disk.announce_soon();
        }
    }

    /// Sets how many bytes all workers of this node could evict. They count as room while the node evicts.
    pub fn set_evictable(&mut self, bytes: u64) {
        self.disk.rooms.evictable = bytes;
    }

    /// The room of all nodes for which it is known, including this one.
    #[must_use]
    pub fn rooms(&self) -> BTreeMap<NodeNumber, NodeRoom> {
        self.disk.all_rooms(&self.config)
    }
}

impl DiskAdmission {
    pub(in crate::worker) fn all_rooms(
        &self,
        config: &WorkerConfig,
    ) -> BTreeMap<NodeNumber, NodeRoom> {
        let mut rooms = self.rooms.peers.clone();
        rooms.extend(self.own_room().map(|room| (config.node, room)));
        if !config.guards.has(NodeGuard::MovesNeedRoom) {
            rooms.values_mut().for_each(|room| *room = NodeRoom::UNLIMITED);
        }
        rooms
    }

    /// The room of this node, as other nodes learn it.
    pub(super) fn own_room(&self) -> Option<NodeRoom> {
        let Rooms { measured, evictable, .. } = self.rooms;
        let room = measured?.with_evictable(if self.eviction.is_on() { evictable } else { 0 });
        // The free space does not show a quota.
        Some(if self.headroom.is_short() { room.without_disk() } else { room })
    }
}

impl Gate<'_> {
    /// Whether this node accepts a part of a snapshot. Only those of moves are limited: a voter may need its snapshot to learn of deletes.
    pub(super) fn has_room_for_snapshot(&mut self, bytes: u64) -> bool {
        let placed = self.placement.map().and_then(|map| map.shard(self.group.shard()?));
        let is_move = placed
            .is_some_and(|placed| placed.voters().all(|voter| voter.id.node() != self.config.node));
        let rooms = &mut self.disk.rooms;
        let is_limited = is_move && self.config.guards.has(NodeGuard::MovesNeedRoom);
        let Some(room) = rooms.measured.filter(|_| is_limited) else { return true };
        if rooms.received.saturating_mul(self.config.workers.into()) >= room.intake_max() {
            self.disk.eviction.want(self.now, bytes);
            return false;
        }
        rooms.received += bytes;
        true
    }
}
