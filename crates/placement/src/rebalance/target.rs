//! The desired nodes that a [`Placement`] stores: at the start of a cluster, after a change of its members, and while the cluster grows
//! from one node.
//!
//! ```text
//!   nodes    replication factor 3: the shards of a cluster that began with node a
//!   a        a
//!   a b      a          b waits for a third node
//!   a b c    a b c      a learner on b and one on c, promoted together
//! ```
//!
//! With two voters, the loss of either stops a shard. A second node would therefore make the cluster less
//! available, not more.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringfort_types::{NodeId, ReplicaId, ShardId};

use super::desired_placement;
use crate::member::{MemberState, Members, ReplicationFactor};
use crate::placement::{DesiredNodes, Placement, Replica, Role, ShardPlacement};

/// Returns the desired nodes of each shard, in the order of shards: what to store when the members or the
/// replication factor change.
///
/// This is [`desired_placement`], with one exception. With a replication factor of 3 or more, a shard with one
/// voter that only two nodes could hold stays with one. It moves only if its node is draining. A shard that has
/// two voters already keeps them, because each of them is a copy of the data.
///
/// The result is a fixed point: applied to a placement with these desired nodes, the function returns them again.
#[must_use]
pub fn target_placement(
    placement: &Placement,
    members: &Members,
    factor: ReplicationFactor,
) -> Vec<DesiredNodes> {
    let mut target = desired_placement(placement, members, factor);
    if factor.get() < 3 {
        return target;
    }
    let mut moved = BTreeMap::new();
    for (shard, desired) in placement.shards().iter().zip(&mut target) {
        if shard.voters().count() == 1 && desired.nodes().len() == 2 {
            *desired = if waits_for_node(shard, members, factor) {
                shard.desired().clone()
            } else {
                DesiredNodes::new(single_node(shard, desired, &mut moved))
            };
        }
    }
    target
}

/// No member is active, so no node can hold a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no node is active, so no node can hold a shard")]
pub struct NoActiveNode;

impl Placement {
    /// The placement of a new cluster: each shard has a voter on each of its desired nodes. `next_id`
    /// returns the id for a new replica on the given node. It is called once per replica, shard by
    /// shard.
    ///
    /// # Errors
    /// No member is active.
    pub fn initial(
        shards: u32,
        members: &Members,
        factor: ReplicationFactor,
        mut next_id: impl FnMut(&NodeId) -> ReplicaId,
    ) -> Result<Self, NoActiveNode> {
        let blank = (0..shards).map(|_| ShardPlacement::default()).collect();
        let mut placement = Self { shards: blank };
        placement.rebalance(members, factor);
        for shard in &mut placement.shards {
            if shard.desired.nodes().is_empty() {
                return Err(NoActiveNode);
            }
            let mut voter = |node: &NodeId| Replica {
                id: next_id(node),
                node: node.clone(),
                role: Role::Voter,
                quarantined: false,
            };
            shard.replicas = Arc::new(shard.desired.nodes().iter().map(&mut voter).collect());
        }
        Ok(placement)
    }

    /// Updates the desired nodes of all shards with [`target_placement`]. Call it when the members or
    /// the replication factor change. Returns the shards whose desired nodes changed.
    pub fn rebalance(&mut self, members: &Members, factor: ReplicationFactor) -> Vec<ShardId> {
        let desired = target_placement(self, members, factor);
        let mut changed = Vec::new();
        for ((id, shard), desired) in (0..).map(ShardId).zip(&mut self.shards).zip(desired) {
            if shard.desired != desired {
                shard.desired = desired;
                changed.push(id);
            }
        }
        changed
    }
}

/// Whether the shard is on its way to three or more voters and a node among them is down for the moment. Its
/// learners would be lost if it went back to one node.
fn waits_for_node(shard: &ShardPlacement, members: &Members, factor: ReplicationFactor) -> bool {
    let nodes = shard.desired().nodes();
    let stays =
        |node| members.get(node).is_some_and(|member| member.state != MemberState::Draining);
    (3..=factor.get()).contains(&nodes.len()) && nodes.iter().all(stays)
}

/// The one of two nodes that holds the shard, or should hold it already. Otherwise the one that received fewer
/// shards in `moved`.
fn single_node(
    shard: &ShardPlacement,
    pair: &DesiredNodes,
    moved: &mut BTreeMap<NodeId, usize>,
) -> Option<NodeId> {
    let voter = shard.voters().map(|voter| &voter.node).find(|node| pair.contains(node));
    let desired = || shard.desired().nodes().iter().find(|node| pair.contains(node));
    if let Some(node) = voter.or_else(desired) {
        return Some(node.clone());
    }
    let received = |node: &&NodeId| moved.get(*node).copied().unwrap_or_default();
    let node = pair.nodes().iter().min_by_key(received)?;
    *moved.entry(node.clone()).or_default() += 1;
    Some(node.clone())
}
