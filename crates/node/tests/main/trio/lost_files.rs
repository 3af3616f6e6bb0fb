//! Nodes whose files were deleted acknowledge no writes.

use std::time::Duration;

use bytes::Bytes;
use ringfort_request::{Code, Condition, Identity, Operation, Write};
use ringfort_types::Outcome;

use super::disk_space::{a_key, begin, put, write};
use super::{SHARDS, Trio};
use crate::support::{Requests, context};

fn lose_files(trio: &mut Trio, node: u16) {
    trio.node(node).worker().budgets().handle_lost_files();
    trio.run(Duration::from_millis(100));
}

fn assert_only_reads(trio: &mut Trio, leader: u16) {
    let delete = Operation::Delete { key: a_key(), condition: Condition::Always };
    for refusal in [put(trio, leader, 100).unwrap_err(), write(trio, leader, delete).unwrap_err()] {
        assert_eq!((refusal.code, refusal.outcome), (Code::Unavailable, Some(Outcome::NotApplied)));
        assert!(refusal.detail.contains("were deleted or moved"), "{}", refusal.detail);
    }
    assert_eq!(trio.leader(SHARDS[0]), Some(leader));
}

#[test]
fn a_follower_without_files_is_no_part_of_a_quorum() {
    let (mut trio, leader, [lost, other]) = begin(13_700_000);
    lose_files(&mut trio, lost);
    put(&mut trio, leader, 100).unwrap();
    trio.cut_off = [other].into();
    let (now, id, value) = (trio.now, trio.writes + 1, Bytes::from_static(b"value"));
    let operation = Operation::Put { key: a_key(), value, ttl: None, condition: Condition::Always };
    let (write, committed) = (Write { operation, identity: Identity::None }, trio.leader_commit());
    trio.asked.insert(id, a_key());
    trio.node(leader).worker().write(now, &context(now), &write, id).unwrap();
    trio.run(Duration::from_millis(300));
    assert_eq!(trio.leader_commit(), committed);
}

#[test]
fn a_leader_without_files_refuses_writes() {
    let (mut trio, leader, _) = begin(13_700_001);
    lose_files(&mut trio, leader);
    assert_only_reads(&mut trio, leader);
}

#[test]
fn a_leader_refuses_writes_if_most_nodes_have_lost_files() {
    let (mut trio, leader, others) = begin(13_700_002);
    for node in others {
        lose_files(&mut trio, node);
    }
    assert_only_reads(&mut trio, leader);
}
