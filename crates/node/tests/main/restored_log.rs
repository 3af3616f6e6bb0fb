//! A log that was missing or damaged when the node started, and that an operator restores: all snapshots that it names still exist.
//!
//! A start without a complete log must not remove snapshots, even if its log names none: the restored log needs them.

use std::time::Duration;

use ringfort_disk::{Disk, DiskOperation, FileName};
use ringfort_placement::{DesiredNodes, Replica, Role, ShardPlacement};
use ringfort_sim_disk::SimDisk;
use ringfort_types::{Epoch, NodeId, NodeNumber, ReplicaId, ShardId};

use crate::support::{Driver, SHARDS, number};

/// Files with this prefix: those of the log, or snapshots.
fn files(disk: &mut SimDisk, prefix: &str) -> Vec<FileName> {
    let files = disk.list().unwrap().into_iter().map(|(name, _)| name);
    files.filter(|name| name.as_str().starts_with(prefix)).collect()
}

/// A node whose shards all have a snapshot, whose older segments are removed, and which has some later writes.
fn history(seed: u64) -> (Driver, SimDisk) {
    let mut driver = Driver::new(seed);
    for _ in 0..3 {
        for _ in 0..60 {
            driver.write();
        }
        driver.node.settle().unwrap();
        driver.node.want_flush(&[ShardId(0), ShardId(1), ShardId(2), ShardId(3)]);
        driver.node.settle().unwrap();
    }
    driver.write();
    for _ in 0..4 {
        driver.node.pass(Duration::from_secs(1)).unwrap();
        driver.node.settle().unwrap();
    }
    driver.check("before any start");
    let disk = driver.node.disk().clone();
    (driver, disk)
}

/// At most this many bytes of the log follow the damaged place. The records of the newest snapshots are there.
const NEWEST_BYTES: u64 = 2000;

fn place(driver: &mut Driver, disk: &mut SimDisk) -> (FileName, u64) {
    for file in files(disk, "log-").into_iter().rev() {
        // Prepared segments that were never used are all zeros.
        if let Some(last) = disk.content(&file).unwrap().iter().rposition(|byte| *byte != 0) {
            let back = driver.random.below(NEWEST_BYTES.min(last as u64 + 1));
            return (file, last as u64 - back);
        }
    }
    panic!("there is a log");
}

/// Removes the log's files.
fn remove_log(disk: &mut SimDisk) {
    for file in files(disk, "log-") {
        disk.execute(&DiskOperation::Delete(file)).unwrap();
    }
}

/// Replaces the log's files by the original ones, as the message of a closed shard asks.
fn restore_log(disk: &mut SimDisk, whole: &SimDisk) {
    remove_log(disk);
    for file in files(&mut whole.clone(), "log-") {
        let bytes = whole.content(&file).unwrap().to_vec().into();
        disk.execute(&DiskOperation::Create(file.clone())).unwrap();
        disk.execute(&DiskOperation::WriteAt { file, offset: 0, bytes }).unwrap();
    }
    disk.execute(&DiskOperation::SyncDirectory).unwrap();
}

#[test]
fn snapshots_are_kept_while_their_log_is_missing() {
    let (driver, whole) = history(1);
    let mut disk = whole.clone();
    let snapshots = files(&mut disk, "snap-");
    assert_eq!(snapshots.len(), SHARDS as usize);
    remove_log(&mut disk);
    // The second start finds the log that the first one created, which knows no group.
    for start in 1..=2 {
        let mut closed = driver.restart(disk, start);
        for shard in (0..SHARDS).map(ShardId) {
            let why = closed.state(shard).unwrap_err();
            assert!(why.contains("its log is missing"), "start {start}: {why}");
        }
        disk = closed.node.into_disk();
        assert_eq!(files(&mut disk, "snap-"), snapshots, "start {start}");
    }
    restore_log(&mut disk, &whole);
    driver.restart(disk, 3).check("with its log again");
}

#[test]
fn snapshots_missing_from_a_damaged_log_are_kept_for_the_restored_one() {
    let mut closed = 0;
    for seed in 0..number("RINGFORT_SEEDS").unwrap_or(3) {
        let (mut driver, whole) = history(seed);
        for flip in 0..60 {
            let mut disk = whole.clone();
            let (file, offset) = place(&mut driver, &mut disk);
            let bit = driver.random.below(8) as u8;
            assert!(disk.flip_bit(&file, offset, bit));
            let mut damaged = driver.restart(disk, flip);
            closed += (0..SHARDS).filter(|shard| damaged.state(ShardId(*shard)).is_err()).count();
            let mut disk = damaged.node.into_disk();
            restore_log(&mut disk, &whole);
            let label = format!("seed {seed}, flip {flip}: bit {bit} of {file} at {offset}");
            driver.restart(disk, flip).check(&label);
        }
    }
    assert!(closed > 0, "no flip closed a shard");
}

/// The group began with this replica alone and has grown since, which the lost log no longer shows.
#[test]
fn a_lost_replica_is_replaced_if_the_catalog_names_others() {
    let (driver, mut disk) = history(2);
    remove_log(&mut disk);
    let mut closed = driver.restart(disk, 1);
    let first = |driver: &mut Driver| driver.node.look().shards().swap_remove(0);
    let summary = first(&mut closed);
    assert_eq!(summary.quarantined, None);
    let on = |id: ReplicaId| Replica {
        id,
        node: NodeId::parse(&format!("n{}", id.node().0)).unwrap(),
        role: Role::Voter,
        quarantined: false,
    };
    let own = summary.replica;
    let others = [1, 2].map(|other| ReplicaId::new(9, NodeNumber(own.node().0 + other)));
    let placed = ShardPlacement::new(
        [own].into_iter().chain(others).map(on).collect(),
        DesiredNodes::default(),
    );
    let shards = vec![placed; SHARDS as usize];
    closed.node.worker().handle_placements(Epoch(1), &shards);
    let reason = first(&mut closed).quarantined.expect("others can replace it");
    assert!(
        reason.ends_with("its log is missing; its replica is quarantined until it is replaced")
    );
}
