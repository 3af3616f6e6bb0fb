//! Damaged replicas in groups of three: the others continue, and the damaged one never votes for or acknowledges what it cannot know.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use ringfort_cluster::control::CreatedGroups;
use ringfort_disk::{Disk as _, DiskOperation, FileName};
use ringfort_engine::suite::ModelTables;
use ringfort_raft::{Change, Learner};
use ringfort_request::{Consistency, Get};
use ringfort_sim_disk::SimDisk;
use ringfort_sim_node::SimNode;
use ringfort_sim_random::Random;
use ringfort_types::{GroupId, NodeNumber, ShardId};

use super::{SHARDS, Trio, node_options, promises, replica};
use crate::compactions::engine_on;
use crate::malformed_stores;
use crate::support::{Requests, context};

pub(super) const DAMAGED: u16 = 2;
const SHARD: ShardId = SHARDS[0];

/// The effect of a damaged disk at a start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Damage {
    /// The replica of the shard is quarantined.
    Quarantined,
    /// The replica starts without some of its entries.
    Entries,
}

fn start_alone(trio: &Trio, disk: SimDisk) -> SimNode {
    SimNode::start(disk, node_options(DAMAGED, CreatedGroups::All), trio.now).unwrap()
}

fn damage_of(node: &SimNode) -> Option<Damage> {
    let summary = node.look().shards().into_iter().find(|summary| summary.shard == SHARD)?;
    match summary.status {
        None => summary.quarantined.map(|_| Damage::Quarantined),
        Some(status) => status.raft.lost.then_some(Damage::Entries),
    }
}

/// Three nodes with some writes, one of them down, whose log has a flipped bit with this effect on the shard's replica and on no other.
pub(super) fn with_damage(seed: u64, wanted: Damage) -> Trio {
    let mut trio = Trio::new(seed);
    for _ in 0..10 {
        trio.write(SHARD, 300);
        trio.write(SHARDS[1], 300);
    }
    // An idle log marks its last batch as durable, so the log proves everything.
    trio.run(Duration::from_secs(1));
    let whole = trio.kill(DAMAGED).clone();
    let mut random = Random::new(seed);
    for _ in 0..2000 {
        let mut disk = whole.clone();
        flip(&mut disk, &mut random);
        let node = start_alone(&trio, disk.clone());
        let others = node.look().shards().into_iter().filter(|summary| summary.shard != SHARD);
        let alone = others
            .into_iter()
            .all(|summary| summary.status.is_some_and(|status| !status.raft.lost));
        if alone && damage_of(&node) == Some(wanted) {
            trio.disks[usize::from(DAMAGED)] = Some(disk);
            return trio;
        }
    }
    panic!("no flipped bit has that effect");
}

fn flip(disk: &mut SimDisk, random: &mut Random) {
    let is_log = |(name, _): &(FileName, u64)| name.as_str().starts_with("log-");
    let files: Vec<_> = disk.list().unwrap().into_iter().filter(is_log).collect();
    let (file, _) = &files[random.index(files.len())];
    let used = disk.content(file).unwrap().iter().rposition(|byte| *byte != 0).unwrap_or(0);
    assert!(disk.flip_bit(file, random.below(used as u64 + 1), random.below(8) as u8));
}

/// Monitors every frame of the damaged node. Returns the groups that it sent messages for, and whether it promised something in the shard's
/// group.
fn monitor_messages(trio: &mut Trio) -> (Rc<RefCell<BTreeSet<u32>>>, Rc<Cell<bool>>) {
    let spoke: Rc<RefCell<BTreeSet<u32>>> = Rc::default();
    let promised: Rc<Cell<bool>> = Rc::default();
    let (heard, noted) = (Rc::clone(&spoke), Rc::clone(&promised));
    trio.tamper = Some(Box::new(move |from, _, frame| {
        if from == NodeNumber(DAMAGED) {
            heard.borrow_mut().extend(frame.consensus.iter().map(|message| message.group));
            noted.set(noted.get() || promises(frame, GroupId::of_shard(SHARD)));
        }
        true
    }));
    (spoke, promised)
}

/// Without one of the two healthy nodes, nothing may be committed.
fn check_no_quorum(trio: &mut Trio) {
    let other = trio.leader(SHARD).unwrap_or(0);
    trio.kill(other);
    trio.run(Duration::from_secs(5));
    assert_eq!(trio.leader(SHARD), None);
    trio.start(other);
    trio.elect(SHARD);
}

/// Replaces the shard's replica on the damaged node under a new id, as the catalog's leader does.
pub(super) fn replace(trio: &mut Trio, counter: u64, old: u64) {
    let (group, new) = (GroupId::of_shard(SHARD), replica(counter, DAMAGED));
    let learner = Learner { id: new, replaces: Some(replica(old, DAMAGED)) };
    let leader = trio.elect(SHARD);
    trio.node(leader)
        .worker()
        .stores()
        .propose_change(group, &[Change::AddLearner(learner)])
        .unwrap();
    trio.settle();
    trio.node(DAMAGED).worker().stores().create_replica(group, new).unwrap();
    promote(trio, counter);
}

