//! Full disks: a shard grows only while a quorum of its nodes has disk space.

use std::time::Duration;

use bytes::Bytes;
use ringfort_cluster::NodeRoom;
use ringfort_cluster::control::CreatedGroups;
use ringfort_log::{Headroom, LogOptions};
use ringfort_node::host::Settings;
use ringfort_node::{EvictionState, Memory, MemoryShare, Space};
use ringfort_proto::peer::{Consensus, consensus::Body};
use ringfort_request::{Code, Condition, Identity, Operation, Refusal, Write};
use ringfort_sim_node::{SimNode, SimNodeOptions};
use ringfort_types::{Key, NodeNumber, Outcome};

use super::listings::send_placements;
use super::{SHARDS, Trio, node_options, settings};
use crate::support::{Requests, context, shard_of};

/// Gives all nodes the placements, and the first shard a leader. Returns the leader and the other two.
pub(super) fn begin(seed: u64) -> (Trio, u16, [u16; 2]) {
    let mut trio = Trio::new(seed);
    send_placements(&mut trio);
    let leader = trio.elect(SHARDS[0]);
    let mut others = (0..3).filter(|node| *node != leader);
    let others = [others.next().unwrap(), others.next().unwrap()];
    (trio, leader, others)
}

/// Sets how many bytes a node may grow, and waits until it has announced that.
pub(super) fn set_space(trio: &mut Trio, node: u16, bytes: u64) {
    trio.node(node).worker().budgets().set_growth_max(bytes);
    trio.run(Duration::from_millis(60));
}

pub(super) fn write(trio: &mut Trio, leader: u16, operation: Operation) -> Result<(), Refusal> {
    let (now, id) = (trio.now, trio.writes + 1);
    trio.writes = id;
    let key = operation.key().clone();
    let write = Write { operation, identity: Identity::None };
    trio.node(leader).worker().write(now, &context(now), &write, id)?;
    trio.asked.insert(id, key.clone());
    trio.settle();
    assert_eq!(trio.answered.last(), Some(&key), "an accepted write is committed");
    Ok(())
}

pub(super) fn a_key() -> Key {
    let name = |number: u64| Key::new(format!("key-{number}")).unwrap();
    (0..).map(name).find(|key| shard_of(key) == SHARDS[0]).unwrap()
}

/// Puts a new key of the first shard, because a full node still accepts small overwrites.
pub(super) fn put(trio: &mut Trio, leader: u16, bytes: usize) -> Result<(), Refusal> {
    let mut names = (0..).map(|number| Key::new(format!("{}-{number}", trio.writes)).unwrap());
    let key = names.find(|key| shard_of(key) == SHARDS[0]).unwrap();
    let value = Bytes::from(vec![7; bytes]);
    write(trio, leader, Operation::Put { key, value, ttl: None, condition: Condition::Always })
}

pub(super) fn refused(answer: Result<(), Refusal>) -> String {
    let refusal = answer.unwrap_err();
    assert_eq!((refusal.code, refusal.outcome), (Code::StorageFull, Some(Outcome::NotApplied)));
    refusal.detail.into_owned()
}

#[test]
fn a_shard_grows_while_a_quorum_of_disks_has_space() {
    let (mut trio, leader, [one, other]) = begin(70);
    put(&mut trio, leader, 100).unwrap();
    set_space(&mut trio, one, 0);
    put(&mut trio, leader, 100).unwrap();
    set_space(&mut trio, other, 0);
    let detail = refused(put(&mut trio, leader, 100));
    assert!(detail.contains(&format!("node {one} is full and node {other} is full")), "{detail}");
    assert!(!trio.node(leader).worker().budgets().set_growth_max(u64::MAX), "this disk has space");
    write(&mut trio, leader, Operation::Delete { key: a_key(), condition: Condition::Always })
        .unwrap();
    write(&mut trio, leader, Operation::Get { key: a_key() }).unwrap();
    // Writes work again without further action.
    set_space(&mut trio, one, 1 << 20);
    put(&mut trio, leader, 100).unwrap();
    // The leader's own disk must have space, whatever the others have.
    set_space(&mut trio, other, 1 << 20);
    set_space(&mut trio, leader, 0);
    let detail = refused(put(&mut trio, leader, 100));
    assert!(detail.contains("the disk is full"), "{detail}");
}

