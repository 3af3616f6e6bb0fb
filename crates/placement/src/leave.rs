//! What happens to the groups if a node leaves: by draining it, or by removing it when it is dead.

use std::collections::BTreeMap;

use ringfort_types::{GroupId, NodeId, ShardId};

use crate::member::{MemberState, Members, ReplicationFactor, Zone};
use crate::placement::{Placement, ShardPlacement};

/// Why a node cannot be drained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DrainProblem {
    /// The node is not a member.
    UnknownNode,
    /// The other nodes cannot hold as many replicas of each shard as the replication factor requires.
    TooFewNodes {
        /// Active nodes without this one.
        remaining: usize,
        /// The replication factor.
        required: usize,
    },
}

/// Returns why the node cannot be drained. `None`: it can be drained, or is draining already.
///
/// Other draining nodes do not count as active, so several drains are checked together. A cluster with fewer
/// active nodes than its replication factor cannot drain any.
#[must_use]
pub fn drain_problem(
    members: &Members,
    factor: ReplicationFactor,
    node: &NodeId,
) -> Option<DrainProblem> {
    let Some(member) = members.get(node) else { return Some(DrainProblem::UnknownNode) };
    let is_other = |id: &NodeId| id != node && members.is_in_state(id, MemberState::Active);
    let remaining = members.as_slice().iter().filter(|other| is_other(&other.id)).count();
    let required = factor.get();
    let is_refused = member.state != MemberState::Draining && remaining < required;
    is_refused.then_some(DrainProblem::TooFewNodes { remaining, required })
}

/// Whether every group keeps a majority after the loss of any one zone, once its replicas are spread over nodes in these zones.
/// `zones` has one item for each node.
///
/// Capacities have no influence, because the spread over zones has priority. The catalog survives whenever the shards do, because the
/// shards need three zones for that.
#[must_use]
pub fn survives_zone_loss<'a>(
    zones: impl IntoIterator<Item = &'a Zone>,
    factor: ReplicationFactor,
) -> bool {
    let mut nodes = BTreeMap::<&Zone, usize>::new();
    for zone in zones {
        *nodes.entry(zone).or_default() += 1;
    }
    let copies = factor.get().min(nodes.values().sum());
    let minority = copies.saturating_sub(1) / 2;
    copies > 0 && nodes.values().map(|nodes| minority.min(*nodes)).sum::<usize>() >= copies
}

/// What the removal of a dead node means for the groups that have a voter on it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemovalReport {
    /// Shards that have fewer live copies than the replication factor without the node, until other nodes have
    /// taken them over.
    pub under_replicated: Vec<ShardId>,
    /// Groups whose other live voters are no quorum: first the catalog, then shards. They can neither remove the
    /// node nor replace it. Their data can be lost for good without it, so it must not be removed.
    pub without_quorum: Vec<GroupId>,
}

/// Reports what the removal of a node would do. All of its replicas count as dead, whatever its state is.
#[must_use]
pub fn removal_report(
    placement: &Placement,
    catalog: &ShardPlacement,
    members: &Members,
    factor: ReplicationFactor,
    node: &NodeId,
) -> RemovalReport {
    let is_affected = |group: &ShardPlacement| group.voters().any(|voter| voter.node == *node);
    let live_without = |group: &ShardPlacement| {
        let others = group.voters().filter(|voter| voter.node != *node);
        others.filter(|voter| voter.is_alive(members)).count()
    };
    let mut report = RemovalReport::default();
    if is_affected(catalog) && 2 * live_without(catalog) <= catalog.voters().count() {
        report.without_quorum.push(GroupId::CATALOG);
    }
    for (id, shard) in (0..).map(ShardId).zip(placement.shards()) {
        if !is_affected(shard) {
            continue;
        }
        let live = live_without(shard);
        if live < factor.get() {
            report.under_replicated.push(id);
        }
        if 2 * live <= shard.voters().count() {
            report.without_quorum.push(GroupId::of_shard(id));
        }
    }
    report
}
