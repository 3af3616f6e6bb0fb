//! On a full node, small writes that do not grow the data succeed within a reserve.

use std::time::Duration;

use bytes::Bytes;
use ringfort_request::{Condition, Operation, Refusal};
use ringfort_types::{GroupId, Key, Version};

use super::disk_space::{begin, put, refused, set_space, write};
use super::memory::set_memory;
use super::{SHARDS, Trio};
use crate::support::shard_of;

const TTL: Option<Duration> = Some(Duration::from_secs(3600));

/// One of several keys of the first shard.
fn key(number: usize) -> Key {
    let names = (0..).map(|number| Key::new(format!("lock-{number}")).unwrap());
    names.filter(|key| shard_of(key) == SHARDS[0]).nth(number).unwrap()
}

fn set(key: &Key, bytes: usize, ttl: Option<Duration>, condition: Condition) -> Operation {
    Operation::Put { key: key.clone(), value: Bytes::from(vec![7; bytes]), ttl, condition }
}

fn renew(trio: &mut Trio, leader: u16) -> Result<(), Refusal> {
    let held = Condition::VersionIn((1..1000).map(Version).collect());
    write(trio, leader, set(&key(0), 32, TTL, held))
}

/// Three nodes with a lock, a value of 4,000 bytes, and one of 5,000 bytes.
fn with_keys(seed: u64) -> (Trio, u16, [u16; 2]) {
    let (mut trio, leader, others) = begin(seed);
    for (number, bytes, ttl) in [(0, 32, TTL), (1, 4000, None), (2, 5000, None)] {
        write(&mut trio, leader, set(&key(number), bytes, ttl, Condition::Always)).unwrap();
    }
    (trio, leader, others)
}

fn expect_only_small_overwrites(trio: &mut Trio, leader: u16) {
    refused(put(trio, leader, 1));
    renew(trio, leader).unwrap();
    write(trio, leader, set(&key(1), 4000, None, Condition::Always)).unwrap();
    for (number, bytes, ttl) in [(1, 4001, None), (1, 4000, TTL), (2, 5000, None)] {
        refused(write(trio, leader, set(&key(number), bytes, ttl, Condition::Always)));
    }
    write(trio, leader, Operation::Delete { key: key(3), condition: Condition::Always }).unwrap();
    trio.until("all replicas have the overwrites and the delete", |trio| {
        let state = |node| trio.look(node).look().applied_state(GroupId::of_shard(SHARDS[0]));
        state(0) == state(1) && state(1) == state(2)
    });
}

#[test]
fn a_lock_is_renewed_while_memory_is_full() {
    let (mut trio, leader, [one, _]) = with_keys(90);
    // This follower accepts no entry that grows it. It would miss all later deletes if it refused a renewal.
    set_memory(&mut trio, one, 256);
    expect_only_small_overwrites(&mut trio, leader);
    set_memory(&mut trio, one, 100);
    set_memory(&mut trio, leader, 230);
    expect_only_small_overwrites(&mut trio, leader);
    set_memory(&mut trio, leader, 256);
    refused(renew(&mut trio, leader));
}

#[test]
fn a_lock_is_renewed_while_disks_are_full_but_not_without_a_majority() {
    let (mut trio, leader, others) = with_keys(91);
    for node in others {
        set_space(&mut trio, node, 0);
    }
    expect_only_small_overwrites(&mut trio, leader);
    set_space(&mut trio, leader, 0);
    expect_only_small_overwrites(&mut trio, leader);
    // Nodes that announce nothing count as down. A write that needs them would time out with an unknown outcome.
    trio.tamper = Some(Box::new(|_, _, frame| {
        frame.disk_space = None;
        true
    }));
    trio.run(Duration::from_secs(7));
    refused(renew(&mut trio, leader));
}

#[test]
fn a_busy_key_on_a_full_node_leaves_the_reserve_to_the_others() {
    let (mut trio, leader, [one, _]) = with_keys(92);
    set_memory(&mut trio, one, 230);
    let busy = set(&key(1), 4000, None, Condition::Always);
    let accepted = (0..600).take_while(|_| write(&mut trio, leader, busy.clone()).is_ok()).count();
    assert!((500..520).contains(&accepted), "a quarter of 16 MiB, at 8 kB each: {accepted}");
    refused(write(&mut trio, leader, busy));
    renew(&mut trio, leader).unwrap();
    write(&mut trio, leader, set(&key(2), 100, None, Condition::Always)).unwrap();
}

#[test]
fn other_writes_with_a_time_to_live_leave_a_part_of_the_reserve_to_locks() {
    let (mut trio, leader, [one, _]) = with_keys(93);
    let keys = Vec::from_iter((10..40).map(key));
    for key in keys.iter().chain([&key(3)]) {
        write(&mut trio, leader, set(key, 4000, TTL, Condition::Always)).unwrap();
    }
    set_memory(&mut trio, one, 230);
    let held = Condition::VersionIn((1..2000).map(Version).collect());
    // Each put changes the value, so it is no renewal.
    let puts = keys.iter().cycle().zip(0_u16..1500).map(|(key, number)| {
        let value = number.to_le_bytes().repeat(2000).into();
        Operation::Put { key: key.clone(), value, ttl: TTL, condition: held.clone() }
    });
    let mut answers = puts.map(|put| write(&mut trio, leader, put)).enumerate();
    let (accepted, answer) = answers.find(|(_, answer)| answer.is_err()).unwrap();
    assert!(refused(answer).contains("reserve for small overwrites"));
    assert!((950..1030).contains(&accepted), "half of 16 MiB, at 8 kB each: {accepted}");
    // Python and TypeScript keep a key alive with an unconditional put. That is a renewal too.
    for _ in 0..50 {
        write(&mut trio, leader, set(&key(3), 4000, TTL, Condition::Always)).unwrap();
    }
    renew(&mut trio, leader).unwrap();
}