/// Promotes the new replica to a voter once it has caught up, and waits until all nodes agree.
pub(super) fn promote(trio: &mut Trio, counter: u64) {
    let (group, new) = (GroupId::of_shard(SHARD), replica(counter, DAMAGED));
    for _ in 0..200 {
        trio.run(Duration::from_millis(100));
        let leader = trio.elect(SHARD);
        let worker = trio.node(leader).worker();
        let configuration = worker.view().configuration(group).unwrap();
        if configuration.is_voter(new) && !configuration.is_joint() {
            break;
        }
        // It may not have caught up yet.
        let _tried_again = worker.stores().propose_change(group, &[Change::Promote(new)]);
    }
    trio.check_equal(SHARD, &[0, 1, DAMAGED]);
    let configuration = trio.look(DAMAGED).look().configuration(group).unwrap();
    assert_eq!(configuration.voters(), [replica(1, 0), replica(1, 1), new]);
}

/// The new replica survives a restart and votes: the group works with it and one other.
pub(super) fn votes_again(trio: &mut Trio) {
    trio.kill(DAMAGED);
    trio.start(DAMAGED);
    let closed = |text: &&String| text.contains("shard 0 is closed");
    assert_eq!(trio.look(DAMAGED).findings.iter().find(closed), None);
    trio.check_equal(SHARD, &[0, 1, DAMAGED]);
    let other = trio.leader(SHARD).filter(|node| *node != DAMAGED).unwrap_or(0);
    trio.kill(other);
    trio.write(SHARD, 100);
    trio.start(other);
    trio.check_equal(SHARD, &[0, 1, DAMAGED]);
}

#[test]
fn a_replica_without_proven_hard_state_is_silent_until_it_is_replaced() {
    for seed in 0..3 {
        let mut trio = with_damage(20 + seed, Damage::Quarantined);
        let (spoke, promised) = monitor_messages(&mut trio);
        trio.start(DAMAGED);
        for _ in 0..3 {
            trio.write(SHARD, 100);
        }
        trio.check_equal(SHARDS[1], &[0, 1, DAMAGED]);
        check_no_quorum(&mut trio);
        let group = GroupId::of_shard(SHARD);
        assert!(!spoke.borrow().contains(&group.0) && !promised.get());
        assert!(spoke.borrow().contains(&GroupId::of_shard(SHARDS[1]).0));
        let summary = trio.summary(DAMAGED, SHARD).unwrap();
        let reason = summary.quarantined.unwrap();
        assert_eq!(summary.closed.as_ref(), Some(&reason));
        assert!(reason.contains("log-") && reason.contains("until it is replaced"), "{reason}");
        assert!(trio.look(DAMAGED).findings.iter().any(|finding| finding.contains(&reason)));
        let quarantined: Vec<_> =
            trio.look(DAMAGED).look().quarantined().map(|(group, id, _)| (group, id)).collect();
        assert_eq!(quarantined, [(group, replica(1, DAMAGED))]);
        replace(&mut trio, 2, 1);
        votes_again(&mut trio);
    }
}

#[test]
fn a_replica_that_lost_entries_does_not_vote_until_it_has_them_again() {
    for seed in 0..3 {
        let mut trio = with_damage(30 + seed, Damage::Entries);
        let (_, promised) = monitor_messages(&mut trio);
        // The one healthy node left may lack entries that the damaged one had acknowledged.
        let other = trio.leader(SHARD).unwrap_or(0);
        trio.kill(other);
        trio.start(DAMAGED);
        trio.run(Duration::from_secs(5));
        assert_eq!(trio.leader(SHARD), None);
        assert!(!promised.get());
        assert!(trio.look(DAMAGED).findings.iter().any(|text| text.contains("does not vote")));
        trio.start(other);
        trio.check_equal(SHARD, &[0, 1, DAMAGED]);
        let lost = |trio: &Trio| trio.summary(DAMAGED, SHARD).unwrap().status.unwrap().raft.lost;
        assert!(!lost(&trio));
        trio.run(Duration::from_secs(1));
        // After a restart the log shows that nothing is missing, and the replica votes.
        trio.kill(DAMAGED);
        trio.start(DAMAGED);
        assert!(!lost(&trio), "a flush has made known what was brought");
        let is_reported = |text: &String| text.contains("does not vote");
        assert!(!trio.look(DAMAGED).findings.iter().any(is_reported));
        votes_again(&mut trio);
    }
}

#[test]
fn a_replica_without_its_store_is_quarantined_and_replaced() {
    let mut trio = Trio::new(40);
    for _ in 0..5 {
        trio.write(SHARD, 300);
    }
    trio.node(DAMAGED).want_flush(&SHARDS);
    trio.run(Duration::from_secs(1));
    let disk = trio.kill(DAMAGED);
    let group = format!("snap-{:08x}", GroupId::of_shard(SHARD).0);
    let mut files = disk.list().unwrap().into_iter().map(|(name, _)| name);
    let file = files.find(|name| name.as_str().starts_with(&group)).unwrap();
    disk.execute(&DiskOperation::Delete(file.clone())).unwrap();
    let (spoke, _) = monitor_messages(&mut trio);
    trio.start(DAMAGED);
    trio.write(SHARD, 100);
    check_no_quorum(&mut trio);
    assert!(!spoke.borrow().contains(&GroupId::of_shard(SHARD).0));
    let reason = trio.summary(DAMAGED, SHARD).unwrap().quarantined.unwrap();
    assert!(reason.contains(file.as_str()), "{reason}");
    replace(&mut trio, 2, 1);
    votes_again(&mut trio);
}

