//! Whether keys are served, and whether they would be after a failure.

use std::collections::BTreeSet;

use crate::{ClusterReport, ReplicaRole, ShardState, ShardView};

use super::remedies::{needs_recovery, of_any_obstacle};
use crate::doctor::finding::Finding;
use crate::doctor::finding::Severity::{Critical, Warning};
use crate::doctor::survey::Survey;
use crate::health::copies;
use crate::text::counted;

/// More shards than these are counted, not named.
const NAMED_MAX: usize = 8;
const RECOVER: &str = "if they are permanently lost, see `ringfort cluster recover --help`";

/// The endpoints show no cluster, or several.
pub(super) fn views(survey: &Survey) -> Vec<Finding> {
    let Some(cluster) = &survey.cluster else {
        let finding = Finding::new(
            Warning,
            "cluster_unknown",
            "no endpoint shows the cluster, so its other nodes were not examined",
        )
        .evidence(survey.cluster_error.as_deref().unwrap_or_default())
        .remedy("try again, or give each node as an --endpoint");
        return vec![finding];
    };
    let foreign = survey.foreign.iter().map(|(endpoint, id)| {
        Finding::new(Critical, "other_cluster", format!("{endpoint} belongs to another cluster, and was not examined"))
            .evidence(format!("its cluster is {id}, and that of {} is {}", cluster.answered_by, cluster.cluster_id))
            .remedy("correct --endpoint; if it should be a member, keep clients away from it, and see \"Failures and recovery\" in the manual")
    });
    foreign.collect()
}

pub(super) fn majority(cluster: &ClusterReport) -> Option<Finding> {
    let evidence =
        format!("{} hears no leader of the catalog{}", cluster.answered_by, away(cluster));
    let finding = Finding::new(Critical, "majority", "the cluster has lost its majority")
        .evidence(evidence)
        .remedy(remedy_of_majority(
            cluster,
            "start the nodes that are down, or repair the network",
        ));
    cluster.lacks_quorum().then_some(finding)
}

/// What brings back a majority. Stuck nodes come first, because they run and have their data.
fn remedy_of_majority(cluster: &ClusterReport, for_absent: &str) -> String {
    if let Some(remedy) = of_any_obstacle(cluster) {
        return remedy.to_owned();
    }
    let stuck = Vec::from_iter(
        cluster.nodes.iter().map(|node| &*node.id).filter(|id| cluster.is_stuck(id)),
    )
    .join(", ");
    match (stuck.is_empty(), away(cluster).is_empty()) {
        (true, _) => format!("{for_absent}; {RECOVER}"),
        (false, true) => format!("repair the nodes that are stuck: {stuck}"),
        (false, false) => {
            format!("repair the nodes that are stuck ({stuck}), and {for_absent}; {RECOVER}")
        }
    }
}

pub(super) fn shards(cluster: &ClusterReport) -> Vec<Finding> {
    // The summary continues with the first text for one shard, and with the second text for several.
    let such = |is: &dyn Fn(&ShardView) -> bool, [one, several]: [&str; 2]| {
        let shards: Vec<_> = cluster.shards.iter().filter(|shard| is(shard)).collect();
        let numbers: Vec<_> =
            shards.iter().take(NAMED_MAX).map(|shard| shard.shard.to_string()).collect();
        let more = if shards.len() > NAMED_MAX { ", …" } else { "" };
        let (noun, rest) = if shards.len() == 1 { ("shard", one) } else { ("shards", several) };
        let summary = format!("{} of {} shards {rest}", shards.len(), cluster.shards.len());
        Some((summary, format!("{noun} {}{more}", numbers.join(", ")), *shards.first()?))
    };
    let texts = ["is closed, and its keys get 503", "are closed, and their keys get 503"];
    let closed = such(&|shard| shard.state == ShardState::Closed, texts).map(|(summary, named, first)| {
        Finding::new(Critical, "shards_closed", summary)
            .evidence(format!("{named}: {}", first.reason))
            .on(first.replicas.first().map_or(&cluster.answered_by, |replica| &replica.node))
            .remedy("stop the node, and put back the damaged files from a copy; without one, see `ringfort cluster recover --help`")
    });
    let texts = ["has no leader, and its keys get 503", "have no leader, and their keys get 503"];
    let leaderless = such(&|shard| shard.state == ShardState::NoLeader, texts).map(|(summary, named, _)| {
        Finding::new(Critical, "shards_without_leader", summary)
            .evidence(named + &away(cluster))
            .remedy(match needs_recovery(cluster) {
                true => remedy_of_majority(cluster, "start the nodes that are down"),
                false => "an election takes a few seconds; if this persists, check the logs of the shard's nodes and the network between them".to_owned(),
            })
    });
    let texts = [
        "lacks copies, and may not survive another failure",
        "lack copies, and may not survive another failure",
    ];
    let short = such(&|shard| shard.state != ShardState::Closed && copies::are_missing(cluster, shard), texts).map(|(summary, named, _)| {
        Finding::new(Warning, "under_replicated", summary)
            .evidence(named + &away(cluster))
            .remedy(match away(cluster).is_empty() {
                true if cluster.nodes.iter().any(|node| cluster.is_stuck(&node.id)) => "repair the nodes that are stuck, and do not stop any other node",
                true => "do not stop any node until the copies are made; `ringfort cluster status` shows the progress, and what it waits for",
                false if of_any_obstacle(cluster).is_some() => "follow the remedies for the nodes that are missing, and do not stop any other node",
                false if needs_recovery(cluster) => "bring back the nodes that are down, and do not stop any other node; a shard without a majority cannot be repaired",
                false => "bring back or replace the nodes that are down, and do not stop any other node; `ringfort cluster status` shows the repair",
            })
    });
    let fragile = copies::fragility(cluster).map(|sentence| {
        let evidence = format!(
            "{}, and a replication factor of {}",
            counted(cluster.nodes.len() as u64, "node"),
            cluster.replication_factor
        );
        Finding::of_sentence(Warning, "too_few_nodes", &sentence).evidence(evidence)
    });
    [closed, leaderless, short, fragile].into_iter().flatten().collect()
}

