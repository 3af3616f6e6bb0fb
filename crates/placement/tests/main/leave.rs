//! What is known before a node is drained or removed.

use ringfort_placement::{
    DesiredNodes, DrainProblem, Placement, RemovalReport, ShardPlacement, desired_placement,
    drain_problem, removal_report, survives_zone_loss,
};
use ringfort_types::{GroupId, ShardId};

use crate::support::{factor, group, id, members};

#[test]
fn a_drain_leaves_enough_nodes_for_the_replication_factor() {
    let too_few = |remaining, required| Some(DrainProblem::TooFewNodes { remaining, required });
    for (title, nodes, copies, node, expected) in [
        ("enough remain", "a b c d", 3, "a", None),
        ("too few remain", "a b c", 3, "a", too_few(2, 3)),
        ("another drain counts", "a b c d-", 3, "a", too_few(2, 3)),
        ("a node that is down cannot take replicas", "a b c d!", 3, "a", too_few(2, 3)),
        ("but it can be drained", "a b c d!", 3, "d", None),
        ("a draining node remains so", "a b c-", 3, "c", None),
        ("there were too few before", "a b", 3, "b", too_few(1, 3)),
        ("one copy of each shard", "a b", 1, "a", None),
        ("the last node", "a", 1, "a", too_few(0, 1)),
        ("unknown", "a b c d", 3, "e", Some(DrainProblem::UnknownNode)),
    ] {
        let problem = drain_problem(&members(nodes), factor(copies), &id(node));
        assert_eq!(problem, expected, "{title}");
    }
}

#[test]
fn a_removal_names_the_groups_that_suffer() {
    let shards = ["a b c", "b c d", "a c d", "a b", "c", "a b d x"];
    let placement = Placement::new(shards.iter().map(|nodes| group(nodes, nodes)).collect());
    for (title, catalog, nodes, node, under_replicated, without_quorum) in [
        ("one dead node", "a b d", "a b c! d", "c", &[0, 1, 2, 4][..], &[Some(4)][..]),
        ("the state does not matter", "a b d", "a b c d", "c", &[0, 1, 2, 4], &[Some(4)]),
        (
            "two dead nodes",
            "a b c",
            "a b! c! d",
            "b",
            &[0, 1, 3, 5],
            &[None, Some(0), Some(1), Some(3), Some(5)],
        ),
        ("a draining node is alive", "a b d", "a- b c! d", "c", &[0, 1, 2, 4], &[Some(4)]),
        ("a node without replicas", "a b d", "a b c d e!", "e", &[], &[]),
        ("the only voter of the catalog", "e", "a b c d e!", "e", &[], &[None]),
    ] {
        let catalog = group(catalog, catalog);
        let report = removal_report(&placement, &catalog, &members(nodes), factor(3), &id(node));
        let shard_group = |shard: &Option<u32>| {
            shard.map_or(GroupId::CATALOG, |shard| GroupId::of_shard(ShardId(shard)))
        };
        let expected = RemovalReport {
            under_replicated: under_replicated.iter().copied().map(ShardId).collect(),
            without_quorum: without_quorum.iter().map(shard_group).collect(),
        };
        assert_eq!(report, expected, "{title}");
    }
}

#[test]
fn a_damaged_voter_is_no_copy() {
    let mut shard = group("a b c", "a b c");
    shard.quarantine(ringfort_types::ReplicaId(1));
    let placement = Placement::new(vec![shard]);
    let catalog = ShardPlacement::new(Vec::new(), DesiredNodes::default());
    let report = removal_report(&placement, &catalog, &members("a b c!"), factor(2), &id("c"));
    assert_eq!(report.under_replicated, [ShardId(0)]);
    assert_eq!(report.without_quorum, [GroupId::of_shard(ShardId(0))]);
}

#[test]
fn the_tolerance_of_a_zones_loss_is_that_of_the_real_placement() {
    let empty = Placement::new(vec![group("", ""); 8]);
    for (nodes, tolerant) in [
        ("a/1 b/2 c/3", &[3, 4, 5][..]),
        ("a/1 b/1 c/3", &[]),
        ("a/1 b/1 c/2 d/2", &[]),
        ("a/1*900 b/1*900 c/2 d/3*1", &[3]),
        ("a/1 b/1 c/1 d/2 e/3", &[3]),
        ("a/1 b/1 c/2 d/2 e/3", &[3, 5]),
        ("a/1 b/2 c/3 d/4", &[3, 4, 5]),
    ] {
        let all = members(nodes);
        let zones = || all.as_slice().iter().map(|member| &member.zone);
        for copies in 1..=5 {
            let survives = |shard: &DesiredNodes, lost: ringfort_placement::Zone| {
                let rest = shard.nodes().iter().filter(|node| all.get(node).unwrap().zone != lost);
                2 * rest.count() > shard.nodes().len()
            };
            let shards = desired_placement(&empty, &all, factor(copies));
            let real = zones().all(|lost| shards.iter().all(|it| survives(it, lost.clone())));
            let predicted = survives_zone_loss(zones(), factor(copies));
            assert_eq!([predicted, real], [tolerant.contains(&copies); 2], "{nodes}: {copies}");
        }
    }
}
