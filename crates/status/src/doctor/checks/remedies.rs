//! Keeps the doctor from advising a command that the cluster would refuse in its present state.

use crate::doctor::finding::Finding;
use crate::{ClusterReport, NodeState, groups};

pub(super) const RECOVER: &str = "see `ringfort cluster recover --help`";

/// The words by which remedies ask for a change of the catalog. Many remedies arrive as sentences from nodes.
const CHANGES: [&str; 10] = [
    "ringfort cluster set",
    "ringfort cluster drain",
    "ringfort cluster remove",
    "ringfort cluster uncordon",
    "ringfort cluster upgrade",
    "ringfort quota set",
    "ringfort backup schedule",
    "add a node",
    "add a third node",
    "add a larger node",
];

/// Whether the cluster can remove or replace a lost node. The catalog, and each shard in which the node votes, need a majority without it.
pub(super) fn can_give_up(cluster: &ClusterReport, node: &str) -> bool {
    let mut needed =
        groups::all(cluster).filter(|group| group.is_catalog || group.voters.contains(&node));
    !cluster.lacks_quorum() && needed.all(|group| group.has_majority_without(node))
}

/// The remedy of a node that is lost because of a certificate or the MTU. Such a node has its data, so it needs no replacement or recovery.
pub(super) fn of_obstacle<'a>(cluster: &'a ClusterReport, node: &str) -> Option<&'a str> {
    let condition = cluster.conditions.iter().find(|of| of.node == node)?;
    let is_obstructed = condition.state == NodeState::Unreachable
        || condition.state == NodeState::Down && cluster.certificate_problem(node).is_some();
    is_obstructed.then_some(condition.remedy.as_str())
}

/// The first such remedy of any node.
pub(super) fn of_any_obstacle(cluster: &ClusterReport) -> Option<&str> {
    cluster.nodes.iter().find_map(|node| of_obstacle(cluster, &node.id))
}

/// Whether another node takes data. A removal needs such a node, and a replacement does not.
pub(super) fn has_other_holder(cluster: &ClusterReport, node: &str) -> bool {
    cluster.nodes.iter().any(|other| other.id != node && other.state != NodeState::Draining)
}

/// Whether a group has lost its majority. Otherwise `cluster recover` is refused.
pub(super) fn needs_recovery(cluster: &ClusterReport) -> bool {
    cluster.lacks_quorum() || groups::all(cluster).any(|group| !group.has_majority())
}

/// Marks the remedies that have to wait, because nothing can change the catalog while it has no majority.
pub(super) fn postpone_changes(cluster: &ClusterReport, findings: &mut [Finding]) {
    if !cluster.lacks_quorum() {
        return;
    }
    for Finding { remedy, .. } in findings {
        if CHANGES.iter().any(|change| remedy.contains(change)) {
            *remedy +=
                ". Bring back the majority first, because the cluster cannot be changed without it";
        }
    }
}
