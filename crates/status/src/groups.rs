//! The catalog and the shards of a report in one form, for the rules that hold for every Raft group.

use crate::{ClusterReport, ReplicaRole};

/// A Raft group. Nodes are named by their ids.
pub(crate) struct Group<'a> {
    pub(crate) is_catalog: bool,
    pub(crate) leader: Option<&'a str>,
    pub(crate) voters: Vec<&'a str>,
    /// The voters that are intact, on members that are neither down nor stuck.
    pub(crate) working: Vec<&'a str>,
}

impl Group<'_> {
    pub(crate) fn has_majority(&self) -> bool {
        self.working.len() * 2 > self.voters.len()
    }

    /// Whether the group has a majority of working voters on the other nodes.
    pub(crate) fn has_majority_without(&self, node: &str) -> bool {
        self.working.iter().filter(|other| **other != node).count() * 2 > self.voters.len()
    }
}

/// The catalog, and then the shards.
pub(crate) fn all(cluster: &ClusterReport) -> impl Iterator<Item = Group<'_>> {
    let voters = cluster.catalog.voters.iter();
    let intact = voters.clone().filter(|node| !cluster.catalog_quarantined_on.contains(node));
    let catalog = Group {
        is_catalog: true,
        leader: cluster.catalog.leader.as_deref(),
        voters: voters.map(String::as_str).collect(),
        working: intact.map(String::as_str).filter(|node| works(cluster, node)).collect(),
    };
    std::iter::once(catalog).chain(cluster.shards.iter().map(move |shard| {
        let voters = shard.replicas.iter().filter(|it| it.role != ReplicaRole::Learner);
        let working = voters.clone().filter(|it| it.role.votes() && works(cluster, &it.node));
        Group {
            is_catalog: false,
            leader: shard.leader.as_deref(),
            voters: voters.map(|it| &*it.node).collect(),
            working: working.map(|it| &*it.node).collect(),
        }
    }))
}

/// Whether a node is a member that is neither down nor stuck.
fn works(cluster: &ClusterReport, id: &str) -> bool {
    cluster.nodes.iter().any(|node| node.id == id && !node.state.is_absent())
        && !cluster.is_stuck(id)
}
