//! Replicas that are created, removed and replaced while nodes run.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use ringfort_cluster::control::CreatedGroups;
use ringfort_disk::{Disk as _, DiskOperation, Lane};
use ringfort_node::LifecycleError;
use ringfort_raft::{Change, Learner};
use ringfort_sim_disk::{PowerLoss, SimDisk};
use ringfort_sim_node::SimNode;
use ringfort_types::{GroupId, NodeNumber, ShardId};

use super::quarantine::{DAMAGED, Damage, promote, replace, votes_again, with_damage};
use super::{SHARDS, Trio, node_options, replica};
use crate::support::Driver;

const SHARD: ShardId = SHARDS[0];
const GROUP: GroupId = GroupId(SHARD.0 + 1);

#[test]
fn invalid_instructions_are_refused() {
    let mut trio = Trio::new(50);
    let missing = GroupId(4);
    let worker = trio.node(0).worker();
    assert_eq!(worker.stores().create_replica(GROUP, replica(1, 0)), Ok(()), "it is here");
    let held = Err(LifecycleError::Held(replica(1, 0)));
    assert_eq!(worker.stores().create_replica(GROUP, replica(2, 0)), held);
    for (group, elsewhere) in [(GROUP, replica(2, 1)), (GroupId(99), replica(2, 0))] {
        let refused = Err(LifecycleError::NotForHere(elsewhere));
        assert_eq!(worker.stores().create_replica(group, elsewhere), refused);
    }
    let not_here = Err(LifecycleError::NotHere(replica(2, 0)));
    assert_eq!(worker.stores().drop_replica(GROUP, replica(2, 0)), not_here);
    assert_eq!(worker.stores().drop_replica(missing, replica(2, 0)), not_here);
    // Until its creation is durable, no other instruction is accepted.
    assert_eq!(worker.stores().create_replica(missing, replica(3, 0)), Ok(()));
    assert_eq!(worker.stores().create_replica(missing, replica(3, 0)), Ok(()));
    let under_way = Err(LifecycleError::UnderWay(replica(3, 0)));
    assert_eq!(worker.stores().create_replica(missing, replica(4, 0)), under_way);
    assert_eq!(worker.stores().drop_replica(missing, replica(3, 0)), under_way);
    trio.settle();
    let worker = trio.node(0).worker();
    assert!(worker.view().configuration(missing).unwrap().is_blank());
    let used = Err(LifecycleError::Held(replica(3, 0)));
    assert_eq!(worker.stores().create_replica(missing, replica(4, 0)), used);
    assert_eq!(
        worker.stores().create_replica(missing, replica(2, 0)),
        Err(LifecycleError::Used(replica(2, 0)))
    );
    assert_eq!(worker.stores().drop_replica(missing, replica(3, 0)), Ok(()));
    trio.settle();
    assert!(trio.node(0).look().configuration(missing).is_none());
}

#[test]
fn the_only_copy_of_a_group_is_never_removed() {
    let mut driver = Driver::new(1);
    let id = driver.node.look().shards()[0].replica;
    let only = Err(LifecycleError::OnlyCopy(id));
    assert_eq!(driver.node.worker().stores().drop_replica(GROUP, id), only);
    driver.check("nothing has changed");
}

