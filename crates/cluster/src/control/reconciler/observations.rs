//! What nodes have reported about the groups.

use std::collections::{BTreeMap, BTreeSet};

use ringfort_types::{GroupId, Monotonic, NodeNumber};

use super::super::report::{GroupProgress, HeldReplica, LeaderState};

/// The latest reports of each group.
#[derive(Clone, Debug, Default)]
pub(super) struct Observations {
    leaders: BTreeMap<GroupId, Leader>,
    /// The replicas that nodes hold, as reported since this node has led the catalog.
    replicas: BTreeMap<GroupId, BTreeMap<NodeNumber, HeldReplica>>,
}

#[derive(Clone, Debug)]
struct Leader {
    node: NodeNumber,
    state: LeaderState,
    reported_at: Monotonic,
}

impl Observations {
    /// Stores the report of a leader, unless a later term or configuration is known.
    pub(super) fn note_leader(
        &mut self,
        now: Monotonic,
        group: GroupId,
        node: NodeNumber,
        state: LeaderState,
    ) {
        let order = |state: &LeaderState| (state.term, state.configuration.age());
        if self.leaders.get(&group).is_none_or(|known| order(&known.state) <= order(&state)) {
            self.leaders.insert(group, Leader { node, state, reported_at: now });
        }
    }

    /// Stores the replica that a node holds. A node can only report its own replicas.
    pub(super) fn note_replica(&mut self, group: GroupId, node: NodeNumber, held: HeldReplica) {
        if held.replica.node() == node {
            self.replicas.entry(group).or_default().insert(node, held);
        }
    }

    pub(super) fn forget_replicas(&mut self) {
        self.replicas.clear();
    }

    /// The approximate number of groups with a report.
    pub(super) fn count(&self) -> u32 {
        u32::try_from(self.leaders.len().max(self.replicas.len())).unwrap_or(u32::MAX)
    }

    /// All groups with a report, in order.
    pub(super) fn groups(&self) -> BTreeSet<GroupId> {
        self.leaders.keys().chain(self.replicas.keys()).copied().collect()
    }

    /// The node that leads a group, and the state that it reported.
    pub(super) fn leader(&self, group: GroupId) -> Option<(NodeNumber, &LeaderState)> {
        self.leaders.get(&group).map(|leader| (leader.node, &leader.state))
    }

    /// The size and the learners of a shard, as its leader reported them. `None` for the catalog, which is small and fits on every node.
    pub(super) fn shard_progress(&self, group: GroupId) -> Option<&GroupProgress> {
        group.shard().and(self.leader(group)).map(|(_, state)| &state.progress)
    }

    pub(super) fn leader_reported_at(&self, group: GroupId) -> Option<Monotonic> {
        self.leaders.get(&group).map(|leader| leader.reported_at)
    }

    /// The replicas that nodes hold of a group.
    pub(super) fn replicas(&self, group: GroupId) -> Option<&BTreeMap<NodeNumber, HeldReplica>> {
        self.replicas.get(&group)
    }
}
