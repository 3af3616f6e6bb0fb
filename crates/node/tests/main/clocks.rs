//! Shard time continues across restarts of a node's process.

use std::time::Duration;

use bytes::Bytes;
use ringfort_cluster::control::CreatedGroups;
use ringfort_request::{Condition, Consistency, Get, Identity, Operation, Write};
use ringfort_sim_node::SimNode;

use crate::support::{Driver, Requests, context, key, options};

const TTL: Duration = Duration::from_secs(2);
const TICK: Duration = Duration::from_millis(20);

fn is_there(node: &mut SimNode) -> bool {
    let (now, get) = (
        node.now,
        Get { key: key(1), consistency: Consistency::Linearizable, max_staleness: None },
    );
    let got = node.worker().get(now, &context(now), &get, 1).unwrap_or_else(|| {
        node.settle().unwrap();
        node.answers.pop().unwrap().1
    });
    got.unwrap().into_read().unwrap().found.is_some()
}

/// If each restart lost some shard time, keys would never expire on a node in a crash loop.
#[test]
fn keys_expire_in_a_crash_loop() {
    let mut driver = Driver::new(21);
    let value = Bytes::from_static(b"v");
    let condition = Condition::Always;
    let operation = Operation::Put { key: key(1), value, ttl: Some(TTL), condition };
    let (written, write) = (driver.node.now, Write { operation, identity: Identity::None });
    driver.node.worker().write(written, &context(written), &write, 1).unwrap();
    driver.node.settle().unwrap();
    driver.node.answers.clear();
    let mut node = driver.node;
    while node.now.since(written) < TTL {
        assert!(is_there(&mut node), "gone after {:?}", node.now.since(written));
        for _ in 0..3 {
            node.pass(TICK).unwrap();
            node.settle().unwrap();
        }
        let now = node.now + TICK;
        let mut disk = node.into_disk();
        disk.process_crash();
        node = SimNode::start(disk, options(CreatedGroups::All), now).unwrap();
        node.settle().unwrap();
    }
    node.pass(TICK).unwrap();
    node.settle().unwrap();
    assert!(!is_there(&mut node));
}