#[test]
fn admitted_puts_use_up_the_space_of_other_nodes() {
    let (mut trio, leader, others) = begin(71);
    for node in others {
        set_space(&mut trio, node, 10_000);
    }
    // While some space is left, it is announced once a second.
    trio.run(Duration::from_secs(1));
    for _ in 0..4 {
        put(&mut trio, leader, 1_000).unwrap();
    }
    refused(put(&mut trio, leader, 1_000));
    // Each disk has some space, and the refusal still names the full disks.
    assert_eq!(trio.node(leader).look().full_nodes(), others.map(NodeNumber));
    put(&mut trio, leader, 100).unwrap();
    // They repeat their announcements, which their hosts have not measured again.
    trio.run(Duration::from_millis(1_100));
    put(&mut trio, leader, 1_000).unwrap();
    for node in others {
        set_space(&mut trio, node, 1 << 20);
    }
    trio.run(Duration::from_secs(1));
    assert!(trio.node(leader).look().full_nodes().is_empty());
}

#[test]
fn puts_are_accepted_with_one_node_down_while_the_others_have_space() {
    let (mut trio, leader, [one, _]) = begin(72);
    set_space(&mut trio, one, 0);
    trio.kill(one);
    trio.run(Duration::from_secs(2));
    let leads = trio.elect(SHARDS[0]);
    assert_eq!(leads, leader);
    put(&mut trio, leader, 100).unwrap();
}

/// The last announcement of a node that is down must not count for a quorum.
#[test]
fn the_space_of_a_node_that_is_down_does_not_count() {
    let (mut trio, leader, [one, other]) = begin(73);
    trio.kill(one);
    trio.run(Duration::from_secs(6));
    assert_eq!(trio.elect(SHARDS[0]), leader);
    put(&mut trio, leader, 100).unwrap();
    set_space(&mut trio, other, 0);
    let detail = refused(put(&mut trio, leader, 100));
    assert!(detail.contains(&format!("node {one} does not answer")), "{detail}");
    set_space(&mut trio, other, 1 << 20);
    put(&mut trio, leader, 100).unwrap();
}

#[test]
fn a_full_leader_hands_over_to_a_replica_with_space() {
    let (mut trio, leader, [one, other]) = begin(75);
    set_space(&mut trio, one, 0);
    set_space(&mut trio, leader, 0);
    trio.run(Duration::from_millis(500));
    assert_eq!(trio.leader(SHARDS[0]), Some(leader), "a flush may return the space");
    trio.run(Duration::from_millis(700));
    assert_eq!(SHARDS.map(|shard| trio.leader(shard)), [Some(other); 2]);
    set_space(&mut trio, one, 1 << 30);
    put(&mut trio, other, 100).unwrap();
}

#[test]
fn a_full_leader_does_not_hand_over_to_a_replica_that_lags() {
    let (mut trio, leader, [one, other]) = begin(76);
    set_space(&mut trio, other, 0);
    trio.tamper = Some(Box::new(move |_, to, frame| {
        let is_append = |message: &Consensus| matches!(message.body, Some(Body::Append(_)));
        frame.consensus.retain(|message| to.0 != one || !is_append(message));
        true
    }));
    put(&mut trio, leader, 100).unwrap();
    set_space(&mut trio, leader, 0);
    for _ in 0..15 {
        trio.run(Duration::from_millis(200));
        delete(&mut trio, leader).unwrap();
    }
    trio.tamper = None;
    trio.until("it has caught up, and leads", |trio| trio.leader(SHARDS[0]) == Some(one));
}

#[test]
fn if_all_disks_are_full_leaders_stay_while_their_logs_take_deletes() {
    let (mut trio, leader, [one, other]) = begin(77);
    (0..3).for_each(|node| set_space(&mut trio, node, 0));
    trio.run(Duration::from_secs(8));
    assert_eq!(trio.leader(SHARDS[0]), Some(leader));
    delete(&mut trio, leader).unwrap();
    for node in [one, leader] {
        trio.node(node).worker().budgets().handle_headroom(Headroom::Exhausted);
        trio.run(Duration::from_millis(60));
    }
    assert_eq!(trio.leader(SHARDS[0]), Some(other));
    trio.node(one).worker().budgets().handle_headroom(Headroom::Short);
    delete(&mut trio, other).unwrap();
}

