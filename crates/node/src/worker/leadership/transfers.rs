//! The parts of a worker that transfers of leaderships use, and the steps that all reasons for a transfer share.

use ringfort_retry::Routes;
use ringfort_types::{GroupId, Monotonic, NodeNumber, ReplicaId};

use super::leads::Leaders;
use crate::worker::{DiskAdmission, Placement, Replicas, Rounds, WorkerConfig};

pub(in crate::worker) struct Transfers<'a> {
    pub(in crate::worker) config: &'a WorkerConfig,
    pub(in crate::worker) placement: &'a Placement,
    pub(in crate::worker) routes: &'a Routes,
    pub(in crate::worker) disk: &'a DiskAdmission,
    pub(in crate::worker) redis: &'a Rounds,
    pub(in crate::worker) replicas: &'a mut Replicas,
    pub(in crate::worker) leaders: &'a Leaders,
    /// The latest time that the host passed in.
    pub(in crate::worker) now: Monotonic,
}

/// Borrows [`Transfers`] from a worker. Unlike a method, the macro leaves the other fields free.
macro_rules! transfers {
    ($parts:ident) => {
        Transfers {
            config: &$parts.config,
            placement: &$parts.placement,
            routes: $parts.forwarder.routes(),
            disk: &$parts.disk,
            redis: &$parts.redis,
            replicas: &mut $parts.replicas,
            leaders: &$parts.leaders,
            now: $parts.now,
        }
    };
}
pub(in crate::worker) use transfers;

impl Transfers<'_> {
    /// Transfers a group to another voter. Returns whether the transfer has started.
    pub(in crate::worker) fn transfer(
        &mut self,
        now: Monotonic,
        group: GroupId,
        transferee: ReplicaId,
    ) -> bool {
        let begun =
            self.replicas.update(group, |open, _| open.replica.transfer(now, transferee).is_ok());
        self.replicas.mark_dirty(group);
        begun.unwrap_or(false)
    }

    /// The rank of a node's zone for leaders; lower is better.
    pub(super) fn leader_rank(&self, node: NodeNumber) -> usize {
        self.placement.map().map_or(0, |map| map.leader_rank(node))
    }
}
