//! Scripted failures under load: what nodes notice, and what they do about it without a command.

use std::collections::BTreeSet;

use ringfort_cluster::control::{ClusterMap, Command, SettingsChange, TaskKind};
use ringfort_node::MemberInput;
use ringfort_node::host::{Capacity, Zone};
use ringfort_status::NodeState;
use ringfort_types::{NodeNumber, ReplicaId};

use super::formed::Formed;
use super::mix::{MILLI, SECOND};
use super::node::ClusterNode;
use super::report::Count;
use super::script::{id, usual_cluster};
use super::{Run, measure_gossip, measure_scale, number};

/// A cluster that runs its failure detectors, and has spread its leaders.
fn started(seed: u64, nodes: usize, shards: u32, form: fn(Formed) -> Formed) -> Run {
    let mut run = usual_cluster(seed, nodes, shards, form);
    run.until(Run::is_upgraded);
    run.pass(3 * SECOND);
    run
}

fn set(change: SettingsChange) -> Command {
    Command::Set(change)
}

fn repair_after(millis: u64) -> Command {
    set(SettingsChange { repair_after_ms: Some(millis), ..SettingsChange::default() })
}

impl Run {
    fn map(&self) -> &ClusterMap {
        self.newest.map().expect("a map is known")
    }

    /// The replicas of all shards.
    fn replica_ids(&self) -> BTreeSet<(usize, ReplicaId)> {
        let shards = self.map().shards().iter().enumerate();
        shards
            .flat_map(|(shard, placed)| placed.replicas().iter().map(move |one| (shard, one.id)))
            .collect()
    }

    fn held_by(&self, node: usize) -> usize {
        self.replica_ids().iter().filter(|(_, id)| id.node() == number(node)).count()
    }

    fn led_by(&self, node: usize) -> usize {
        let shards = self.machines[node].process.iter().flat_map(ClusterNode::shards);
        shards.filter(|shard| shard.leads).count()
    }

    fn reason(&self, node: usize, of: usize) -> String {
        self.condition(node, of).expect("it is a member").reason
    }

    fn problems(&self, node: usize, of: usize) -> Vec<String> {
        let problems = self.condition(node, of).expect("it is a member").problems;
        problems.into_iter().map(|problem| problem.kind.to_string()).collect()
    }

    /// How often the running nodes have suspected others, and found them down.
    fn accusations(&self) -> (u64, u64) {
        let processes = self.machines.iter().filter_map(|machine| machine.process.as_ref());
        let stats = processes.map(|process| process.member().gossip_stats());
        stats.fold((0, 0), |sum, stats| (sum.0 + stats.suspicions, sum.1 + stats.failures))
    }

    fn until_true(&mut self, what: &str, condition: impl Fn(&Self) -> bool) {
        self.until(|run| condition(run).then_some(()).ok_or_else(|| format!("not yet: {what}")));
    }
}

#[test]
fn a_dead_node_is_noticed_and_its_replicas_are_rebuilt_after_the_grace_period() {
    let mut run = started(1, 5, 10, |formed| formed);
    run.command(repair_after(8_000)).unwrap();
    // Repairs do not wait for the balancer.
    run.command(set(SettingsChange { is_balancer_paused: Some(true), ..Default::default() }))
        .unwrap();
    let (before, killed) = (run.replica_ids(), run.unix_ms());
    assert_eq!(run.accusations(), (0, 0));
    run.power_off(4);
    run.await_detection(4).unwrap();
    let shown = run.condition(0, 4).unwrap();
    assert!((killed..killed + 5_000).contains(&shown.since_unix_ms.unwrap()), "{shown:?}");
    assert!(shown.reason.contains("unless it returns within"), "{shown:?}");
    run.pass(6 * SECOND);
    assert_eq!(run.replica_ids(), before, "the grace period is not over");
    run.until_true("the repair is shown", |run| {
        let process = run.machines[0].process.as_ref().unwrap();
        let mut tasks = process.tasks(run.machines[0].clock.at(run.now)).iter();
        tasks.any(|task| (task.kind, task.node) == (TaskKind::Repair, Some(NodeNumber(4))))
    });
    run.until(|run| run.holds_no_shard(4));
    run.pass(2 * SECOND);
    assert_eq!(run.map().catalog().voters().count(), 5, "no node could take its place there");
    let after = run.replica_ids();
    assert_eq!(after.len(), before.len());
    assert!(before.difference(&after).all(|(_, id)| id.node() == NodeNumber(4)), "others moved");
    assert!(run.reason(0, 4).contains("holds no data"));

    run.command(set(SettingsChange { is_balancer_paused: Some(false), ..Default::default() }))
        .unwrap();
    run.power_on(4);
    run.until_true("the node has its share again", |run| run.held_by(4) == 6);
    run.check();
}

