//! What operators are told about a cordoned node: which leaderships it still has, and why.

use std::collections::BTreeMap;

use crate::groups::{self, Group};
use crate::text::counted;
use crate::{ClusterReport, ProblemKind, ProblemView};

/// How far the leaders have left a node. The texts are sentences for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The report does not show the node as cordoned.
    NotCordoned,
    /// Waiting may help.
    Moving(String),
    /// No other node can take the remaining leaderships.
    Blocked(String),
    /// The node leads no group.
    Done,
}

/// Why a group is not known to have another leader.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reason {
    NoLeader,
    HandingOver,
    SingleReplica,
    NoSuccessor,
}

/// The entry among the problems of a cordoned node.
#[must_use]
pub fn problem(node: &str) -> ProblemView {
    let detail = format!(
        "it is cordoned, so it leads only what no other node can lead: run `ringfort cluster uncordon {node}` when it should lead again"
    );
    ProblemView { kind: ProblemKind::Cordoned, detail, ..ProblemView::default() }
}

/// Judges the cordon of a node by one report.
#[must_use]
pub fn progress(cluster: &ClusterReport, node: &str) -> Progress {
    if !is_cordoned(cluster, node) {
        return Progress::NotCordoned;
    }
    let mut kept = BTreeMap::<Reason, Vec<Group<'_>>>::new();
    for group in groups::all(cluster) {
        if let Some(reason) = reason(cluster, &group, node) {
            kept.entry(reason).or_default().push(group);
        }
    }
    let sentences = kept.iter().map(|(reason, groups)| describe(*reason, &named(groups), node));
    let text = Vec::from_iter(sentences).join("; ");
    match kept.keys().next() {
        None => Progress::Done,
        Some(Reason::NoLeader | Reason::HandingOver) => Progress::Moving(text),
        Some(Reason::SingleReplica | Reason::NoSuccessor) => Progress::Blocked(text),
    }
}

pub(crate) fn is_cordoned(cluster: &ClusterReport, node: &str) -> bool {
    cluster.problems().any(|(id, problem)| id == node && problem.kind == ProblemKind::Cordoned)
}

/// Whether a node receives no leaders from the node that is `cordoned`.
fn takes_no_leaders(cluster: &ClusterReport, node: &str, cordoned: &str) -> bool {
    let obstacles = [ProblemKind::Cordoned, ProblemKind::FullDisk];
    cluster.problems().any(|(id, problem)| id == node && obstacles.contains(&problem.kind))
        || is_very_slow(cluster, node) && !is_very_slow(cluster, cordoned)
}

fn is_very_slow(cluster: &ClusterReport, node: &str) -> bool {
    use ProblemKind::{SlowDisk, SlowNetwork, SlowProcessor, Stuck};
    cluster.problems().any(|(id, problem)| {
        let is_slowness = matches!(problem.kind, SlowDisk | SlowProcessor | SlowNetwork | Stuck);
        id == node && problem.grave && is_slowness
    })
}

fn reason(cluster: &ClusterReport, group: &Group<'_>, node: &str) -> Option<Reason> {
    match group.leader {
        None => group.working.contains(&node).then_some(Reason::NoLeader),
        Some(leader) if leader != node => None,
        Some(_) if group.voters.len() == 1 => Some(Reason::SingleReplica),
        Some(_) if group.working.iter().all(|it| takes_no_leaders(cluster, it, node)) => {
            Some(Reason::NoSuccessor)
        }
        Some(_) => Some(Reason::HandingOver),
    }
}

fn describe(reason: Reason, groups: &str, node: &str) -> String {
    let why = match reason {
        Reason::NoLeader => return format!("no leader is known for {groups}"),
        Reason::HandingOver => "no other replica has taken over yet",
        Reason::SingleReplica => "it has the only replica",
        Reason::NoSuccessor => {
            "all other replicas are damaged, or on nodes that are full, very slow, stuck, cordoned or down"
        }
    };
    format!("node {node} still leads {groups}, because {why}")
}

fn named(groups: &[Group<'_>]) -> String {
    match groups.iter().filter(|group| !group.is_catalog).count() {
        0 => "the catalog".to_owned(),
        shards if shards == groups.len() => counted(shards as u64, "shard"),
        shards => format!("the catalog and {}", counted(shards as u64, "shard")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The progress of node a with one shard. Nodes a and b are cordoned, c is down, d is sound, e is stuck, and f is very slow.
    fn with(voters: &str, shard_leader: Option<&str>, catalog_leader: &str) -> Progress {
        let node = |id| json!({"id": id, "state": if id == "c" { "down" } else { "active" }});
        let replicas =
            Vec::from_iter(voters.chars().map(|id| json!({"node": id, "role": "follower"})));
        let has = |id, kind| json!({"node": id, "problems": [{"kind": kind, "grave": id == "f"}]});
        let cluster = json!({
            "nodes": (["a", "b", "c", "d", "e", "f"].map(node)),
            "conditions": [has("a", "cordoned"), has("b", "cordoned"), has("e", "stuck"), has("f", "slow_disk")],
            "shards": [{"leader": shard_leader, "replicas": replicas}],
            "catalog": {"leader": catalog_leader, "voters": ["a", "b", "d"]},
        });
        progress(&serde_json::from_value(cluster).unwrap(), "a")
    }

    #[test]
    fn a_cordon_is_done_when_other_nodes_lead_the_shards_and_the_catalog() {
        assert_eq!(progress(&ClusterReport::default(), "a"), Progress::NotCordoned);
        assert_eq!(with("abd", Some("d"), "d"), Progress::Done);
        assert_eq!(with("bcd", None, "d"), Progress::Done);
        assert_eq!(
            with("abd", None, "d"),
            Progress::Moving("no leader is known for 1 shard".into())
        );
        assert!(
            matches!(with("abd", Some("d"), "a"), Progress::Moving(text) if text.contains("the catalog,"))
        );
    }

    #[test]
    fn a_cordon_is_blocked_only_after_all_that_can_move_has_moved() {
        for (voters, why) in [("a", "only replica"), ("abcef", "cordoned or down")] {
            assert!(matches!(with(voters, Some("a"), "a"), Progress::Moving(_)));
            assert!(
                matches!(with(voters, Some("a"), "d"), Progress::Blocked(text) if text.ends_with(why))
            );
        }
    }
}
