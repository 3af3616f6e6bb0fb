//! A group whose log is much longer than its data, and than what a start reads at once.

use std::time::Duration;

use bytes::Bytes;
use ringfort_cluster::control::CreatedGroups;
use ringfort_request::{Condition, Done, Identity, Operation, OperationResult, Response, Write};
use ringfort_sim_disk::SimDisk;
use ringfort_sim_node::{SimNode, SimNodeOptions};
use ringfort_types::{Monotonic, ShardId};

use crate::support::{Requests, context, key, options, shard_of};

const OVERWRITES: u64 = 60;

fn write(node: &mut SimNode, operation: Operation, waiter: u64) {
    let now = node.now;
    let write = Write { operation, identity: Identity::None };
    node.worker().write(now, &context(now), &write, waiter).unwrap();
    node.settle().unwrap();
}

fn log_bytes(node: &SimNode, shard: ShardId) -> u64 {
    let shards = node.look().shards();
    shards.iter().find(|of| of.shard == shard).unwrap().status.as_ref().unwrap().log_bytes
}

/// With little memory, most of the log is applied before the replica exists. Nothing is lost, and the size of the log is known.
#[test]
fn a_log_that_is_read_in_parts_gives_the_same_state() {
    let mut long = options(CreatedGroups::None);
    long.log.log_bytes_target = 8 << 20;
    let mut node = SimNode::start(SimDisk::new(1), long.clone(), Monotonic(1)).unwrap();
    node.settle().unwrap();
    let shard = shard_of(&key(1));
    for number in 0..OVERWRITES {
        let value = Bytes::from(vec![number as u8; 20_000]);
        let condition = Condition::Always;
        write(&mut node, Operation::Put { key: key(1), value, ttl: None, condition }, number);
    }
    let before = log_bytes(&node, shard);
    assert!(before > OVERWRITES * 20_000, "{before}");
    let now = node.now + Duration::from_secs(1);
    let disk = node.into_disk();
    let mut found = Vec::new();
    for reopen_bytes_max in [u64::MAX, 0] {
        let mut scarce = SimNodeOptions { created_groups: CreatedGroups::All, ..long.clone() };
        scarce.log.reopen_bytes_max = reopen_bytes_max;
        let mut node = SimNode::start(disk.clone(), scarce, now).unwrap();
        node.settle().unwrap();
        assert_eq!(node.findings, [""; 0]);
        write(&mut node, Operation::Get { key: key(1) }, 0);
        let (_, answer) = node.answers.pop().unwrap();
        let Ok(Response::Operation(OperationResult { done: Done::Read(Some(read)), .. })) = answer
        else {
            panic!("{answer:?}")
        };
        assert_eq!(read.value[0], OVERWRITES as u8 - 1);
        found.push((read, log_bytes(&node, shard)));
    }
    assert!(found[0].1 >= before, "{} of {before} bytes", found[0].1);
    assert_eq!(found[0], found[1]);
}