#[test]
fn nothing_is_rebuilt_for_a_node_that_returns_in_time_or_if_repairs_are_off() {
    let mut run = started(2, 4, 4, |formed| formed.with_repair_after(10_000));
    let before = run.replica_ids();
    run.power_off(3);
    run.pass(11 * SECOND);
    run.power_on(3);
    run.until(Run::opinions_agree);
    assert!(run.command(repair_after(999)).unwrap_err().contains("at least 1000 ms"));
    run.command(repair_after(0)).unwrap();
    run.power_off(3);
    run.pass(20 * SECOND);
    assert!(run.reason(0, 3).contains("stay until it returns"));
    assert_eq!((run.replica_ids(), run.totals.of(Count::GivenUpNodes)), (before, 0));
    run.power_on(3);
    run.check();
}

/// With three live voters of five, one more failure would stop the catalog.
#[test]
fn after_two_repairs_the_catalog_tolerates_a_further_failure() {
    let mut run = started(20, 5, 5, |formed| formed.with_repair_after(1_000));
    run.power_off(4);
    run.until(|run| run.holds_no_shard(4));
    run.power_off(3);
    run.until(|run| run.holds_nothing(3).and_then(|()| run.holds_nothing(4)));
    assert_eq!(run.map().catalog().voters().count(), 3);
    run.power_off(2);
    run.pass(3 * SECOND);
    run.command(repair_after(2_000)).unwrap();
    (2..5).for_each(|node| run.power_on(node));
    run.until_true("five voters again", |run| run.map().catalog().voters().count() == 5);
    run.check();
}

#[test]
fn a_dead_node_gets_no_share_back_when_repairs_are_switched_off() {
    let mut run = started(21, 4, 4, |formed| formed.with_repair_after(1_000));
    run.power_off(3);
    run.until(|run| run.holds_nothing(3));
    run.command(repair_after(0)).unwrap();
    run.pass(3 * SECOND);
    assert!(run.map().shards().iter().all(|shard| !shard.desired().contains(&id(3))));
    run.power_on(3);
    run.until_true("the node has its share again", |run| run.held_by(3) == 3);
    run.check();
}

#[test]
fn a_repair_stops_when_the_node_returns() {
    let mut run = usual_cluster(3, 5, 10, |formed| formed.with_repair_after(1_000));
    // No copy is complete before the node is back.
    run.mix.snapshot_bytes_per_second = 256;
    run.mix.settings.snapshot_chunk_bytes = 256;
    run.mix.settings.trailing_bytes = 0;
    run.pass(10 * SECOND);
    run.fill_shards(1);
    let before = run.replica_ids();
    run.power_off(4);
    run.until_true("learners are added", |run| run.replica_ids().len() > before.len());
    run.power_on(4);
    run.until_true("the learners are removed", |run| run.replica_ids() == before);
    run.pass(5 * SECOND);
    assert_eq!(run.replica_ids(), before);
    assert_eq!(run.totals.of(Count::RepairsStopped), 1);
}

#[test]
fn a_node_that_crashes_again_and_again_is_given_up() {
    let mut run = started(4, 4, 4, |formed| formed.with_repair_after(10_000));
    for _ in 0..4 {
        run.power_off(3);
        run.pass(9 * SECOND);
        run.power_on(3);
        run.pass(2 * SECOND);
    }
    assert_eq!(run.holds_nothing(3), Ok(()), "although it runs");
    run.check();
}

