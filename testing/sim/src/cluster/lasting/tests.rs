use ringfort_cluster::control::Command;
use ringfort_raft::Role;

use super::scripts::{RULES, THREE, play};
use super::*;
use crate::cluster::node::ClusterNode;
use crate::cluster::script::id;
use crate::cluster::{Mutant, try_mutant};

fn passes(result: Result<(), Violation>) {
    result.unwrap_or_else(|violation| panic!("{violation}"));
}

#[test]
fn the_situation_of_each_rule_has_no_violation() {
    for (_, rule) in RULES {
        passes(play(rule, RunOptions::default()));
    }
}

#[test]
#[ignore = "slow: a run for each mutant"]
fn slow_the_absence_of_each_rule_is_caught() {
    for (name, rule) in RULES {
        assert!(try_mutant(Mutant::WithoutRule(rule), 0, 5, 0).caught.is_some(), "{name}");
    }
}

#[test]
fn random_lasting_faults_cause_no_violation() {
    for seed in 0..4 {
        let outcome = run_lasting(RunOptions { seed, ..RunOptions::default() });
        assert_eq!(outcome.violation, None, "seed {seed}");
    }
}

#[test]
fn balancing_among_equally_slow_nodes_is_no_flight() {
    // Five nodes lead 0, 2, 2, 0 and 2 shards. While one of them counts as slow, each of the others has a share of one shard.
    // In the second seed, the node without leaders gets its share through a chain of two transfers.
    for seed in [10_111_042, 10_700_751] {
        let outcome = run_lasting(RunOptions { seed, ..RunOptions::default() });
        assert_eq!(outcome.violation, None, "seed {seed}");
    }
}

#[test]
fn a_right_clock_is_not_blamed_when_only_a_wrong_one_is_left_to_compare_with() {
    let mut run = THREE.cluster(RunOptions::default());
    let mut scene = Scene::begin(&mut run, vec![Lasting::Clock(1, -400_000)]).unwrap();
    passes(scene.pass(10 * SECOND));
    scene.run.power_off(2);
    passes(scene.pass(GRACE));
    let clocks = scene.statuses.findings[&0].iter().filter(|it| it.check == "clock_offset");
    assert_eq!(Vec::from_iter(clocks.map(|it| it.node.as_deref())), [Some("n1")]);
}

#[test]
fn leaders_leave_a_node_whose_writes_wait_for_slow_flushes() {
    // The flushes of one node take 5 s, but its log and its probes are fast.
    let outcome = run_lasting(RunOptions { seed: 10_602_165, ..RunOptions::default() });
    assert_eq!(outcome.violation, None);
}

#[test]
fn the_death_the_pause_and_the_return_of_a_node_are_no_bad_link() {
    let mut run = THREE.cluster(RunOptions::default());
    let mut scene = Scene::begin(&mut run, Vec::new()).unwrap();
    for seconds in [2, 3, 4, 12] {
        scene.run.pause_for(1, seconds * SECOND);
        passes(scene.pass((seconds + 6) * SECOND));
        scene.run.power_off(2);
        passes(scene.pass(seconds * SECOND));
        scene.run.power_on(2);
        passes(scene.pass(6 * SECOND));
    }
    assert_eq!(scene.run.totals.of(Count::Tunnels), 0);
    assert_eq!(scene.statuses.healthy_since.len(), 3);
}

#[test]
fn shards_quiesce_without_a_silent_node_which_catches_up_when_it_returns() {
    let mut run = THREE.cluster(RunOptions::default());
    let mut scene = Scene::begin(&mut run, Vec::new()).unwrap();
    scene.run.pause_for(2, 200 * SECOND);
    passes(scene.pass(5 * SECOND));
    scene.run.time_put(0);
    passes(scene.pass(8 * SECOND));
    let wakes = |run: &Run| {
        let replicas = run.machines[..2]
            .iter()
            .flat_map(|machine| &machine.process)
            .flat_map(ClusterNode::members);
        let leaders = replicas
            .filter(|(group, _, status)| group.shard().is_some() && status.role == Role::Leader);
        Vec::from_iter(leaders.map(|(.., status)| status.quiesced.then_some(status.counters.woken)))
    };
    let before = wakes(&run);
    assert_eq!(before.iter().flatten().count(), 6, "{before:?}");
    run.pass(5 * SECOND);
    assert_eq!(wakes(&run), before);
    run.end_faults();
    passes(run.run_until(run.now + 3 * SECOND, Run::replicas_agree));
}

#[test]
fn a_backlog_in_the_connections_of_a_busy_node_moves_nothing() {
    let mut run = THREE.cluster(RunOptions::default());
    let mut scene = Scene::begin(&mut run, Vec::new()).unwrap();
    let before = scene.changes();
    scene.run.network.backlog = (2, 150 * MILLI);
    passes(scene.pass(15 * SECOND));
    assert_eq!((scene.changes(), scene.statuses.blamed), (before, Vec::new()));
}

