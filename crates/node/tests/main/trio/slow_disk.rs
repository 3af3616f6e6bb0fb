//! One node has a slower disk than the others, which commit without it.

use std::time::Duration;

use bytes::Bytes;
use ringfort_disk::{DiskOperation, Lane, OperationId};
use ringfort_request::{Condition, Identity, Operation, Write};
use ringfort_types::Key;

use super::{SHARDS, Trio};
use crate::support::{Requests, context, shard_of};

/// Sends a write to the leader without waiting for the answer.
pub(super) fn send_write(trio: &mut Trio, leader: u16) {
    let name = |number: u64| Key::new(format!("key-{number}")).unwrap();
    let key = (0..).map(name).find(|key| shard_of(key) == SHARDS[0]).unwrap();
    trio.writes += 1;
    let (now, id) = (trio.now, trio.writes);
    let value = Bytes::from(vec![id as u8; 100]);
    let operation =
        Operation::Put { key: key.clone(), value, ttl: None, condition: Condition::Always };
    let write = Write { operation, identity: Identity::None };
    trio.asked.insert(id, key);
    trio.node(leader).worker().write(now, &context(now), &write, id).unwrap();
    trio.settle();
}

/// The log operation that a node's disk executes, and whether it is a sync.
fn at(trio: &mut Trio, node: u16) -> Option<(OperationId, bool)> {
    let request = trio.node(node).disk().front(Lane::Log)?;
    Some((request.id, matches!(request.operation, DiskOperation::SyncData(_))))
}

/// Completes one sync of the slow node. The others commit more before its next one ends.
fn pass_a_sync(trio: &mut Trio, slow: u16, leader: u16) {
    trio.node(slow).disk().stall(Lane::Log, false);
    loop {
        let before = at(trio, slow);
        assert!(trio.node(slow).step().unwrap());
        if before.is_some_and(|(_, syncs)| syncs) && at(trio, slow) != before {
            break;
        }
    }
    trio.node(slow).disk().stall(Lane::Log, true);
    for _ in 0..3 {
        send_write(trio, leader);
    }
    trio.pass(Duration::from_millis(20));
}

/// A store is flushed even if its node always applies entries ahead of its own log. Otherwise the log would grow until the disk is full.
#[test]
fn a_slow_node_flushes_its_store_under_steady_writes() {
    for slow_leads in [false, true] {
        let mut trio = Trio::new(90);
        let leader = trio.elect(SHARDS[0]);
        let slow = (0..3).find(|node| (*node == leader) == slow_leads).unwrap();
        trio.node(slow).disk().stall(Lane::Log, true);
        send_write(&mut trio, leader);
        for _ in 0..3 {
            pass_a_sync(&mut trio, slow, leader);
        }
        trio.node(slow).want_flush(&[SHARDS[0]]);
        let end = trio.now + Duration::from_secs(1);
        while trio.look(slow).look().stats().flushes == 0 {
            assert!(trio.now < end, "no flush begins (the slow one leads: {slow_leads})");
            pass_a_sync(&mut trio, slow, leader);
        }
        // From here on it applies entries ahead of its log again.
        trio.settle();
        let raft = trio.summary(slow, SHARDS[0]).unwrap().status.unwrap().raft;
        assert!(raft.applied > raft.durable, "{raft:?}");
        assert!(trio.asked.is_empty(), "everything is answered");
        trio.node(slow).disk().stall(Lane::Log, false);
        trio.check_equal(SHARDS[0], &[0, 1, 2]);
        trio.kill(slow);
        trio.start(slow);
        trio.check_equal(SHARDS[0], &[0, 1, 2]);
    }
}

/// If a flush that waits for the log no longer fits on the disk, its replica applies entries ahead of the log again, so that no answer
/// waits for the slow disk.
#[test]
fn a_flush_that_no_longer_fits_delays_no_answer() {
    let mut trio = Trio::new(91);
    let leader = trio.elect(SHARDS[0]);
    trio.node(leader).disk().stall(Lane::Log, true);
    send_write(&mut trio, leader);
    assert!(trio.asked.is_empty(), "the others commit");
    trio.node(leader).want_flush(&[SHARDS[0]]);
    trio.pass(Duration::from_millis(20));
    send_write(&mut trio, leader);
    assert_eq!(trio.asked.len(), 1, "the flush waits for the log, and the answer with it");
    trio.node(leader).worker().budgets().handle_free(0);
    trio.run(Duration::from_millis(200));
    assert!(trio.asked.is_empty(), "nothing waits for a flush that cannot begin");
}
