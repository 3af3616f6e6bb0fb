//! Scripted changes of a cluster under load: failures that other systems had. No other faults occur.

use ringfort_cluster::control::{
    CATALOG_FILE, Command, NodeChange, SettingsChange, TaskKind, TaskState,
};
use ringfort_disk::{Disk, DiskOperation, FileName};
use ringfort_node::host::{Capacity, MemberState, ReplicationFactor, Zone};
use ringfort_raft::ReplicationState;
use ringfort_sim_disk::{PowerLoss, SimDisk};
use ringfort_types::GroupId;

use super::Run;
use super::mix::{MILLI, SECOND};
use super::node::ClusterNode;
use super::report::Count;
use super::script::{TIMEOUT, cluster, id};

fn replicas(factor: u8) -> Command {
    let replication_factor = ReplicationFactor::new(factor).ok();
    Command::Set(SettingsChange { replication_factor, ..SettingsChange::default() })
}

#[test]
fn clients_try_removed_nodes_until_the_faults_end() {
    let mut run = cluster(1, 4, 3, 4);
    run.pass(5 * SECOND);
    run.command(Command::Drain(id(0))).unwrap();
    run.until(|run| run.holds_nothing(0));
    run.power_off(0);
    run.pass(6 * SECOND);
    run.command(Command::Remove(id(0))).unwrap();
    assert_eq!(run.nodes_to_try(), [0, 1, 2, 3]);
    run.heal().unwrap();
    assert_eq!(run.nodes_to_try(), [1, 2, 3]);
}

/// It has forgotten what it voted for and acknowledged since the backup.
#[test]
fn a_removed_node_that_returns_with_an_old_backup_takes_no_part() {
    let mut run = cluster(1, 4, 3, 4);
    run.pass(5 * SECOND);
    let mut backup = run.machines[0].disk.clone();
    backup.power_loss(PowerLoss::KeepAll);
    run.command(Command::Drain(id(0))).unwrap();
    run.until(|run| run.holds_nothing(0));
    let refused = run.command(Command::Remove(id(0))).unwrap_err();
    assert!(refused.contains("still runs"), "{refused}");
    run.power_off(0);
    run.pass(6 * SECOND);
    run.command(Command::Remove(id(0))).unwrap();
    run.until_settled();
    run.machines[0].disk = backup;
    run.power_on(0);
    for node in 1..4 {
        run.pass(2 * SECOND);
        run.end_process(node, false);
    }
    run.pass(10 * SECOND);
    let process = run.machines[0].process.as_ref().expect("it runs");
    assert!(process.shards().iter().any(|shard| shard.status.is_some()), "it has its replicas");
    assert!(process.shards().iter().all(|shard| !shard.leads));
    run.check();
}

#[test]
fn all_replicas_agree_on_the_members_after_each_change_and_restart() {
    let mut run = cluster(2, 1, 1, 2);
    let groups: Vec<_> = (0..=2).map(GroupId).collect();
    let check = |run: &mut Run| {
        run.until_settled();
        for machine in &mut run.machines {
            // Newcomers and restarted replicas get the members from a snapshot.
            machine.process.iter_mut().for_each(|process| process.want_flush(&groups));
        }
        run.pass(SECOND);
        for node in 0..run.machines.len() {
            run.end_process(node, true);
        }
        run.until(Run::all_up);
        run.until_settled();
    };
    run.pass(2 * SECOND);
    run.command(replicas(3)).unwrap_err();
    for name in 1..5 {
        run.join_as(name, None).unwrap();
        check(&mut run);
    }
    for factor in [3, 5, 1, 3] {
        run.command(replicas(factor)).unwrap();
        check(&mut run);
    }
    run.command(Command::Drain(id(0))).unwrap();
    check(&mut run);
    run.check();
}

/// The new node has the address and the id of the dead one.
#[test]
fn with_one_of_five_nodes_dead_a_replacement_joins_at_once() {
    let mut run = cluster(3, 5, 5, 3);
    run.pass(15 * SECOND);
    run.power_off(4);
    // As long as the node may be alive, it is not replaced.
    let refused = run.join_as(4, Some(4)).unwrap_err();
    assert!(refused.contains("n4 runs"), "{refused}");
    run.pass(6 * SECOND);
    assert_eq!(run.join_as(4, Some(4)), Ok(5));
    run.until_settled();
    run.check();
}

