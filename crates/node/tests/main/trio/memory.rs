//! Full memory: a shard grows only while all running nodes with a copy have memory.

use std::time::Duration;

use ringfort_node::{Memory, MemoryShare};
use ringfort_request::{Code, Condition, Operation};
use ringfort_types::{NodeNumber, Outcome};

use super::disk_space::{a_key, begin, put, refused, write};
use super::{SHARDS, Trio};

const MIB: u64 = 1 << 20;

fn share(used: u64) -> MemoryShare {
    let (limit, used) = (256 * MIB, used * MIB);
    Memory { limit, used, workers: 1, holds_data: true, is_shared: false }.share()
}

/// Sets how much memory a node uses, and waits until it has announced that twice: a single announcement may be about puts that it has not
/// measured yet.
pub(super) fn set_memory(trio: &mut Trio, node: u16, used: u64) {
    trio.node(node).worker().budgets().set_memory(share(used));
    trio.run(Duration::from_millis(1_100));
}

fn delete(trio: &mut Trio, leader: u16) {
    let delete = Operation::Delete { key: a_key(), condition: Condition::Always };
    write(trio, leader, delete).unwrap();
}

#[test]
fn the_smallest_memory_decides() {
    let (mut trio, leader, [one, _]) = begin(80);
    set_memory(&mut trio, one, 100);
    put(&mut trio, leader, 100).unwrap();
    set_memory(&mut trio, one, 230);
    let detail = refused(put(&mut trio, leader, 100));
    assert!(
        detail.contains(&format!("node {one} is full")) && detail.contains("256 MiB"),
        "{detail}"
    );
    assert_eq!(trio.node(leader).look().nodes_without_memory(), [NodeNumber(one)]);
    assert!(trio.node(one).worker().budgets().set_memory(share(230)).is_full);
    assert!(trio.node(leader).look().full_nodes().is_empty(), "the disks have space");
    delete(&mut trio, leader);
    write(&mut trio, leader, Operation::Get { key: a_key() }).unwrap();
    set_memory(&mut trio, one, 100);
    put(&mut trio, leader, 100).unwrap();
    set_memory(&mut trio, leader, 230);
    let detail = refused(put(&mut trio, leader, 100));
    assert!(detail.contains("230 of 256 MiB") && detail.contains("delete keys"), "{detail}");
    set_memory(&mut trio, leader, 100);
    // A node that is down is not asked.
    set_memory(&mut trio, one, 230);
    trio.kill(one);
    trio.run(Duration::from_secs(6));
    let leader = trio.elect(SHARDS[0]);
    put(&mut trio, leader, 100).unwrap();
}

/// Overwrites need no more memory, which only the next measurement shows. Meanwhile clients are told to repeat them.
#[test]
fn puts_that_use_up_the_measured_memory_are_repeated_later() {
    let (mut trio, leader, [one, _]) = begin(83);
    // 223 MiB leave 1 MiB for puts.
    for limited in [leader, one] {
        set_memory(&mut trio, limited, 223);
        let overwrite = |trio: &mut Trio| put(trio, leader, 60_000);
        let refusal = (0..20).find_map(|_| overwrite(&mut trio).err()).unwrap();
        assert_eq!((refusal.code, refusal.outcome), (Code::Overloaded, Some(Outcome::NotApplied)));
        assert!(trio.node(leader).worker().budgets().set_memory(share(100)).refused == 0);
        set_memory(&mut trio, limited, 223);
        overwrite(&mut trio).unwrap();
        refused(put(&mut trio, leader, 600_000));
        set_memory(&mut trio, limited, 100);
    }
}

/// A node that is almost out of memory takes deletes and no puts, whatever the leader knows.
#[test]
fn a_node_without_memory_accepts_no_entries_that_grow_it() {
    let (mut trio, leader, [one, _]) = begin(82);
    put(&mut trio, leader, 1000).unwrap();
    trio.check_equal(SHARDS[0], &[0, 1, 2]);
    let lags = |trio: &Trio| {
        let raft = trio.summary(one, SHARDS[0]).unwrap().status.unwrap().raft;
        raft.durable < trio.leader_commit()
    };
    let unannounced = MemoryShare { growth_max: u64::MAX, ..share(256) };
    trio.node(one).worker().budgets().set_memory(unannounced);
    delete(&mut trio, leader);
    trio.run(Duration::from_secs(1));
    assert!(!lags(&trio));
    put(&mut trio, leader, 1000).unwrap();
    trio.run(Duration::from_secs(3));
    assert!(lags(&trio) && trio.leader(SHARDS[0]) == Some(leader));
    set_memory(&mut trio, one, 100);
    trio.until("the node catches up", |trio| !lags(trio));
    trio.check_equal(SHARDS[0], &[0, 1, 2]);
}