/// A learner receives entries before its creation is durable. It must not answer until then, so that no power loss makes it forget an
/// answer.
#[test]
fn a_new_replica_is_silent_until_its_creation_is_durable() {
    let mut trio = with_damage(51, Damage::Quarantined);
    trio.start(DAMAGED);
    let new = replica(2, DAMAGED);
    let learner = Learner { id: new, replaces: Some(replica(1, DAMAGED)) };
    let leader = trio.elect(SHARD);
    trio.node(leader)
        .worker()
        .stores()
        .propose_change(GROUP, &[Change::AddLearner(learner)])
        .unwrap();
    let spoke: Rc<Cell<bool>> = Rc::default();
    let heard = Rc::clone(&spoke);
    trio.tamper = Some(Box::new(move |from, _, frame| {
        let mut messages = frame.consensus.iter();
        let of_group = messages.any(|message| message.group == GROUP.0);
        heard.set(heard.get() || from == NodeNumber(DAMAGED) && of_group);
        true
    }));
    trio.node(DAMAGED).disk().stall(Lane::Log, true);
    trio.node(DAMAGED).worker().stores().create_replica(GROUP, new).unwrap();
    trio.run(Duration::from_secs(3));
    assert!(!spoke.get());
    // After a power loss before that, the same instruction creates it.
    let disk = trio.lose_power(DAMAGED, PowerLoss::LoseAll);
    disk.stall(Lane::Log, false);
    trio.start(DAMAGED);
    assert!(trio.summary(DAMAGED, SHARD).unwrap().quarantined.is_some());
    trio.node(DAMAGED).worker().stores().create_replica(GROUP, new).unwrap();
    trio.run(Duration::from_secs(1));
    assert!(spoke.get());
    promote(&mut trio, 2);
    votes_again(&mut trio);
}

/// What power losses during replacements have left.
#[derive(Debug, Default)]
struct Left {
    old: usize,
    missing: usize,
    new: usize,
}

/// A power loss at any sync of a replacement leaves the old replica, quarantined; no replica, which is quarantined too; or the new one,
/// blank or with a state that its group had. The same instruction can complete the replacement from each of them.
#[test]
fn after_a_power_loss_at_any_sync_a_replacement_can_be_completed() {
    let mut left = Left::default();
    for seed in 0..3 {
        let mut trio = with_damage(52 + seed, Damage::Quarantined);
        trio.start(DAMAGED);
        let new = replica(2, DAMAGED);
        let learner = Learner { id: new, replaces: Some(replica(1, DAMAGED)) };
        let leader = trio.elect(SHARD);
        trio.node(leader)
            .worker()
            .stores()
            .propose_change(GROUP, &[Change::AddLearner(learner)])
            .unwrap();
        trio.settle();
        trio.node(DAMAGED).worker().stores().create_replica(GROUP, new).unwrap();
        trio.pass(Duration::ZERO);
        for _ in 0..600 {
            if next_is_sync(trio.node(DAMAGED).disk()) {
                for pattern in [PowerLoss::LoseAll, PowerLoss::Torn, PowerLoss::KeepAll] {
                    let mut disk = trio.node(DAMAGED).disk().clone();
                    disk.power_loss(pattern);
                    check_left(&trio, disk, &mut left);
                }
            }
            if !trio.node(DAMAGED).step().unwrap() {
                for node in [0, 1] {
                    while trio.node(node).step().unwrap() {}
                    trio.collect(node);
                }
                trio.collect(DAMAGED);
                for _ in 0..trio.network.len() {
                    trio.deliver();
                }
                trio.pass(Duration::from_millis(20));
            }
        }
        promote(&mut trio, 2);
        votes_again(&mut trio);
    }
    println!("{left:?}");
    assert!(left.old > 0 && left.new > 0);
}

fn next_is_sync(disk: &SimDisk) -> bool {
    [Lane::Log, Lane::Background].iter().any(|lane| {
        let front = disk.front(*lane).map(|request| &request.operation);
        matches!(front, Some(DiskOperation::SyncData(_) | DiskOperation::SyncDirectory))
    })
}

fn check_left(trio: &Trio, disk: SimDisk, left: &mut Left) {
    let new = replica(2, DAMAGED);
    let mut node =
        SimNode::start(disk, node_options(DAMAGED, CreatedGroups::All), trio.now).unwrap();
    node.pass(Duration::ZERO).unwrap();
    let summary = node.look().shards().into_iter().find(|summary| summary.shard == SHARD).unwrap();
    match (&summary.quarantined, summary.replica == new) {
        (Some(reason), false) if reason.contains("its log is missing") => left.missing += 1,
        (Some(_), false) => left.old += 1,
        (None, true) => {
            left.new += 1;
            let (applied, hash) = node.look().applied_state(GROUP).unwrap();
            if applied.index.0 > 0 {
                assert_eq!(trio.states.get(&(GROUP, applied.index.0)), Some(&hash));
            }
        }
        other => panic!("{other:?}: {summary:?}"),
    }
    node.worker().stores().create_replica(GROUP, new).unwrap();
    node.settle().unwrap();
    assert!(node.look().configuration(GROUP).is_some());
}

