//! Copies of the data: how many there are, which missing ones are a fault, and whether they would survive a failure.
//!
//! A shard has at most one replica on each node. A cluster of fewer nodes than the replication factor has all the copies that
//! it can have. A copy that is missing although a node is there for it is a fault.

use crate::{ClusterReport, NodeState, RecoveryView, ReplicaRole, ShardView, groups};

/// The fewest copies of which a majority is left after a failure.
pub const TOLERANT_MIN: usize = 3;

/// The complete copies of a shard on members of the cluster.
struct Copies {
    stored: usize,
    /// Those that are open, on nodes that are neither down nor stuck.
    working: usize,
}

impl Copies {
    fn of(cluster: &ClusterReport, shard: &ShardView) -> Self {
        let mut copies = Self { stored: 0, working: 0 };
        for replica in &shard.replicas {
            let node = cluster.nodes.iter().find(|node| node.id == replica.node);
            let Some(node) = node.filter(|node| node.state != NodeState::Left) else { continue };
            let votes = replica.role.votes();
            copies.stored += usize::from(votes || replica.role == ReplicaRole::Closed);
            copies.working +=
                usize::from(votes && !node.state.is_lost() && !cluster.is_stuck(&node.id));
        }
        copies
    }
}

/// The complete copies of a shard that are open, on nodes that are neither down nor stuck.
#[must_use]
pub fn working(cluster: &ClusterReport, shard: &ShardView) -> usize {
    Copies::of(cluster, shard).working
}

/// Whether the stop of a single node would leave the catalog without a majority. A cluster that grows can be in that state although its
/// shards have all their copies.
#[must_use]
pub fn has_fragile_catalog(cluster: &ClusterReport) -> bool {
    groups::all(cluster)
        .take_while(|group| group.is_catalog)
        .any(|catalog| catalog.voters.iter().any(|node| !catalog.has_majority_without(node)))
}

/// Whether a shard has fewer working copies than its cluster has nodes for.
#[must_use]
pub fn are_missing(cluster: &ClusterReport, shard: &ShardView) -> bool {
    let (members, wanted) = (members(cluster), configured(cluster));
    if !shard.under_replicated || members >= wanted {
        return shard.under_replicated;
    }
    // With two voters the loss of either would stop a shard. The second node gets no data until there is a third.
    let waits = members == 2 && shard.replicas.len() == 1;
    Copies::of(cluster, shard).working < if waits { 1 } else { members }
}

/// Says that a cluster which is meant to survive a failure has too few nodes for that, and what helps. One that has only ever had one
/// copy is not meant to. With enough nodes, copies that do not work [are missing](are_missing).
#[must_use]
pub fn fragility(cluster: &ClusterReport) -> Option<String> {
    let members = members(cluster);
    if configured(cluster) < TOLERANT_MIN || members >= TOLERANT_MIN {
        return None;
    }
    // Only a recovery leaves one copy of several without a change of the replication factor.
    let lost_copies = |recovery: &RecoveryView| {
        !recovery.lost_nodes.is_empty()
            && recovery.rebuilt_shards.len() + recovery.emptied_shards.len() > 0
    };
    let has_several = cluster.shards.iter().any(|shard| Copies::of(cluster, shard).stored > 1);
    // No node can join a cluster that has stopped already.
    if cluster.quorum == Some(false) || !has_several && !cluster.recoveries.iter().any(lost_copies)
    {
        return None;
    }
    let add = if members == 2 { "a node" } else { "two nodes" };
    Some(format!("one more failure would stop the cluster: add {add}"))
}

/// A sentence with the fewest copies that a shard has, if the cluster has fewer nodes than configured copies.
#[must_use]
pub fn text(cluster: &ClusterReport) -> Option<String> {
    let wanted = configured(cluster);
    let all = || cluster.shards.iter().map(|shard| Copies::of(cluster, shard));
    let Copies { stored, working } = all().min_by_key(|copies| (copies.stored, copies.working))?;
    if members(cluster) >= wanted || stored >= wanted {
        return None;
    }
    let copies = match stored {
        0 => "no copy".to_owned(),
        1 => "only one copy".to_owned(),
        _ => format!("only {stored} copies"),
    };
    let is_even = all().all(|copies| copies.stored == stored);
    let keys = if is_even { "each key has" } else { "some keys have" };
    let up = match stored > 1 && working < stored {
        true => format!(", {working} on nodes that are up"),
        false => String::new(),
    };
    Some(format!("{keys} {copies}{up}; the cluster needs {wanted} nodes to keep {wanted} copies"))
}

/// The nodes that can hold a copy.
fn members(cluster: &ClusterReport) -> usize {
    cluster
        .nodes
        .iter()
        .filter(|node| !matches!(node.state, NodeState::Left | NodeState::Draining))
        .count()
}

fn configured(cluster: &ClusterReport) -> usize {
    usize::try_from(cluster.replication_factor).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_catalog_needs_three_voters_to_survive_a_stop() {
        let ids = ["a", "b", "c"];
        let is_fragile = |voters: usize| {
            let nodes = ids.map(|id| json!({"id": id, "state": "active"}));
            let cluster = json!({"nodes": nodes, "catalog": {"voters": ids[..voters]}});
            has_fragile_catalog(&serde_json::from_value(cluster).unwrap())
        };
        assert_eq!([1, 2, 3].map(is_fragile), [true, true, false]);
    }
}