/// Giving up the dead node would leave two voters, and nothing for the node to return to.
#[test]
fn without_a_spare_node_the_dead_one_keeps_its_place_until_one_joins() {
    let mut run = started(5, 3, 4, |formed| formed.with_repair_after(1_000));
    let before = run.replica_ids();
    run.power_off(2);
    run.pass(15 * SECOND);
    assert_eq!(run.replica_ids(), before);
    assert!(run.reason(0, 2).contains("add a node"));
    let new = run.join_as(3, None).unwrap();
    run.until(|run| run.holds_nothing(2));
    assert_eq!([0, 1, new].map(|node| run.held_by(node)), [4, 4, 4]);
    run.power_on(2);
    run.check();
}

#[test]
fn without_a_majority_the_advice_is_to_start_nodes_or_to_recover() {
    // The catalog has five voters. Two dead nodes stop some shards, and three stop the catalog.
    let mut run = started(19, 5, 10, |formed| formed);
    let holders = run.map().shards()[0].voters().map(|voter| usize::from(voter.id.node().0));
    let holders: Vec<_> = holders.collect();
    let asked = (0..5).find(|node| !holders.contains(node)).unwrap();
    let advice = ["unless it returns", "shards have lost their", "the cluster has lost its"];
    for (dead, advice) in holders.iter().zip(advice) {
        run.power_off(*dead);
        run.until_true(advice, |run| run.reason(asked, holders[0]).contains(advice));
    }
    assert!(run.reason(asked, holders[0]).contains("`ringfort cluster recover --help`"));
    holders.iter().for_each(|node| run.power_on(*node));
    run.check();
}

#[test]
fn a_repair_respects_zones_and_capacities() {
    let mut run = started(6, 7, 24, |mut formed| {
        let nodes =
            [("a", 100), ("a", 100), ("a", 300), ("b", 100), ("b", 100), ("c", 100), ("c", 100)];
        for (founder, (zone, capacity)) in formed.record.founders.iter_mut().zip(nodes) {
            founder.zone = Zone(zone.into());
            founder.capacity = Capacity::from_hundredths(capacity).unwrap();
        }
        formed.with_repair_after(1_000)
    });
    let others = |run: &Run| (3..7).map(|node| run.held_by(node)).collect::<Vec<_>>();
    let before = others(&run);
    run.power_off(0);
    run.until(|run| run.holds_nothing(0));
    assert_eq!(others(&run), before, "the replicas stay in their zone");
    assert_eq!(run.held_by(1) + run.held_by(2), 24);
    assert!(run.held_by(1) <= 7, "a quarter of the zone's capacity holds {}", run.held_by(1));
}

#[test]
fn a_zone_with_most_nodes_is_rebuilt_in_the_others_once_it_is_drained() {
    let mut run = started(17, 7, 6, |mut formed| {
        let zones = ["a", "a", "a", "a", "b", "b", "c"];
        for (founder, zone) in formed.record.founders.iter_mut().zip(zones) {
            founder.zone = Zone(zone.into());
        }
        formed.with_repair_after(10_000)
    });
    (0..4).for_each(|node| run.power_off(node));
    run.pass(40 * SECOND);
    assert_eq!(run.totals.of(Count::GivenUpNodes), 0);
    // The other nodes of a zone that returns have their time still.
    run.power_on(0);
    run.until_true("it is back", |run| run.reason(4, 1).contains("unless it returns"));
    run.pass(2 * SECOND);
    run.power_off(0);
    run.until_true("it is lost again", |run| run.reason(4, 1).contains("its whole zone is down"));
    assert_eq!(run.totals.of(Count::GivenUpNodes), 0);
    for node in 0..4 {
        assert!(run.reason(4, node).contains(&format!("`ringfort cluster drain {}`", id(node))));
        run.command(Command::Drain(id(node))).unwrap();
    }
    run.until(|run| (0..4).try_for_each(|node| run.holds_no_shard(node)));
    assert_eq!([4, 5, 6].map(|node| run.held_by(node)), [6, 6, 6]);
}

