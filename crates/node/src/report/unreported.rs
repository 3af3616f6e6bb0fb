//! Marks the nodes whose warnings the cluster's report may lack.

use std::collections::BTreeSet;

use ringfort_cluster::Reported;
use ringfort_cluster::control::ClusterMap;
use ringfort_status::{ClusterReport, ProblemKind, ProblemView, ShardView};
use ringfort_types::ShardId;

const DETAIL: &str = "its report is missing, outdated or incomplete, as for a moment after a start: ask again in a few seconds, and do not stop any node until then";

/// Adds the problem to the nodes that have sent no recent status, and to the leaders of the shards that no status covers. While a node is
/// down or unreachable, the cluster is known to be degraded, and the elections that follow need no mention.
pub(super) fn add_to(report: &mut ClusterReport, map: &ClusterMap, reported: &Reported) {
    if report.nodes.iter().any(|node| node.state.is_lost()) {
        return;
    }
    let is_unknown =
        |shard: &&ShardView| shard.replicas.len() > 1 && !reported.covers(ShardId(shard.shard));
    let leaders = report.shards.iter().filter(is_unknown).filter_map(|shard| shard.leader.clone());
    // A node that joins has no voters to warn about.
    let silent = reported.awaited.iter().filter_map(|node| map.member(*node));
    let silent = silent.filter(|node| !node.is_joining).map(|node| node.info.name.id.to_string());
    let nodes = BTreeSet::from_iter(leaders.chain(silent));
    for condition in report.conditions.iter_mut().filter(|of| nodes.contains(&of.node)) {
        condition.problems.push(ProblemView {
            kind: ProblemKind::Unreported,
            detail: DETAIL.to_owned(),
            grave: true,
            ..ProblemView::default()
        });
    }
}