#[test]
fn groups_missing_from_the_log_are_quarantined_and_replaced() {
    let mut trio = Trio::new(41);
    trio.write(SHARD, 300);
    let disk = trio.kill(DAMAGED);
    for (file, _) in disk.list().unwrap() {
        disk.execute(&DiskOperation::Delete(file)).unwrap();
    }
    let (spoke, promised) = monitor_messages(&mut trio);
    trio.start(DAMAGED);
    trio.write(SHARD, 100);
    check_no_quorum(&mut trio);
    assert!(spoke.borrow().is_empty() && !promised.get());
    assert_eq!(trio.look(DAMAGED).look().quarantined().count(), SHARDS.len());
    let reason = trio.summary(DAMAGED, SHARD).unwrap().quarantined.unwrap();
    assert!(reason.contains("its log is missing"), "{reason}");
    replace(&mut trio, 2, 1);
    votes_again(&mut trio);
}

/// The message for a malformed store must not ask for a backup if the cluster replaces the replica by itself.
#[test]
fn a_replica_with_a_malformed_store_is_quarantined() {
    let shard = malformed_stores::SHARD;
    let mut trio = Trio::new(42);
    trio.write(shard, 300);
    let key = trio.answered.last().unwrap().clone();
    trio.check_equal(shard, &[0, 1, DAMAGED]);
    trio.node(DAMAGED).want_flush(&[shard]);
    trio.run(Duration::from_secs(1));
    let disk = trio.kill(DAMAGED);
    let group = format!("snap-{:08x}", GroupId::of_shard(shard).0);
    let mut files = disk.list().unwrap().into_iter().map(|(name, _)| name);
    let file = files.find(|name| name.as_str().starts_with(&group)).unwrap();
    let data_key = [&[1, 0, 0, 0, 0], key.as_bytes()].concat();
    malformed_stores::forge(disk, &file, malformed_stores::put(&data_key, b"\x07none of ours"));
    trio.forged = Some(DAMAGED);
    trio.start(DAMAGED);
    trio.elect(shard);
    let (now, get) = (trio.now, Get { key, consistency: Consistency::Stale, max_staleness: None });
    trio.node(DAMAGED).worker().get(now, &context(now), &get, 1000);
    trio.until("the value is read", |trio| trio.summary(DAMAGED, shard).unwrap().closed.is_some());
    let reason = trio.summary(DAMAGED, shard).unwrap().quarantined.unwrap();
    assert!(reason.contains(file.as_str()) && reason.contains("malformed value"), "{reason}");
    assert!(reason.contains("until it is replaced") && !reason.contains("backup"), "{reason}");
}

/// Tables can be ahead of the base of their log. A leader would continue after them, which leaves a gap in a log that has lost its end.
#[test]
fn a_replica_whose_store_contains_the_lost_entries_is_quarantined() {
    let (mut trio, tables) = (Trio::new(21), ModelTables::default());
    let start = |disk, created, now| {
        SimNode::start_with(disk, node_options(DAMAGED, created), now, engine_on(&tables)).unwrap()
    };
    let mut node = start(SimDisk::new(21), CreatedGroups::None, trio.now);
    node.settle().unwrap();
    trio.nodes[usize::from(DAMAGED)] = Some(node);
    for flushes in [true, false] {
        (0..5).for_each(|_| trio.write(SHARD, 300));
        trio.run(Duration::from_secs(1));
        trio.node(DAMAGED).want_flush(if flushes { &[SHARD] } else { &[] });
        trio.run(Duration::from_secs(1));
    }
    // This log lacks the record of the next flush.
    let whole = trio.kill(DAMAGED).clone();
    trio.nodes[usize::from(DAMAGED)] = Some(start(whole.clone(), CreatedGroups::All, trio.now));
    trio.elect(SHARD);
    trio.run(Duration::from_secs(1));
    trio.node(DAMAGED).want_flush(&[SHARD]);
    trio.run(Duration::from_secs(1));
    assert_eq!(trio.look(DAMAGED).look().stats().flushes, 1);

    let (mut random, mut lost) = (Random::new(21), 0);
    for _ in 0..200 {
        let mut disk = whole.clone();
        flip(&mut disk, &mut random);
        let node = start(disk, CreatedGroups::All, trio.now);
        let summary = node.look().shards().into_iter().find(|summary| summary.shard == SHARD);
        assert_ne!(damage_of(&node), Some(Damage::Entries));
        let reason = summary.and_then(|summary| summary.quarantined).unwrap_or_default();
        lost += usize::from(reason.contains("are lost"));
    }
    assert!(lost > 0, "no flipped bit has lost entries");
}