#[test]
fn a_slow_link_is_used_again_at_once_when_its_relay_dies() {
    let mut run = THREE.cluster(RunOptions::default());
    let mut scene = Scene::begin(&mut run, vec![Lasting::SlowLink(1, 2, 80 * MILLI)]).unwrap();
    passes(scene.pass(20 * SECOND));
    assert_eq!(run.network.relay(1, 2), Some(0));
    run.power_off(0);
    run.pass(150 * MILLI);
    assert_eq!([run.network.relay(1, 2), run.network.relay(2, 1)], [None; 2]);
}

#[test]
fn a_slow_node_that_is_suspect_now_and_then_receives_no_leaders() {
    let mut run = THREE.cluster(RunOptions::default());
    let mut scene = Scene::begin(&mut run, vec![Lasting::SlowNetwork(0, 1_400 * MILLI)]).unwrap();
    passes(scene.pass(GRACE));
    let before = scene.terms();
    passes(scene.pass(GRACE));
    assert_eq!(scene.terms(), before);
}

#[test]
fn a_cordoned_node_leads_nothing_until_it_is_uncordoned() {
    let mut run = THREE.cluster(RunOptions::default());
    Scene::begin(&mut run, Vec::new()).unwrap();
    for (is_cordoned, leaders) in [(true, 0), (false, 2)] {
        run.command(Command::Cordon { node: id(2), is_cordoned }).unwrap();
        run.pass(10 * SECOND);
        assert_eq!(run.report_of(0).unwrap().nodes[2].leaders, leaders);
    }
}

#[test]
fn a_node_that_misses_a_few_writes_of_quiesced_groups_needs_no_snapshot() {
    let mut run = THREE.cluster(RunOptions::default());
    Scene::begin(&mut run, Vec::new()).unwrap();
    // The dead node has to be a follower that has answered its leaders.
    run.command(Command::Cordon { node: id(2), is_cordoned: true }).unwrap();
    run.pass(SECOND);
    run.power_off(2);
    for _ in 0..3 {
        run.pass(7 * SECOND);
        run.time_put(0);
    }
    run.power_on(2);
    run.until_settled();
    let replicas =
        run.machines.iter().flat_map(|machine| &machine.process).flat_map(ClusterNode::members);
    assert_eq!(replicas.map(|(.., status)| status.counters.snapshots_begun).sum::<u64>(), 0);
}

#[test]
fn a_stuck_node_that_a_majority_needs_can_be_drained() {
    let mut run = Shape { nodes: 5, ..THREE }.cluster(RunOptions::default());
    let dying = [3, 4].map(|node| Lasting::Reads(node, 1_500 * MILLI, Files::All));
    passes(Scene::begin(&mut run, dying.into()).unwrap().pass(GRACE));
    let report = run.report_of(0).unwrap();
    assert!(
        report
            .shards
            .iter()
            .any(|shard| ringfort_status::health::copies::working(&report, shard) == 1)
    );
    run.command(Command::Drain(id(4))).unwrap();
    run.pass(10 * SECOND);
    let report = run.report_of(0).unwrap();
    assert!(
        report
            .shards
            .iter()
            .all(|shard| ringfort_status::health::copies::working(&report, shard) > 1)
    );
}

#[test]
fn a_link_that_is_reset_every_few_seconds_gets_a_relay() {
    let mut run = THREE.cluster(RunOptions::default());
    Scene::begin(&mut run, Vec::new()).unwrap();
    for _ in 0..6 {
        run.reset_direct(1, 2);
        run.pass(3 * SECOND);
    }
    assert_eq!(run.network.relay(1, 2), Some(0));
}

#[test]
fn a_repaired_link_between_sites_is_used_again_although_the_detour_is_faster() {
    let mut run = Shape { has_sites: true, ..THREE }.cluster(RunOptions::default());
    run.mix.site_delays = [5, 50, 5].map(|millis| millis * MILLI);
    passes(Scene::begin(&mut run, vec![Lasting::Broken(0, 2)]).unwrap().pass(10 * SECOND));
    assert_eq!(run.network.relay(0, 2), Some(1));
    run.end_faults();
    run.pass(40 * SECOND);
    assert_eq!(run.network.relay(0, 2), None);
}

#[test]
fn a_node_whose_network_was_slow_leaves_its_detour_although_the_detour_is_faster() {
    let mut run = Shape { nodes: 4, has_sites: true, ..THREE }.cluster(RunOptions::default());
    run.mix.site_delays = [5, 50, 5].map(|millis| millis * MILLI);
    let mut scene = Scene::begin(&mut run, vec![Lasting::SlowNetwork(0, 300 * MILLI)]).unwrap();
    passes(scene.pass(20 * SECOND));
    // Either end may be the first to find the link slow.
    let relay = |run: &Run| run.network.relay(0, 2).or(run.network.relay(2, 0));
    assert_eq!(relay(scene.run), Some(1));
    scene.run.end_faults();
    passes(scene.pass(45 * SECOND));
    assert_eq!((relay(scene.run), scene.statuses.healthy_since.len()), (None, 4));
}