/// The feature level cannot rise without them.
#[test]
fn two_nodes_that_were_lost_before_their_versions_were_known_can_be_replaced() {
    let mut run = cluster(11, 5, 5, 2);
    run.power_off(1);
    run.power_off(3);
    run.pass(10 * SECOND);
    assert_eq!(run.join_as(1, Some(1)), Ok(5));
    assert_eq!(run.join_as(3, Some(3)), Ok(6));
    run.until_settled();
    run.check();
}

/// It holds nothing, so the cluster can change completely without it. If it moves, the new members have to search for it.
#[test]
fn a_node_catches_up_after_all_members_that_it_knows_were_removed() {
    for has_moved in [false, true] {
        let mut run = cluster(9, 2, 1, 2);
        run.pass(3 * SECOND);
        run.command(Command::Drain(id(1))).unwrap();
        run.until(|run| run.holds_nothing(1));
        run.power_off(1);
        assert_eq!(run.join_as(2, None), Ok(2));
        run.command(Command::Drain(id(0))).unwrap();
        run.until(|run| run.holds_nothing(0));
        run.power_off(0);
        run.pass(6 * SECOND);
        run.command(Command::Remove(id(0))).unwrap();
        if has_moved {
            run.change_address(1);
        }
        run.power_on(1);
        run.until(|run| has_newest_map(run, 1));
        run.check();
    }
}

/// Without its copy of the catalog, a single founder knows only itself.
#[test]
fn a_founder_that_has_lost_its_copy_of_the_catalog_catches_up() {
    let mut run = cluster(10, 1, 1, 2);
    run.pass(3 * SECOND);
    assert_eq!(run.join_as(1, None), Ok(1));
    run.command(Command::Drain(id(0))).unwrap();
    run.until(|run| run.holds_nothing(0));
    run.power_off(0);
    run.machines[0].disk.execute(&DiskOperation::Delete(FileName::new(CATALOG_FILE))).unwrap();
    run.power_on(0);
    run.until(|run| has_newest_map(run, 0));
    run.check();
}

fn has_newest_map(run: &Run, node: usize) -> Result<(), String> {
    let own = run.machines[node].process.as_ref().map(|process| process.map().epoch());
    let newest = run.newest.map().map(|map| map.epoch());
    if own == newest { Ok(()) } else { Err(format!("node {node} has {own:?}, not {newest:?}")) }
}

/// The empty node and the lagging one are a majority, and neither has the latest writes.
#[test]
fn an_empty_node_and_a_lagging_one_elect_no_leader() {
    let mut run = cluster(4, 3, 3, 2);
    run.pass(5 * SECOND);
    run.power_off(2);
    run.pass(5 * SECOND);
    run.power_off(0);
    run.power_off(1);
    run.machines[1].disk = SimDisk::new(1);
    run.machines[1].damaged = true;
    run.power_on(1);
    run.power_on(2);
    let until = run.now + 20 * SECOND;
    while run.now < until {
        run.must_step();
        let running = run.machines.iter().filter_map(|machine| machine.process.as_ref());
        let leads = running.flat_map(ClusterNode::shards).any(|shard| shard.leads);
        assert!(!leads, "a leader without the latest writes");
    }
    run.power_on(0);
    run.until_settled();
    run.check();
}

#[test]
fn replicas_follow_a_changed_zone_and_capacity() {
    let mut run = cluster(7, 5, 3, 12);
    run.pass(3 * SECOND);
    let held = |run: &Run, node: usize| {
        let shards = run.newest.map().expect("a map is known").shards().iter();
        shards.filter(|shard| shard.voters().any(|voter| voter.node == id(node))).count()
    };
    let set = |run: &mut Run, node, zone: Option<&str>, capacity| {
        let zone = zone.map(|zone| Zone(zone.into()));
        run.command(Command::SetNode(NodeChange { node: id(node), zone, capacity })).unwrap();
    };
    // Each shard gets a replica in each of three zones.
    for (node, zone) in ["a", "b", "c", "c", "c"].into_iter().enumerate() {
        set(&mut run, node, Some(zone), None);
    }
    run.until(|run| match [0, 1].map(|node| held(run, node)) {
        [12, 12] => Ok(()),
        held => Err(format!("the only nodes of their zones hold {held:?} shards")),
    });
    set(&mut run, 4, None, Capacity::from_hundredths(1_000).ok());
    run.until(|run| match held(run, 4) {
        9.. => Ok(()),
        held => Err(format!("the largest node of its zone holds {held} shards")),
    });
    run.until_settled();
    run.check();
}

