//! Compares what operators are told with what the cluster then does.

use ringfort_cluster::control::Command;
use ringfort_node::{CatchUp, PeerReports};
use ringfort_status::cordon::{Progress, progress};

use super::scripts::THREE;
use super::*;
use crate::cluster::impairments::HANGS;
use crate::cluster::number;
use crate::cluster::script::id;

#[test]
fn the_removal_of_a_lost_node_is_advised_only_if_the_cluster_accepts_it() {
    for count in [1, 2] {
        let mut run = Shape { nodes: 5, ..THREE }.cluster(RunOptions::default());
        let mut scene = Scene::begin(&mut run, Vec::new()).unwrap();
        let voters = scene.run.newest.map().unwrap().shards()[0].voters();
        let lost = Vec::from_iter(voters.map(|voter| usize::from(voter.id.node().0)).take(count));
        lost.iter().for_each(|node| scene.run.power_off(*node));
        scene.pass(6 * SECOND).unwrap();
        // A task that waits has a remedy of its own.
        scene.run.command(Command::Drain(id(lost[0]))).unwrap();
        scene.pass(3 * SECOND).unwrap();
        let mut findings = scene.statuses.findings.values().flatten();
        let is_advised = findings.any(|finding| finding.remedy.contains("cluster remove"));
        let is_accepted = run.command(Command::Remove(id(lost[0]))).is_ok();
        assert_eq!([is_advised, is_accepted], [count == 1; 2], "{count} nodes are lost");
    }
}

#[test]
fn nodes_without_a_replica_of_the_catalog_also_see_that_a_cordon_is_done() {
    let mut run = Shape { nodes: 4, ..THREE }.cluster(RunOptions::default());
    Scene::begin(&mut run, Vec::new()).unwrap();
    let catalog = run.report_of(0).unwrap().catalog;
    assert_eq!(catalog.voters.len(), 3);
    let leader = catalog.leader.unwrap();
    let node = ringfort_types::NodeId::parse(&leader).unwrap();
    run.command(Command::Cordon { node, is_cordoned: true }).unwrap();
    run.pass(5 * SECOND);
    for node in 0..4 {
        assert_eq!(progress(&run.report_of(node).unwrap(), &leader), Progress::Done, "node {node}");
    }
}

#[test]
fn a_stuck_node_counts_neither_as_caught_up_nor_for_the_removal_of_another_node() {
    let mut run = Shape { nodes: 5, ..THREE }.cluster(RunOptions::default());
    let mut scene = Scene::begin(&mut run, Vec::new()).unwrap();
    let voters = scene.run.newest.map().unwrap().shards()[0].voters();
    let nodes = Vec::from_iter(voters.map(|voter| usize::from(voter.id.node().0)));
    let (stuck, lost, sound) = (nodes[0], nodes[1], nodes[2]);
    let says_stuck = |run: &Run, node: usize| {
        let (process, mut catch_up) =
            (run.machines[node].process.as_ref().unwrap(), CatchUp::default());
        catch_up.handle_member(process.member());
        catch_up.check(number(node), process.map(), PeerReports::Current).detail.contains("stuck")
    };
    scene.begin_faults(vec![Lasting::Syncs(stuck, HANGS, Files::All)]);
    scene.run.power_off(lost);
    scene.pass(GRACE).unwrap();
    assert!(says_stuck(scene.run, stuck) && !says_stuck(scene.run, sound));
    assert!(scene.statuses.findings[&sound].iter().all(|it| !it.remedy.contains("cluster remove")));
    let refusal = run.command(Command::Remove(id(lost))).unwrap_err();
    assert!(refusal.contains("down or stuck"), "{refusal}");
    // Now most nodes are stuck or down.
    run.power_off(sound);
    run.pass(8 * SECOND);
    assert!(!says_stuck(&run, stuck));
}