/// A shard that only this node misses would take it out of service.
#[test]
fn a_shard_that_needs_a_full_log_has_lost_its_majority_for_both_nodes() {
    let (mut trio, stopped, [intact, full]) = begin(80);
    trio.node(full).worker().budgets().handle_headroom(Headroom::Exhausted);
    trio.run(Duration::from_millis(60));
    trio.tamper = Some(Box::new(move |from, to, frame| {
        // The simulated log has space, so the entries are kept from it.
        let is_append = |message: &Consensus| matches!(message.body, Some(Body::Append(_)));
        frame.consensus.retain(|message| !is_append(message));
        from.0 != stopped && to.0 != stopped
    }));
    trio.run(Duration::from_secs(10));
    for node in [intact, full] {
        let reach = trio.node(node).look().reach(|other| other.0 != stopped);
        assert!(reach.lost > 0 && reach.missed == 0, "node {node}: {reach:?}");
    }
}

#[test]
fn a_node_that_evicts_keeps_its_leaderships_until_no_key_is_left() {
    let (mut trio, leader, _) = begin(78);
    trio.node(leader).worker().budgets().set_eviction(EvictionState::On, true, u64::MAX);
    set_space(&mut trio, leader, 0);
    trio.run(Duration::from_secs(3));
    assert_eq!(trio.leader(SHARDS[0]), Some(leader));
    trio.node(leader).worker().budgets().set_eviction(EvictionState::NoKeys, true, u64::MAX);
    trio.run(Duration::from_secs(2));
    assert_ne!(trio.elect(SHARDS[0]), leader);
}

#[test]
fn other_nodes_learn_the_room_of_a_node_with_what_it_would_evict() {
    let (mut trio, leader, [one, _]) = begin(79);
    let room = |free| {
        let space = Space { free, total: 1 << 30, segment: 1 << 10, for_flushes: 0, workers: 1 };
        ringfort_node::room_of(
            &space,
            Memory { holds_data: false, ..MemoryShare::default().memory },
        )
    };
    let known = |trio: &mut Trio| {
        trio.run(Duration::from_millis(1_100));
        trio.node(leader).worker().budgets().rooms().get(&NodeNumber(one)).copied()
    };
    assert_eq!(known(&mut trio), None, "it has measured nothing");
    trio.node(one).worker().budgets().set_room(room(10_000));
    trio.node(one).worker().budgets().set_evictable(5_000);
    assert_eq!(known(&mut trio), Some(room(10_000)));
    trio.node(one).worker().budgets().set_eviction(EvictionState::On, false, u64::MAX);
    assert_eq!(known(&mut trio), Some(room(15_000)));
}

/// A restore is refused if one of these rooms is full.
#[test]
fn the_room_of_a_dead_node_does_not_limit_a_restore() {
    let (mut trio, leader, [full, _]) = begin(79);
    let room = NodeRoom::UNLIMITED.without_disk();
    let known = |trio: &mut Trio| {
        trio.run(Duration::from_secs(7));
        trio.node(leader).look().rooms().get(&NodeNumber(full)).copied()
    };
    trio.node(full).worker().budgets().set_room(room);
    assert_eq!(known(&mut trio), Some(room));
    trio.kill(full);
    assert_eq!(known(&mut trio), None);
}

fn delete(trio: &mut Trio, leader: u16) -> Result<(), Refusal> {
    write(trio, leader, Operation::Delete { key: a_key(), condition: Condition::Always })
}