#[test]
fn a_detour_between_distant_nodes_ends_when_the_nodes_get_their_own_zones() {
    use ringfort_cluster::control::{Command, NodeChange};

    use crate::cluster::{script::id, sites::zone_of};

    let mut run = THREE.cluster(RunOptions::default());
    let mut scene = Scene::begin(&mut run, vec![Lasting::SlowLink(0, 2, 100 * MILLI)]).unwrap();
    passes(scene.pass(60 * SECOND));
    assert!(scene.statuses.healthy_since.is_empty());
    for node in 0..3 {
        let change = NodeChange { node: id(node), zone: Some(zone_of(node)), capacity: None };
        scene.run.command(Command::SetNode(change)).unwrap();
    }
    passes(scene.pass(60 * SECOND));
    assert_eq!(scene.statuses.healthy_since.len(), 3);
}

#[test]
fn a_node_that_is_too_late_for_cuts_degrades_the_cluster() {
    let mut run = THREE.cluster(RunOptions::default());
    let mut scene = Scene::begin(&mut run, vec![Lasting::Throttled(2, 160 * MILLI)]).unwrap();
    passes(scene.pass(15 * SECOND));
    assert!(scene.statuses.healthy_since.is_empty());
}

#[test]
fn no_voter_returns_to_a_stuck_node_that_seems_well_while_it_is_empty() {
    let shape = Shape { nodes: 4, repairs: true, is_idle: false, ..THREE };
    let mut run = shape.cluster(RunOptions::default());
    passes(
        Scene::begin(&mut run, vec![Lasting::Syncs(0, 1_300 * MILLI, Files::Log)])
            .unwrap()
            .pass(SECOND),
    );
    run.until(|run| run.holds_no_shard(0));
    for _ in 0..50 {
        run.pass(SECOND);
        let mut replicas =
            run.report_of(1).unwrap().shards.into_iter().flat_map(|shard| shard.replicas);
        assert!(replicas.all(|replica| replica.node != "n0" || !replica.role.votes()));
    }
}

#[test]
fn cuts_adapt_within_seconds_when_all_links_become_slow() {
    let mut run = Shape { nodes: 6, ..THREE }.cluster(RunOptions::default());
    let faults = (0..6).map(|node| Lasting::SlowNetwork(node, 85 * MILLI)).collect();
    let mut scene = Scene::begin(&mut run, faults).unwrap();
    passes(scene.pass(8 * SECOND));
    assert!(scene.try_everything().unwrap().is_empty());
    assert!(scene.run.now < scene.tried + 5 * SECOND, "the first cut has failed");
}

#[test]
fn a_short_detour_to_a_distant_site_makes_its_other_links_no_slow_links() {
    let shape = Shape { nodes: 6, has_sites: true, ..THREE };
    let mut run = shape.cluster(RunOptions::default());
    run.mix.site_delays = [5, 38, 3].map(|ms| ms * MILLI);
    let mut scene = Scene::begin(&mut run, vec![Lasting::Broken(2, 0)]).unwrap();
    passes(scene.pass(20 * SECOND));
    assert_eq!([2, 5].map(|to| run.network.relay(0, to).is_some()), [true, false]);
}

#[test]
fn links_that_are_all_too_slow_degrade_the_cluster_until_the_election_timeout_suits_them() {
    let mut run = THREE.cluster(RunOptions::default());
    let faults = (0..3).map(|node| Lasting::SlowNetwork(node, 150 * MILLI)).collect();
    let mut scene = Scene::begin(&mut run, faults).unwrap();
    passes(scene.pass(15 * SECOND));
    assert!(scene.statuses.healthy_since.is_empty());
    scene.run.command(crate::cluster::sites::set_timing(200, 3_000)).unwrap();
    passes(scene.pass(5 * SECOND));
    assert_eq!(scene.statuses.healthy_since.len(), 3);
}

#[test]
fn the_slowest_links_that_count_as_healthy_serve_every_request() {
    let mut run = THREE.cluster(RunOptions::default());
    let faults = (0..3).map(|node| Lasting::SlowNetwork(node, 120 * MILLI)).collect();
    let mut scene = Scene::begin(&mut run, faults).unwrap();
    passes(scene.pass(GRACE + SECOND));
    assert_eq!(scene.statuses.healthy_since.len(), 3);
    passes(scene.judge(&mut Vec::new()));
    passes(scene.survives(0));
}
