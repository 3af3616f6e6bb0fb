//! Proposal batching: commands wait for further ones, for a limited time.

use std::time::Duration;

use bytes::Bytes;
use ringfort_request::{
    Condition, Identity, Operation, Request, TxnId, TxnRequest, TxnStep, Write,
};
use ringfort_sim_node::numbered;
use ringfort_types::{Index, Key, Term};

use super::{SHARDS, Trio};
use crate::support::{Requests, context, shard_of};

impl Trio {
    /// Sends writes to a node that leads the first shard, and runs a turn.
    fn send_writes(&mut self, leader: u16, ids: std::ops::Range<u64>) {
        let now = self.now;
        for id in ids {
            let name = |number: u64| Key::new(format!("key-{id}-{number}")).unwrap();
            let key = (0..).map(name).find(|key| shard_of(key) == SHARDS[0]).unwrap();
            let (value, condition) = (Bytes::from_static(b"v"), Condition::Always);
            let operation = Operation::Put { key, value, ttl: None, condition };
            let write = Write { operation, identity: Identity::None };
            self.node(leader).worker().write(now, &context(now), &write, id).unwrap();
        }
        self.node(leader).worker().poll(now);
    }

    /// Sends the commit of a transaction's lock to a node that leads the first shard, and runs a turn.
    fn send_commit(&mut self, leader: u16, waiter: u64) {
        let (now, id) = (self.now, TxnId { home: SHARDS[1], term: Term(1), number: waiter });
        let request = Request::Txn(Box::new(TxnRequest {
            shard: SHARDS[0],
            step: TxnStep::Resolve { id, commit: Some(1) },
            identity: Identity::None,
            operations: Vec::new(),
            share_bytes: None,
        }));
        let worker = self.node(leader).worker();
        assert_eq!(worker.request(now, &context(now), request, numbered(waiter)), None);
        worker.poll(now);
    }

    fn last(&self, node: u16) -> Index {
        self.summary(node, SHARDS[0]).unwrap().status.unwrap().raft.last
    }
}

/// Three writes, 1000 to 1002, are under way. Returns the leader, and the end of its log before them. With `cut_off`, no other node
/// receives them.
fn with_three_under_way(seed: u64, cut_off: bool) -> (Trio, u16, Index) {
    let mut trio = Trio::new(seed);
    let leader = trio.elect(SHARDS[0]);
    if cut_off {
        trio.cut_off.insert(leader);
    }
    let before = trio.last(leader);
    trio.send_writes(leader, 1000..1003);
    (trio, leader, before)
}

#[test]
fn commands_wait_while_many_are_under_way() {
    let (mut trio, leader, before) = with_three_under_way(21, false);
    assert_eq!(trio.last(leader), before.next(), "nothing was under way: one entry, at once");
    trio.send_writes(leader, 1003..1005);
    assert_eq!(trio.last(leader), before.next(), "three are under way: two wait");
    let until = trio.node(leader).worker().turn_due().expect("a command waits");
    assert!(until > trio.now && until <= trio.now + Duration::from_millis(1));
    // No time passes: the wait ends because the earlier commands are answered.
    trio.settle();
    assert!((1000..1005).all(|id| trio.answers.contains_key(&id)), "{:?}", trio.answers);
    assert_eq!(trio.last(leader).0, before.0 + 2, "the two came in one entry");
    assert_eq!(trio.node(leader).worker().turn_due(), None);
}

#[test]
fn the_end_of_a_lock_waits_for_the_next_entry_or_tick_only_on_a_busy_worker() {
    let mut trio = Trio::new(24);
    let leader = trio.elect(SHARDS[0]);
    let before = trio.last(leader).0;
    trio.send_commit(leader, 1000);
    assert_eq!(trio.last(leader).0, before + 1, "nothing else is under way");
    trio.send_commit(leader, 1001);
    assert_eq!(trio.last(leader).0, before + 1);
    trio.send_writes(leader, 1002..1003);
    assert_eq!(trio.last(leader).0, before + 2, "the commit shares the entry of the write");
    trio.send_commit(leader, 1003);
    assert_eq!(trio.node(leader).worker().turn_due(), None);
    trio.run(Duration::from_millis(20));
    assert!((1000..1004).all(|id| trio.answers[&id].is_ok()), "{:?}", trio.answers);
}

#[test]
fn as_many_commands_as_are_under_way_do_not_wait() {
    let (mut trio, leader, before) = with_three_under_way(22, false);
    trio.send_writes(leader, 1003..1006);
    assert_eq!(trio.last(leader).0, before.0 + 2);
}

/// Another shard's commands may be under way for as long as its quorum is away.
#[test]
fn the_wait_ends_even_if_nothing_is_applied() {
    let (mut trio, leader, before) = with_three_under_way(23, true);
    trio.send_writes(leader, 1003..1004);
    assert_eq!(trio.last(leader), before.next());
    let until = trio.node(leader).worker().turn_due().expect("a command waits");
    trio.now = until;
    trio.send_writes(leader, 1004..1004);
    assert_eq!(trio.last(leader).0, before.0 + 2);
}

/// Commands that are held back are proposed before a leadership transfer, which would refuse them.
#[test]
fn held_commands_are_proposed_before_a_leadership_transfer() {
    let (mut trio, leader, _) = with_three_under_way(24, false);
    trio.send_writes(leader, 1003..1004);
    assert!(trio.node(leader).worker().turn_due().is_some(), "a command waits");
    let now = trio.now;
    assert!(trio.node(leader).worker().hand_over(now, |_| true) > 0);
    trio.settle();
    let answers = &trio.answers;
    let done = |id: &u64| answers.get(id).is_some_and(Result::is_ok);
    assert!((1000..1004).all(|id| done(&id)), "{answers:?}");
}