fn snapshots_of_group(disk: &mut SimDisk) -> usize {
    let prefix = format!("snap-{:08x}", GROUP.0);
    let files = disk.list().unwrap();
    files.iter().filter(|(name, _)| name.as_str().starts_with(&prefix)).count()
}

/// A replica that its group has removed is dropped with its files, even during a flush. Flushes of other groups continue.
#[test]
fn a_removed_replica_leaves_no_files() {
    let mut trio = Trio::new(56);
    for _ in 0..5 {
        trio.write(SHARD, 300);
    }
    trio.write(SHARDS[1], 300);
    let leader = trio.elect(SHARD);
    let gone = (0..3).find(|node| *node != leader).unwrap();
    trio.node(gone).want_flush(&[SHARD]);
    trio.settle();
    assert_eq!(snapshots_of_group(trio.node(gone).disk()), 1);
    let remove = [Change::Remove(replica(1, gone))];
    trio.node(leader).worker().stores().propose_change(GROUP, &remove).unwrap();
    trio.run(Duration::from_secs(1));
    trio.write(SHARD, 10);
    trio.node(gone).disk().stall(Lane::Background, true);
    trio.node(gone).want_flush(&SHARDS);
    trio.settle();
    trio.node(gone).worker().stores().drop_replica(GROUP, replica(1, gone)).unwrap();
    assert_eq!(trio.node(gone).worker().stores().drop_replica(GROUP, replica(1, gone)), Ok(()));
    trio.settle();
    trio.node(gone).disk().stall(Lane::Background, false);
    trio.run(Duration::from_secs(1));
    assert_eq!(trio.look(gone).look().configuration(GROUP), None);
    assert_eq!(snapshots_of_group(trio.node(gone).disk()), 0);
    let other = trio.summary(gone, SHARDS[1]).unwrap().status.unwrap();
    assert_eq!(other.base.generation, 1, "the other's flush went on");
    trio.check_equal(SHARDS[1], &[0, 1, 2]);
    // A start without the catalog knows only the initial groups, and reports the replica as missing.
    trio.kill(gone);
    trio.start(gone);
    assert!(trio.summary(gone, SHARD).unwrap().quarantined.is_some());
    trio.node(gone).worker().stores().drop_replica(GROUP, replica(1, gone)).unwrap();
    assert!(trio.summary(gone, SHARD).is_none());
}

/// A replacement can itself be replaced, again and again, and leaves nothing of its predecessors.
#[test]
fn a_replica_can_be_replaced_repeatedly() {
    let mut trio = Trio::new(57);
    for counter in 1..4 {
        trio.write(SHARD, 1000);
        trio.node(DAMAGED).want_flush(&[SHARD]);
        trio.run(Duration::from_secs(1));
        let disk = trio.kill(DAMAGED);
        let prefix = format!("snap-{:08x}", GROUP.0);
        let files = disk.list().unwrap().into_iter().map(|(name, _)| name);
        let files: Vec<_> = files.filter(|name| name.as_str().starts_with(&prefix)).collect();
        assert_eq!(files.len(), 1);
        assert!(disk.flip_bit(&files[0], 200, 1));
        trio.start(DAMAGED);
        assert!(trio.summary(DAMAGED, SHARD).unwrap().quarantined.is_some());
        replace(&mut trio, counter + 1, counter);
        trio.run(Duration::from_secs(1));
        assert!(snapshots_of_group(trio.node(DAMAGED).disk()) <= 1);
    }
    votes_again(&mut trio);
}
