//! A node that stops transfers its leadership.

use std::time::Duration;

use ringfort_disk::Lane;
use ringfort_raft::Change;
use ringfort_request::{Code, Condition, Consistency, Get, Identity, Operation, Write};
use ringfort_types::{FeatureLevel, GroupId, Key, NodeNumber, Outcome, Version};

use super::listings::send_placements;
use super::slow_disk::send_write;
use super::term_checks::quiesced;
use super::without_leases::{ID, key};
use super::{SHARDS, Trio, replica};
use crate::support::{Requests, context, shard_of};

/// Three nodes, where one follower of a shard has the whole log and the other lacks the newest write. Returns the leader and those two.
fn uneven(seed: u64) -> (Trio, u16, u16, u16) {
    let mut trio = Trio::new(seed);
    let leader = trio.elect(SHARDS[0]);
    let mut others = (0..3).filter(|node| *node != leader);
    let (ahead, behind) = (others.next().unwrap(), others.next().unwrap());
    trio.cut_off.insert(behind);
    trio.write(SHARDS[0], 10);
    // It can be reached again, but lacks the write.
    trio.cut_off.clear();
    (trio, leader, behind, ahead)
}

#[test]
fn leadership_is_transferred_to_the_most_up_to_date_voter() {
    for seed in 20..25 {
        let (mut trio, leader, _, ahead) = uneven(seed);
        let now = trio.now;
        let led = SHARDS.iter().filter(|shard| trio.leader(**shard) == Some(leader)).count();
        assert_eq!(trio.node(leader).worker().hand_over(now, |_| true), led);
        let began = trio.now;
        trio.until("the follower that has everything leads", |trio| {
            trio.leader(SHARDS[0]) == Some(ahead)
        });
        assert!(
            trio.now.since(began) < Duration::from_millis(100),
            "the transfer needs no election"
        );
        let now = trio.now;
        assert_eq!(trio.node(leader).worker().hand_over(now, |_| true), 0);
        trio.write(SHARDS[0], 10);
    }
}

#[test]
fn leadership_is_not_transferred_to_an_unreachable_node() {
    let (mut trio, leader, behind, ahead) = uneven(30);
    let now = trio.now;
    assert_eq!(trio.node(leader).worker().hand_over(now, |_| false), 0);
    trio.run(Duration::from_millis(300));
    assert_eq!(trio.leader(SHARDS[0]), Some(leader));
    let now = trio.now;
    assert!(trio.node(leader).worker().hand_over(now, |node| node == NodeNumber(behind)) > 0);
    trio.until("the only one in reach leads", |trio| trio.leader(SHARDS[0]) == Some(behind));
    assert_ne!(trio.leader(SHARDS[0]), Some(ahead));
}

/// Cuts one follower off, and has the leader hand over to the other one. Returns that node.
fn hand_over_without_third_node(trio: &mut Trio, leader: u16) -> u16 {
    let (now, successor) = (trio.now, (leader + 1) % 3);
    trio.cut_off.insert((leader + 2) % 3);
    assert!(trio.node(leader).worker().hand_over(now, |node| node == NodeNumber(successor)) > 0);
    successor
}

#[test]
fn a_read_that_awaits_its_confirmation_is_answered_before_the_transfer() {
    for level in [FeatureLevel::FLOOR, FeatureLevel::NEWEST] {
        let (mut trio, leader) = quiesced(32, level);
        let get = Get { key: key(), consistency: Consistency::Linearizable, max_staleness: None };
        let now = trio.now;
        assert_eq!(trio.node(leader).worker().get(now, &context(now), &get, ID), None);
        let successor = hand_over_without_third_node(&mut trio, leader);
        trio.until("the successor leads", |trio| trio.leader(SHARDS[0]) == Some(successor));
        assert!(trio.answers[&ID].is_ok(), "{:?}", trio.answers[&ID]);
        assert!(trio.now.since(now) < Duration::from_millis(100), "the transfer follows at once");
    }
}

/// The successor has the write before the leader's own log does.
#[test]
fn a_proposed_write_is_answered_before_the_transfer_unless_the_disk_hangs() {
    for hangs in [false, true] {
        let mut trio = Trio::new(33);
        let leader = trio.elect(SHARDS[0]);
        trio.cut_off.insert((leader + 2) % 3);
        trio.node(leader).disk().stall(Lane::Log, true);
        send_write(&mut trio, leader);
        hand_over_without_third_node(&mut trio, leader);
        trio.run(Duration::from_millis(100));
        trio.node(leader).disk().stall(Lane::Log, hangs);
        trio.run(Duration::from_millis(if hangs { 600 } else { 0 }));
        assert!(!trio.summary(leader, SHARDS[0]).unwrap().leads);
        let outcome = trio.answers[&trio.writes].as_ref().err().map(|refusal| refusal.outcome);
        assert_eq!(outcome, hangs.then_some(Some(Outcome::Unknown)));
    }
}