/// Tasks that wait for the operator.
pub(super) fn tasks(cluster: &ClusterReport) -> Vec<Finding> {
    let stuck = cluster.tasks.iter().filter(|task| task.state != "done" && !task.remedy.is_empty());
    stuck
        .map(|task| {
            let summary = format!("the task `{}` is {}", task.kind, task.state);
            let finding =
                Finding::new(Warning, "task", summary).evidence(&task.cause).remedy(&task.remedy);
            Finding { node: task.node.clone(), ..finding }
        })
        .collect()
}

/// Zones that hold so many voters of a group that the others are no majority. A cluster in one zone does not claim to survive its loss,
/// nor does one with fewer than three copies.
pub(super) fn zones(cluster: &ClusterReport) -> Vec<Finding> {
    let zones: BTreeSet<_> = cluster.nodes.iter().map(|node| &*node.zone).collect();
    if zones.len() < 2 || cluster.replication_factor < 3 {
        return Vec::new();
    }
    let remedy = match zones.len() {
        2 => {
            "add a node in a third zone, or move one there; node.zone names it, and `ringfort cluster set-node NODE --zone ZONE` corrects it"
        }
        _ => {
            "give each zone enough nodes and free space for its share of the copies; `ringfort cluster status` shows the moves"
        }
    };
    let of_zone = |zone: &&str| {
        let nodes: Vec<_> =
            cluster.nodes.iter().filter(|node| node.zone == *zone).map(|node| &*node.id).collect();
        let stops = |shard: &&ShardView| {
            let voters =
                || shard.replicas.iter().filter(|replica| replica.role != ReplicaRole::Learner);
            voters().filter(|voter| !nodes.contains(&&*voter.node)).count() * 2 <= voters().count()
        };
        let (stopped, all) = (cluster.shards.iter().filter(stops).count(), cluster.shards.len());
        // While nodes are down, their return is the remedy.
        let stops_catalog = away(cluster).is_empty()
            && cluster.zones.iter().any(|of| of.zone == *zone && of.loss_stops_catalog);
        let of_catalog = if stops_catalog { ", nor has the catalog" } else { "" };
        let what = if stopped == all {
            "the cluster".to_owned()
        } else if stopped == 0 {
            "the catalog".to_owned()
        } else {
            format!("{stopped} of {all} shards")
        };
        let lacking = match stopped {
            0 => "the catalog has no majority".to_owned(),
            1 => format!("1 shard has no majority{of_catalog}"),
            _ => format!("{stopped} shards have no majority{of_catalog}"),
        };
        let finding =
            Finding::new(Warning, "zone", format!("the loss of the zone {zone} would stop {what}"))
                .evidence(format!("without {}, {lacking}", nodes.join(", ")))
                .remedy(remedy);
        (stopped > 0 || stops_catalog).then_some(finding)
    };
    zones.iter().filter_map(of_zone).collect()
}

/// The nodes that do not answer, to be appended to evidence.
fn away(cluster: &ClusterReport) -> String {
    let away = cluster.nodes.iter().filter(|node| node.state.is_silent());
    away.map(|node| format!("; {} is {}", node.id, node.state)).collect()
}
