//! Decides which entries and snapshots of other nodes' leaders this node takes. This file owns no state.

use ringfort_raft::{Body, Message};
use ringfort_replica::command::CommandOperation;
use ringfort_types::GroupId;

use super::gate::Gate;
use crate::guard::NodeGuard;

impl Gate<'_> {
    /// Removes the entries from a message for which there is no memory. The leader sends them again later. Returns whether anything is left of
    /// the message. The catalog is exempt.
    pub(in crate::worker) fn fit_into_memory(&mut self, message: &mut Message) -> bool {
        if let Body::Snapshot { data, .. } = &message.body
            && !self.has_room_for_snapshot(data.len() as u64)
        {
            return false;
        }
        let Self { group, replicas, .. } = *self;
        let is_overwrite = |operation: &CommandOperation| {
            let engine = replicas.engine.as_ref();
            replicas.get(group).is_ok_and(|open| open.replica.is_overwritten_by(engine, operation))
        };
        group == GroupId::CATALOG || self.disk.memory.accept(message, is_overwrite)
    }

    /// Whether this node accepts a part of a snapshot. Only those of moves are limited: a voter may need its snapshot to learn of deletes.
    fn has_room_for_snapshot(&mut self, bytes: u64) -> bool {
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