/// A conditional write is deferred while a put that has already expired is not applied.
#[test]
fn a_deferred_write_goes_to_the_next_leader() {
    let mut trio = Trio::new(34);
    send_placements(&mut trio);
    let leader = trio.elect(SHARDS[0]);
    trio.cut_off.insert((leader + 2) % 3);
    trio.node(leader).disk().stall(Lane::Log, true);
    let name = |number: u64| Key::new(format!("brief-{number}")).unwrap();
    let brief = (0..).map(name).find(|key| shard_of(key) == SHARDS[0]).unwrap();
    for (id, key, ttl, condition) in [
        (ID, brief, Some(Duration::from_millis(1)), Condition::Always),
        (ID + 1, key(), None, Condition::version(Version::ABSENT)),
    ] {
        let operation = Operation::Put { key, value: "v".into(), ttl, condition };
        let (now, write) = (trio.now, Write { operation, identity: Identity::None });
        trio.node(leader).worker().write(now, &context(now), &write, id).unwrap();
        trio.run(Duration::from_millis(20));
    }
    let successor = hand_over_without_third_node(&mut trio, leader);
    trio.cut_off.clear();
    trio.node(leader).disk().stall(Lane::Log, false);
    trio.until("the write is answered", |trio| trio.answers.contains_key(&(ID + 1)));
    assert!(trio.answers[&(ID + 1)].is_ok(), "{:?}", trio.answers[&(ID + 1)]);
    assert_eq!(trio.leader(SHARDS[0]), Some(successor));
}

/// A get of an expired key goes through the log, like a get of a locked key. With a lease it does so at once, and otherwise after its
/// confirmation. The second put, which is not applied, makes the get wait in the replica.
#[test]
fn a_get_that_waits_for_the_log_goes_to_the_next_leader() {
    for mut trio in [Trio::new(35), quiesced(35, FeatureLevel::NEWEST).0] {
        send_placements(&mut trio);
        let leader = trio.elect(SHARDS[0]);
        let put = |trio: &mut Trio, id: u64, ttl_ms: u64| {
            let (ttl, condition) = (Some(Duration::from_millis(ttl_ms)), Condition::Always);
            let operation = Operation::Put { key: key(), value: "v".into(), ttl, condition };
            let (now, write) = (trio.now, Write { operation, identity: Identity::None });
            trio.node(leader).worker().write(now, &context(now), &write, id).unwrap();
        };
        put(&mut trio, ID + 1, 60);
        trio.until("the put is applied", |trio| trio.answers.contains_key(&(ID + 1)));
        trio.cut_off.insert((leader + 2) % 3);
        trio.node(leader).disk().stall(Lane::Log, true);
        put(&mut trio, ID + 2, 1);
        trio.run(Duration::from_millis(100));
        let get = Get { key: key(), consistency: Consistency::Linearizable, max_staleness: None };
        let now = trio.now;
        assert_eq!(trio.node(leader).worker().get(now, &context(now), &get, ID), None);
        let successor = hand_over_without_third_node(&mut trio, leader);
        trio.run(Duration::from_millis(20));
        trio.cut_off.clear();
        trio.node(leader).disk().stall(Lane::Log, false);
        trio.until("the get is answered", |trio| trio.answers.contains_key(&ID));
        let answer = trio.answers[&ID].clone().unwrap();
        assert_eq!(answer.into_read().unwrap().found, None);
        assert_eq!(trio.leader(SHARDS[0]), Some(successor));
    }
}

/// A move to a new node can remove the leader, which steps down as soon as its removal is committed. A write that it has queued but not
/// proposed must be refused in the way that makes clients repeat the write.
#[test]
fn a_batch_that_is_queued_when_its_leader_is_removed_can_be_repeated() {
    let mut trio = Trio::new(31);
    let leader = trio.elect(SHARDS[0]);
    let removal = [Change::Remove(replica(1, leader))];
    trio.node(leader)
        .worker()
        .stores()
        .propose_change(GroupId::of_shard(SHARDS[0]), &removal)
        .unwrap();
    let last = (ID..ID + 100).find(|id| {
        let (now, condition) = (trio.now, Condition::Always);
        let put = Operation::Put { key: key(), value: "v".into(), ttl: None, condition };
        trio.node(leader).worker().batch(now, &Identity::None, [put], *id);
        while trio.deliver() {}
        for node in trio.running() {
            while trio.node(node).step().unwrap() {}
            trio.collect(node);
        }
        !trio.summary(leader, SHARDS[0]).unwrap().leads
    });
    let results = trio.answers[&last.unwrap()].clone().unwrap().into_batch().unwrap();
    let refusal = results[0].as_ref().unwrap_err();
    assert_eq!((refusal.code, refusal.outcome), (Code::Unavailable, Some(Outcome::NotApplied)));
}
