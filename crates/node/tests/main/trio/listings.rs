//! Listings of shards whose leaders change.

use std::time::Duration;

use bytes::Bytes;
use ringfort_placement::{DesiredNodes, Replica, Role, ShardPlacement};
use ringfort_request::{Consistency, Get, Identity, List, Operation, Response, Write};
use ringfort_types::{Epoch, Key, NodeId, NodeNumber};

use super::{SHARDS, Trio, replica};
use crate::support::{Requests, context, list, shard_of};

/// Gives every node the placements of the shards.
pub(super) fn send_placements(trio: &mut Trio) {
    let on = |node: u16| Replica {
        id: replica(1, node),
        node: NodeId::parse(&format!("n{node}")).unwrap(),
        role: Role::Voter,
        quarantined: false,
    };
    let placed = || ShardPlacement::new((0..3).map(on).collect(), DesiredNodes::default());
    let nowhere = || ShardPlacement::new(Vec::new(), DesiredNodes::default());
    let shards = [placed(), placed(), nowhere(), nowhere()];
    for node in 0..3 {
        trio.node(node).worker().handle_placements(Epoch(1), &shards);
    }
}

/// A listing that waits for its shard's leader is forwarded when another node takes over, as any other read.
#[test]
fn a_waiting_listing_is_sent_to_the_new_leader() {
    let mut trio = Trio::new(41);
    send_placements(&mut trio);
    let leader = trio.elect(SHARDS[0]);
    let name = |number: u64| Key::new(format!("{{{number}}}a")).unwrap();
    let key = (0..).map(name).find(|key| shard_of(key) == SHARDS[0]).unwrap();
    let value = Bytes::from_static(b"value");
    let condition = ringfort_request::Condition::Always;
    let operation = Operation::Put { key: key.clone(), value, ttl: None, condition };
    let now = trio.now;
    let write = Write { operation, identity: Identity::None };
    trio.node(leader).worker().write(now, &context(now), &write, 1).unwrap();
    trio.until("it is written", |trio| trio.answers.contains_key(&1));
    trio.cut_off.insert(leader);
    trio.run(Duration::from_millis(900));
    assert_eq!(trio.claimed_leader(SHARDS[0]), Some(leader), "it has not noticed yet");
    let prefix = key.to_bytes().slice(..key.as_bytes().len() - 1);
    let now = trio.now;
    let asked = List { prefix, ..list() };
    trio.node(leader).worker().list(now, &context(now), asked, 7).unwrap();
    trio.until("another leads, and this one knows", |trio| {
        trio.claimed_leader(SHARDS[0]).is_some_and(|new| new != leader)
            && trio.summary(leader, SHARDS[0]).is_some_and(|shard| !shard.leads)
    });
    // Messages that it sent meanwhile are lost with its connections.
    trio.cut_off.clear();
    let now = trio.now;
    for other in (0..3).filter(|node| *node != leader).map(NodeNumber) {
        trio.node(leader).worker().handle_node_down(now, other);
        trio.node(leader).worker().handle_node_up(other);
    }
    trio.until("the listing is answered", |trio| trio.answers.contains_key(&7));
    match &trio.answers[&7] {
        Ok(Response::Page(page)) => {
            assert_eq!(page.items.iter().map(|item| &item.key).collect::<Vec<_>>(), [&key]);
        }
        other => panic!("{other:?}"),
    }
}

/// A page omits an expired key only after the log has recorded that it is gone. Otherwise a new leader with a slower clock would show the
/// key again.
#[test]
fn a_page_that_omits_an_expired_key_waits_for_a_quorum() {
    let mut trio = Trio::new(42);
    let leader = trio.elect(SHARDS[0]);
    let name = |number: u64| Key::new(format!("{{{number}}}a")).unwrap();
    let key = (0..).map(name).find(|key| shard_of(key) == SHARDS[0]).unwrap();
    let value = Bytes::from_static(b"value");
    let condition = ringfort_request::Condition::Always;
    let ttl = Some(Duration::from_millis(100));
    let operation = Operation::Put { key: key.clone(), value, ttl, condition };
    let (now, write) = (trio.now, Write { operation, identity: Identity::None });
    trio.node(leader).worker().write(now, &context(now), &write, 1).unwrap();
    trio.until("it is written", |trio| trio.answers.contains_key(&1));
    trio.cut_off.insert(leader);
    trio.run(Duration::from_millis(140));
    let prefix = key.to_bytes().slice(..key.as_bytes().len() - 1);
    let (now, asked) = (trio.now, List { prefix, ..list() });
    trio.node(leader).worker().list(now, &context(now), asked, 7).unwrap();
    trio.run(Duration::from_millis(100));
    let other =
        (0..).map(name).find(|other| *other != key && shard_of(other) == SHARDS[0]).unwrap();
    let get = Get { key: other, consistency: Consistency::Linearizable, max_staleness: None };
    let now = trio.now;
    let got = trio.node(leader).worker().get(now, &context(now), &get, 8);
    assert!(matches!(got, Some(Ok(_))), "its lease has not run out: {got:?}");
    assert!(!trio.answers.contains_key(&7));
    trio.cut_off.clear();
    trio.until("the page is answered", |trio| trio.answers.contains_key(&7));
    match &trio.answers[&7] {
        Ok(Response::Page(page)) => assert_eq!(page.items, []),
        other => panic!("{other:?}"),
    }
}