/// A full log accepts no further entries from other nodes' leaders: the rest of its space is kept for the records that make it shorter, and
/// for deletes.
#[test]
fn a_full_log_keeps_space_for_its_compaction() {
    let raft = Settings { trailing_bytes: 1 << 20, ..settings() };
    let mut trio = Trio::of(74, raft);
    let leader = trio.elect(SHARDS[0]);
    let full = (0..3).find(|node| *node != leader).unwrap();
    // The limit of its log is larger than the disk.
    trio.kill(full);
    let options = node_options(full, CreatedGroups::All);
    let log = LogOptions { log_bytes_target: 16 << 20, ..options.log };
    let disk = trio.disks[usize::from(full)].take().unwrap();
    let started = SimNode::start(disk, SimNodeOptions { raft, log, ..options }, trio.now).unwrap();
    trio.nodes[usize::from(full)] = Some(started);
    trio.check_equal(SHARDS[0], &[0, 1, 2]);
    let disk = trio.node(full).disk();
    let capacity = disk.used() + (300 << 10);
    disk.set_capacity(Some(capacity));

    let lags = |trio: &Trio| {
        let raft = trio.summary(full, SHARDS[0]).unwrap().status.unwrap().raft;
        raft.durable < trio.leader_commit()
    };
    let value = Bytes::from(vec![7; 4000]);
    let overwrite = Operation::Put { key: a_key(), value, ttl: None, condition: Condition::Always };
    let mut puts = 0;
    while !lags(&trio) {
        puts += 1;
        assert!(puts < 500, "its log takes more than the disk");
        write(&mut trio, leader, overwrite.clone()).unwrap();
        trio.pass(Duration::from_millis(20));
    }
    for _ in 0..10 {
        write(&mut trio, leader, overwrite.clone()).unwrap();
    }
    let delete = Operation::Delete { key: a_key(), condition: Condition::Always };
    write(&mut trio, leader, delete).unwrap();
    trio.run(Duration::from_secs(3));
    assert!(lags(&trio) && trio.leader(SHARDS[0]) == Some(leader));
    trio.node(full).want_flush(&SHARDS);
    trio.until("the full node catches up", |trio| !lags(trio));
    trio.check_equal(SHARDS[0], &[0, 1, 2]);
}

const SMALL: u64 = 2_000_000;

/// Gives these nodes a small disk, and waits until they have announced that.
fn set_small(trio: &mut Trio, nodes: &[u16]) {
    for node in nodes {
        trio.node(*node).worker().budgets().set_growth_max(SMALL);
    }
    trio.run(Duration::from_millis(1_100));
}

#[test]
fn a_burst_asks_for_measurements_before_it_has_used_up_the_space() {
    for is_leader_small in [true, false] {
        let (mut trio, leader, [one, other]) = begin(79);
        let small = if is_leader_small { vec![leader] } else { vec![one, other] };
        set_small(&mut trio, &small);
        let mut measurements = 0;
        // These puts are charged twice the space within a second. Flushes free the space as fast as the puts use it.
        for _ in 0..20 {
            put(&mut trio, leader, 100_000).unwrap();
            for node in [leader, one, other] {
                let worker = trio.node(node).worker();
                if worker.view().wants_measurement() {
                    worker.budgets().set_growth_max(if small.contains(&node) {
                        SMALL
                    } else {
                        u64::MAX
                    });
                    measurements += 1;
                }
            }
            trio.run(Duration::from_millis(40));
        }
        assert!(measurements <= 20, "{measurements} of 60 possible measurements");
        assert_eq!(trio.node(leader).look().full_nodes(), []);
    }
}

#[test]
fn puts_that_are_still_under_way_ask_for_no_measurement() {
    let (mut trio, leader, _) = begin(79);
    set_small(&mut trio, &[0, 1, 2]);
    let (now, value) = (trio.now, Bytes::from(vec![7; 600_000]));
    let operation = Operation::Put { key: a_key(), value, ttl: None, condition: Condition::Always };
    trio.asked.insert(1_000, a_key());
    let worker = trio.node(leader).worker();
    worker
        .write(now, &context(now), &Write { operation, identity: Identity::None }, 1_000)
        .unwrap();
    assert!(!worker.view().wants_measurement());
    trio.settle();
    assert!(trio.node(leader).look().wants_measurement());
}

/// A leader judges the memory of a node by its last two announcements, one of which has to follow a measurement.
#[test]
fn a_leader_asks_other_nodes_only_after_its_own_measurement() {
    let (mut trio, leader, [one, _]) = begin(79);
    set_small(&mut trio, &[one]);
    put(&mut trio, leader, 600_000).unwrap();
    trio.run(Duration::from_millis(60));
    assert!(!trio.node(one).look().wants_measurement());
    set_space(&mut trio, leader, u64::MAX);
    assert!(trio.node(one).look().wants_measurement());
}