#[test]
fn a_join_makes_progress_while_other_changes_go_on() {
    let mut run = cluster(5, 4, 3, 8);
    run.pass(3 * SECOND);
    let node = run.join_as(4, None).unwrap();
    let is_joining = |run: &Run| {
        let map = run.newest.map().expect("a map is known");
        map.members().any(|member| usize::from(member.number.0) == node && member.is_joining)
    };
    let mut changes = 0;
    while is_joining(&run) || changes == 0 {
        assert!(changes < 40, "the node does not get its share");
        run.command(Command::Drain(id(changes % 2))).unwrap();
        run.pass(SECOND);
        run.command(Command::CancelDrain(id(changes % 2))).unwrap();
        run.pass(500 * MILLI);
        changes += 1;
    }
    run.until_settled();
    run.check();
}

/// At this rate, a snapshot takes longer than any timeout, and every restart interrupts some.
#[test]
fn a_drain_under_a_bandwidth_limit_resumes_and_completes() {
    let mut run = cluster(6, 4, 3, 2);
    run.mix.value_bytes = 4_000;
    run.mix.snapshot_bytes_per_second = 8 << 10;
    run.mix.settings.trailing_bytes = 0;
    run.pass(20 * SECOND);
    run.fill_shards(3);
    run.command(Command::Drain(id(1))).unwrap();
    for _ in 0..3 {
        run.pass(3 * SECOND);
        for node in 0..4 {
            run.end_process(node, false);
        }
    }
    assert!(run.totals.of(Count::SnapshotsInterrupted) > 0);
    run.until(|run| run.holds_nothing(1));
    run.until_settled();
    run.check();
}

#[test]
fn a_second_drain_takes_the_first_one_into_account() {
    let mut run = cluster(7, 5, 3, 4);
    run.pass(3 * SECOND);
    run.command(Command::Drain(id(1))).unwrap();
    run.command(Command::Drain(id(2))).unwrap();
    let refused = run.command(Command::Drain(id(3))).unwrap_err();
    assert!(refused.contains("add a node first"), "{refused}");
    run.until(|run| run.holds_nothing(1).and_then(|()| run.holds_nothing(2)));
    run.until_settled();
    run.check();
}

/// The catalog is a role too: a node that still holds a copy must not be stopped for good.
#[test]
fn a_node_can_be_stopped_only_when_it_holds_nothing() {
    let mut run = cluster(8, 4, 3, 4);
    run.pass(3 * SECOND);
    run.command(Command::Drain(id(0))).unwrap();
    let shown_as_done = |run: &Run| {
        run.machines.iter().any(|machine| {
            let tasks = machine.process.as_ref().map(|node| node.tasks(machine.clock.at(run.now)));
            let mut tasks = tasks.into_iter().flatten();
            tasks.any(|task| task.kind == TaskKind::Drain && task.state == TaskState::Done)
        })
    };
    let until = run.now + TIMEOUT;
    while !shown_as_done(&run) {
        assert!(run.now < until, "the drain does not end");
        run.pass(100 * MILLI);
    }
    assert_eq!(run.holds_nothing(0), Ok(()));
    let map = run.newest.map().expect("a map is known");
    let drained = map.member_by_id(&id(0)).expect("it is a member");
    assert_eq!(drained.state, MemberState::Draining);
    run.check();
}

/// Both ends have to notice that the transfer continues, and that it is complete.
#[test]
fn a_snapshot_that_stalls_is_completed() {
    let mut run = cluster(9, 4, 3, 1);
    run.mix.value_bytes = 4_000;
    run.mix.snapshot_bytes_per_second = 16 << 10;
    run.mix.settings.trailing_bytes = 0;
    run.pass(20 * SECOND);
    run.command(Command::Drain(id(1))).unwrap();
    let is_under_way = |run: &Run| {
        let running = run.machines.iter().filter_map(|machine| machine.process.as_ref());
        let groups = running.flat_map(ClusterNode::members);
        let mut states = groups.flat_map(|(_, _, status)| status.peers);
        states.any(|peer| matches!(peer.state, ReplicationState::Snapshot { offset: 1.., .. }))
    };
    let until = run.now + TIMEOUT;
    while !is_under_way(&run) {
        assert!(run.now < until, "no snapshot is sent");
        run.must_step();
    }
    let pairs = (0..4).flat_map(|from| (0..4).map(move |to| (from, to)));
    run.partition_for(pairs.filter(|(from, to)| from != to).collect(), 5 * SECOND);
    run.until(|run| run.holds_nothing(1));
    run.until_settled();
    assert!(!is_under_way(&run));
    let running = run.machines.iter().filter_map(|machine| machine.process.as_ref());
    let mut groups = running.flat_map(ClusterNode::members);
    assert!(groups.all(|(_, _, status)| status.staged.is_none()));
    drop(groups);
    run.check();
}