#[test]
fn a_second_dead_node_does_not_hand_its_replicas_to_the_first() {
    let mut run = started(18, 4, 4, |formed| formed.with_repair_after(1_000));
    run.power_off(3);
    run.until(|run| run.holds_nothing(3));
    run.power_off(1);
    run.until_true("it is given up", |run| run.map().member(number(1)).unwrap().is_given_up);
    run.pass(2 * SECOND);
    assert_eq!(run.map().vacated(), [number(3)].into());
    assert!(run.map().shards().iter().all(|shard| shard.desired().contains(&id(1))));
    assert!(run.reason(0, 1).contains("add a node"));
}

/// Its record changes when it is no longer given up, and still has the old address.
#[test]
fn a_node_that_returns_at_a_new_address_stays_reachable() {
    let mut run = started(19, 4, 4, |formed| formed.with_repair_after(1_000));
    run.power_off(3);
    run.change_address(3);
    run.until(|run| run.holds_nothing(3));
    run.power_on(3);
    run.until_true("its address is known", |run| (0..3).all(|node| run.has_address(node, 3)));
    while run.held_by(3) < 3 {
        run.must_step();
        assert!((0..3).all(|node| run.has_address(node, 3)));
        assert!(run.now < 60 * SECOND, "it does not get its share");
    }
}

#[test]
fn a_node_that_others_reach_is_not_down() {
    let mut run = started(7, 5, 4, |formed| formed.with_repair_after(1_000));
    for node in 1..4 {
        run.partition_for(vec![(node, 4), (4, node)], 30 * SECOND);
    }
    run.pass(25 * SECOND);
    assert_eq!(run.opinions_agree(), Ok(()));
    assert_eq!((run.accusations().1, run.totals.of(Count::GivenUpNodes)), (0, 0));
    run.check();
}

#[test]
fn a_broken_link_is_shown_by_a_third_node_until_it_is_mended() {
    let mut run = started(7, 3, 4, |formed| formed);
    run.partition_for(vec![(1, 2), (2, 1)], 30 * SECOND);
    run.pass(25 * SECOND);
    let shown = |run: &Run| [0, 1, 2].map(|of| run.problems(0, of));
    assert_eq!(shown(&run), [vec![], vec!["broken_link"], vec!["broken_link"]]);
    run.until_true("no problem is shown", |run| shown(run).iter().all(Vec::is_empty));
}

#[test]
fn a_node_that_sends_and_cannot_receive_is_replaced_and_harms_no_other() {
    let mut run = started(8, 4, 4, |formed| formed.with_repair_after(1_000));
    let pairs = [(0, 3), (1, 3), (2, 3)];
    run.network.begin_partition(&pairs);
    run.until(|run| {
        let given_up = run.map().members().filter(|member| member.is_given_up);
        assert!(given_up.map(|member| member.number).all(|node| node == NodeNumber(3)));
        run.holds_nothing(3)
    });
    assert_eq!(run.condition(0, 3).unwrap().state, NodeState::Down);
    run.check();
}

#[test]
fn a_node_that_was_paused_accuses_no_other() {
    let mut run = started(9, 3, 2, |formed| formed);
    run.pause_for(2, 10 * SECOND);
    run.pass(10 * SECOND);
    assert_eq!(run.condition(0, 2).unwrap().state, NodeState::Down);
    run.pass(SECOND);
    assert_eq!(run.opinions_agree(), Ok(()));
    run.pass(5 * SECOND);
    let stats = run.machines[2].process.as_ref().unwrap().member().gossip_stats();
    assert_eq!((stats.suspicions, stats.failures), (0, 0));
}

#[test]
fn a_whole_cluster_returns_at_new_addresses() {
    let mut run = started(10, 5, 4, |formed| formed);
    (0..5).for_each(|node| run.change_address(node));
    run.until(|run| run.all_up().and_then(|()| run.opinions_agree()));
    run.until_true("the records have the new addresses", |run| {
        run.map().members().all(|member| member.recorded.starts_with("host"))
    });
    run.check();
}

