//! Listings and readiness without leases, where a leader has to confirm its leadership with a round of heartbeats.

use std::time::Duration;

use bytes::Bytes;
use ringfort_raft::Reads;
use ringfort_request::{
    Code, Condition, Consistency, Get, Identity, List, Operation, Refusal, Response, Write,
};
use ringfort_types::Key;

use super::{SHARDS, Trio};
use crate::support::{Requests, context, list, shard_of};

pub(super) const ID: u64 = 1000;

/// A tag whose keys belong to the first shard.
fn tag() -> String {
    let tags = (0..).map(|number| format!("{{tag-{number}}}"));
    tags.into_iter().find(|tag| shard_of(&Key::new(tag.clone()).unwrap()) == SHARDS[0]).unwrap()
}

pub(super) fn key() -> Key {
    Key::new(format!("{}a", tag())).unwrap()
}

/// Three nodes without leases, with one key of the tag. Returns them and the leader of the shard.
pub(super) fn trio(seed: u64) -> (Trio, u16) {
    trio_with(seed, Bytes::from_static(b"v"))
}

fn trio_with(seed: u64, value: Bytes) -> (Trio, u16) {
    let mut trio = Trio::reading(seed, Reads::Index);
    let leader = trio.elect(SHARDS[0]);
    let operation = Operation::Put { key: key(), value, ttl: None, condition: Condition::Always };
    let (now, write) = (trio.now, Write { operation, identity: Identity::None });
    trio.node(leader).worker().write(now, &context(now), &write, 1).unwrap();
    trio.settle();
    (trio, leader)
}

/// Lists all keys of the tag on a node.
pub(super) fn begin(trio: &mut Trio, node: u16) {
    let now = trio.now;
    let list = List { prefix: Bytes::from(tag()), ..list() };
    trio.node(node).worker().list(now, &context(now), list, ID).unwrap();
}

/// Readiness must not depend on leases, which nodes with `reads = "read_index"` never have.
#[test]
fn nodes_without_leases_are_ready() {
    let (mut trio, _) = trio(20);
    trio.until("every node is ready", |trio| {
        trio.nodes.iter().flatten().all(|node| node.look().reach(|_| true).missed == 0)
    });
}

/// Without leases, a listing is confirmed by a round of heartbeats.
#[test]
fn a_listing_without_leases_is_confirmed_by_a_round() {
    let (mut trio, leader) = trio(21);
    for _ in 0..2 {
        begin(&mut trio, leader);
        trio.until("the page is there", |trio| trio.answers.contains_key(&ID));
        match trio.answers.remove(&ID) {
            Some(Ok(Response::Page(page))) => assert_eq!(page.items.len(), 1),
            other => panic!("{other:?}"),
        }
        trio.run(Duration::from_secs(1));
    }
}

/// A leader that is cut off may have been deposed, whatever was confirmed before the listing was requested.
#[test]
fn a_leader_that_is_cut_off_answers_no_listing() {
    let (mut trio, leader) = trio(22);
    begin(&mut trio, leader);
    trio.until("the page is there", |trio| trio.answers.contains_key(&ID));
    trio.answers.clear();
    // The next listing is requested later.
    trio.run(Duration::from_millis(20));
    trio.cut_off.insert(leader);
    begin(&mut trio, leader);
    trio.run(Duration::from_millis(800));
    assert_eq!(trio.claimed_leader(SHARDS[0]), Some(leader), "it has not noticed yet");
    assert!(!trio.answers.contains_key(&ID), "{:?}", trio.answers[&ID]);
}

/// Many reads may complete in one turn, each with a copy of its value. Their total size is limited.
#[test]
fn the_values_of_reads_that_complete_in_one_turn_are_limited() {
    let (mut trio, leader) = trio_with(26, Bytes::from(vec![1; 64 << 10]));
    let (now, ids) = (trio.now, ID..ID + 300);
    for id in ids.clone() {
        let get = Get { key: key(), consistency: Consistency::Linearizable, max_staleness: None };
        let answer = trio.node(leader).worker().get(now, &context(now), &get, id);
        assert_eq!(answer, None);
    }
    trio.until("all are answered", |trio| ids.clone().all(|id| trio.answers.contains_key(&id)));
    let (served, refused): (Vec<_>, Vec<_>) =
        ids.map(|id| &trio.answers[&id]).partition(|answer| answer.is_ok());
    // `unapplied_bytes_max` is 16 MiB.
    assert_eq!((served.len(), refused.len()), (256, 44));
    let overloaded = |refusal: &Refusal| refusal.code == Code::Overloaded;
    assert!(refused.iter().all(|answer| answer.as_ref().is_err_and(overloaded)));
}

/// The same limit applies to the reads of batches. Only the reads that exceed it are refused.
#[test]
fn the_values_of_batches_that_complete_in_one_turn_are_limited() {
    let (mut trio, leader) = trio_with(27, Bytes::from(vec![1; 64 << 10]));
    let (now, ids) = (trio.now, ID..ID + 100);
    for id in ids.clone() {
        let gets = std::iter::repeat_n(Operation::Get { key: key() }, 3);
        trio.node(leader).worker().batch(now, &Identity::None, gets, id);
    }
    trio.until("all are answered", |trio| ids.clone().all(|id| trio.answers.contains_key(&id)));
    let results = ids.flat_map(|id| trio.answers[&id].clone().unwrap().into_batch().unwrap());
    let (served, refused): (Vec<_>, Vec<_>) = results.partition(Result::is_ok);
    // `unapplied_bytes_max` is 16 MiB.
    assert_eq!((served.len(), refused.len()), (256, 44));
}
