//! Deletes replicas that their groups have removed.
//!
//! A map that does not name a replica is no reason to delete data: the map may be old, or wrong. The worker therefore asks the
//! replicas that the map names, and deletes its own when one of them shows a committed configuration without it. Ids are never
//! reused, so a group that has removed a replica never contains it again.

use std::collections::BTreeSet;
use std::time::Duration;

use ringfort_placement::ShardPlacement;
use ringfort_proto::cluster::RemovedReplica;
use ringfort_proto::peer::Channel;
use ringfort_raft::Configuration;
use ringfort_types::{GroupId, Monotonic, NodeNumber, ReplicaId};

use super::table::Slot;
use crate::guard::NodeGuard;
use crate::worker::{LifecycleError, Stores, name_of};

/// Interval between two questions about the same replica.
const ASK_INTERVAL: Duration = Duration::from_secs(1);

impl Stores<'_> {
    /// Compares the replica that is here with a newer placement of its group.
    pub(in crate::worker) fn note_placement(&mut self, group: GroupId, placement: &ShardPlacement) {
        let held = self.replicas.slot(group).map(Slot::replica);
        let is_named = |id| placement.replicas().iter().any(|replica| replica.id == id);
        if held.is_none_or(is_named) || placement.replicas().is_empty() {
            self.placement.unnamed.groups.remove(&group);
        } else {
            self.placement.unnamed.groups.insert(group);
        }
    }

    /// Asks about replicas that the map does not name.
    pub(in crate::worker) fn tick_removal(&mut self, now: Monotonic) {
        if self.placement.unnamed.groups.is_empty() || now < self.placement.unnamed.next_ask {
            return;
        }
        self.placement.unnamed.next_ask = now + ASK_INTERVAL;
        for group in self.placement.unnamed.groups.clone() {
            let Some(slot) = self.replicas.slot(group) else { continue };
            let replica = slot.replica();
            if !self.config.guards.has(NodeGuard::RemovalNeedsProof) {
                self.delete_removed(group, replica);
                continue;
            }
            let placement = self.placement.map().and_then(|map| map.group(group));
            let voters = placement.into_iter().flat_map(ShardPlacement::voters);
            let nodes: BTreeSet<_> = voters.map(|voter| voter.id.node()).collect();
            for node in nodes.into_iter().filter(|node| *node != self.config.node) {
                let question = RemovedReplica {
                    group: group.0,
                    replica: replica.0,
                    ..RemovedReplica::default()
                };
                self.outbox.frame(node, Channel::Consensus).removed_replicas.push(question);
            }
        }
    }

    /// Handles a question about a replica of another node, or the proof that one of this node was removed.
    pub(in crate::worker) fn handle_removed(&mut self, from: NodeNumber, removed: &RemovedReplica) {
        let (group, replica) = (GroupId(removed.group), ReplicaId(removed.replica));
        if removed.configuration.is_empty() {
            let Ok(open) = self.replicas.get(group) else { return };
            let (_, configuration) = open.replica.raft().committed_configuration();
            if proves_removal(configuration, replica) {
                let configuration = configuration.encode();
                let proof = RemovedReplica { configuration, ..removed.clone() };
                self.outbox.frame(from, Channel::Consensus).removed_replicas.push(proof);
            }
            return;
        }
        let Ok(configuration) = Configuration::decode(&removed.configuration) else {
            self.stats.frames_malformed += 1;
            return;
        };
        let is_unnamed = self.placement.unnamed.groups.contains(&group);
        if is_unnamed && proves_removal(&configuration, replica) {
            self.delete_removed(group, replica);
        }
    }

    fn delete_removed(&mut self, group: GroupId, replica: ReplicaId) {
        match self.delete_replica(group, replica, true) {
            Ok(()) => drop(self.placement.unnamed.groups.remove(&group)),
            // The next question tries again. Another replica may be here by now.
            Err(LifecycleError::UnderWay(_) | LifecycleError::NotHere(_)) => {}
            Err(error) => self.messages.push_back(format!("{}: {error}", name_of(group))),
        }
    }
}

/// Whether a committed configuration shows that a group had this replica, or a later one, and has it no longer.
fn proves_removal(configuration: &Configuration, replica: ReplicaId) -> bool {
    !configuration.is_blank()
        && !configuration.is_joint()
        && !configuration.contains(replica)
        && configuration.highest() >= replica
}