#[test]
fn a_node_with_a_slow_disk_loses_its_leaders_and_gets_them_back() {
    let mut run = started(11, 3, 12, |formed| formed);
    run.until_true("the node leads", |run| run.led_by(0) >= 3);
    let (began, timeouts) = (run.now, run.totals.of(Count::GivenUp));
    run.machines[0].sync_delay = 300 * MILLI;
    run.until_true("the node leads nothing", |run| run.led_by(0) == 0);
    assert!(run.now - began < 1_500 * MILLI, "{} ms", (run.now - began) / MILLI);
    run.pass(15 * SECOND);
    assert_eq!(run.led_by(0), 0);
    assert_eq!([0, 1].map(|of| run.problems(2, of)), [vec!["slow_disk"], vec![]]);
    assert_eq!((run.accusations(), run.totals.of(Count::GivenUp)), ((0, 0), timeouts));
    run.machines[0].sync_delay = 0;
    run.until_true("the node leads again", |run| run.led_by(0) >= 2);
    assert!(run.problems(2, 0).is_empty());
    run.check();
}

#[test]
fn no_leader_moves_if_all_disks_are_slow() {
    let mut run = started(12, 3, 12, |formed| formed);
    run.pass(12 * SECOND);
    let terms = |run: &Run| {
        let shards = run.machines[0].process.as_ref().unwrap().shards().into_iter();
        shards.map(|shard| shard.status.unwrap().raft.term).collect::<Vec<_>>()
    };
    let before = terms(&run);
    run.machines.iter_mut().for_each(|machine| machine.sync_delay = 300 * MILLI);
    run.pass(15 * SECOND);
    assert_eq!(run.problems(2, 0), ["slow_disk"]);
    assert_eq!(terms(&run), before);
}

#[test]
fn a_wrong_clock_is_shown_for_its_node_only() {
    let mut run = started(13, 3, 1, |formed| formed);
    let set_clock = |run: &mut Run, ahead_ms: u64| {
        let (now, unix_ms) = (run.machines[1].clock.at(run.now), run.unix_ms() + ahead_ms);
        run.machines[1]
            .process
            .as_mut()
            .unwrap()
            .handle_member(now, MemberInput::WallClock(unix_ms));
    };
    set_clock(&mut run, 90_500);
    run.pass(10 * SECOND);
    assert_eq!([0, 1, 2].map(|of| run.problems(0, of)), [vec![], vec!["clock_offset"], vec![]]);
    assert!(run.condition(2, 1).unwrap().problems[0].detail.contains("90s ahead"));
    set_clock(&mut run, 0);
    run.pass(3 * SECOND);
    assert!(run.problems(0, 1).is_empty());
}

#[test]
fn each_state_of_a_member_has_its_time() {
    let mut run = started(14, 4, 4, |formed| formed);
    let shown = |run: &Run, id: &str, state: &str, since: u64| {
        let mut conditions = run.conditions(0).into_iter();
        conditions.any(|shown| {
            (shown.node.as_str(), shown.state.as_str()) == (id, state)
                && !shown.reason.is_empty()
                && (since..=run.unix_ms()).contains(&shown.since_unix_ms.unwrap_or(0))
        })
    };
    let began = run.unix_ms();
    run.join_as(4, None).unwrap();
    run.until_true("joining", |run| shown(run, "n4", "joining", began));
    run.until_true("active", |run| shown(run, "n4", "active", began));
    let began = run.unix_ms();
    run.command(Command::Drain(id(3))).unwrap();
    run.until_true("draining", |run| shown(run, "n3", "draining", began));
    run.until(|run| run.holds_nothing(3));
    let began = run.unix_ms();
    run.power_off(2);
    run.power_off(3);
    run.until_true("suspect", |run| shown(run, "n2", "suspect", began));
    run.until_true("down", |run| shown(run, "n3", "down", began));
    run.power_on(2);
    let began = run.unix_ms();
    run.command(Command::Remove(id(3))).unwrap();
    run.until_true("left", |run| shown(run, "n3~3", "left", began));
}

#[test]
fn news_reach_all_nodes_within_ten_rounds() {
    for (change, rounds) in measure_gossip(15, 24) {
        assert!(rounds <= 10, "{change}: {rounds}");
    }
}

#[test]
fn a_cluster_finishes_a_join_a_loss_and_a_rebalancing() {
    let mut moves = Vec::new();
    measure_scale(16, 5, 20, |phase| moves.push((phase.name, phase.moves > 0)));
    assert_eq!(moves, [("steady", false), ("join", true), ("loss", true), ("rebalance", true)]);
}
