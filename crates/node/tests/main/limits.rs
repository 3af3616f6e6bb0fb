//! A worker at its limits: full and failing disks, deadlines, too many requests, and large batches.

use std::time::Duration;

use ringfort_disk::Lane;

use ringfort_cluster::control::CreatedGroups;
use ringfort_node::Memory;
use ringfort_request::{Code, Condition, Identity, Operation, Refusal, Response, Write};
use ringfort_sim_disk::SimDisk;
use ringfort_sim_node::{SimNode, SimNodeOptions};
use ringfort_types::{GroupId, Monotonic, Outcome, ShardId};

use crate::support::{Driver, Requests, SHARDS, code, context, key, options, shard_of};

fn put(number: u64) -> Write {
    let operation = Operation::Put {
        key: key(number),
        value: bytes::Bytes::from_static(b"v"),
        ttl: None,
        condition: Condition::Always,
    };
    Write { operation, identity: Identity::None }
}

#[test]
fn a_write_that_times_out_after_its_proposal_has_an_unknown_outcome() {
    let mut driver = Driver::new(1);
    driver.node.disk().stall(Lane::Log, true);
    let now = driver.node.now;
    let mut context = context(now);
    context.deadline = now + Duration::from_secs(5);
    driver.node.worker().write(now, &context, &put(1), 7).unwrap();
    driver.node.settle().unwrap();
    driver.node.pass(Duration::from_millis(4999)).unwrap();
    assert!(driver.node.answers.is_empty());
    driver.node.pass(Duration::from_millis(1)).unwrap();
    let (waiter, response) = driver.node.answers.pop().unwrap();
    let refusal = response.unwrap_err();
    assert_eq!((waiter, refusal.code, refusal.outcome), (7, Code::Timeout, Some(Outcome::Unknown)));
    // The write still takes effect, and gets no second answer.
    driver.node.disk().stall(Lane::Log, false);
    driver.node.settle().unwrap();
    assert!(driver.node.answers.is_empty());
    assert_eq!(driver.listing().len(), 1);
}

#[test]
fn deletes_on_a_full_disk_replace_the_snapshot() {
    let mut driver = Driver::new(1);
    let mut step = |write: Write, growth_max: u64, flush: &[ShardId]| {
        let (now, node) = (driver.node.now, &mut driver.node);
        node.worker().write(now, &context(now), &write, 1).unwrap();
        node.settle().unwrap();
        node.want_flush(flush);
        node.worker().budgets().set_growth_max(growth_max);
        node.pass(Duration::from_secs(1)).unwrap();
        node.settle().unwrap();
        node.look().stats().flushes
    };
    let delete = || Write {
        operation: Operation::Delete { key: key(1), condition: Condition::Always },
        identity: Identity::None,
    };
    assert_eq!(step(put(1), u64::MAX, &[shard_of(&key(1))]), 1);
    assert_eq!(step(delete(), u64::MAX, &[]), 1, "the disk has space");
    assert_eq!(step(delete(), 0, &[]), 2);
    assert_eq!(step(delete(), 0, &[]), 2, "nothing more is to gain");
}

/// After a refused write, a batch must not write the same key. If the client repeated the batch under its key, the refused write would be
/// executed after the later one.
#[test]
fn after_a_refused_write_a_batch_does_not_write_the_same_key() {
    let mut driver = Driver::new(4);
    let delete = |number| Operation::Delete { key: key(number), condition: Condition::Always };
    let put = |number| put(number).operation;
    let operations = [put(1), delete(2), delete(1), put(3), put(1)];
    let identity = Identity::IdempotencyKey("repeated".into());
    let batch = |driver: &mut Driver| {
        let now = driver.node.now;
        driver.node.worker().batch(now, &identity, operations.clone(), 1);
        driver.node.settle().unwrap();
        driver.node.answers.pop().unwrap().1.unwrap().into_batch().unwrap()
    };
    driver.node.worker().budgets().set_growth_max(0);
    let refused = |result: &Result<_, Refusal>| {
        let said = result.as_ref().err().map(|refusal| (refusal.code, refusal.outcome));
        assert!(matches!(said, None | Some((Code::StorageFull, Some(Outcome::NotApplied)))));
        said.is_some()
    };
    let all: Vec<_> = batch(&mut driver).iter().map(refused).collect();
    assert_eq!(all, [true, false, true, true, true]);
    driver.node.worker().budgets().set_growth_max(1 << 20);
    assert!(batch(&mut driver).iter().all(Result::is_ok));
    let listed: Vec<_> = driver.listing().into_keys().collect();
    assert_eq!(listed, [key(1), key(3)]);
}

/// The same holds for a write that is accepted and then not proposed because too much is uncommitted: the smaller delete after it must not
/// be proposed either.
#[test]
fn after_an_unproposed_write_a_batch_does_not_write_the_same_key() {
    let mut small = options(CreatedGroups::None);
    small.raft.uncommitted_bytes_max = 30_000;
    let mut node = SimNode::start(SimDisk::new(1), small, Monotonic(1)).unwrap();
    node.settle().unwrap();
    node.pass(Duration::from_secs(5)).unwrap();
    node.settle().unwrap();
    node.disk().stall(Lane::Log, true);
    let put = || Operation::Put {
        key: key(1),
        value: bytes::Bytes::from(vec![7; 20_000]),
        ttl: None,
        condition: Condition::Always,
    };
    let now = node.now;
    let write = Write { operation: put(), identity: Identity::None };
    node.worker().write(now, &context(now), &write, 1).unwrap();
    let delete = Operation::Delete { key: key(1), condition: Condition::Always };
    let identity = Identity::IdempotencyKey("repeated".into());
    node.worker().batch(now, &identity, [put(), delete], 2);
    node.settle().unwrap();
    node.disk().stall(Lane::Log, false);
    node.settle().unwrap();
    node.answers.sort_by_key(|(waiter, _)| *waiter);
    let [(1, Ok(_)), (2, Ok(Response::Batch(results)))] = &node.answers[..] else {
        panic!("{:?}", node.answers);
    };
    let is_overloaded = |result: &Result<_, Refusal>| {
        result.as_ref().is_err_and(|refusal| refusal.code == Code::Overloaded)
    };
    assert!(results.iter().all(is_overloaded), "{results:?}");
    // The next turn accepts as much as fits.
    let now = node.now;
    node.worker().write(now, &context(now), &write, 4).unwrap();
    node.settle().unwrap();
    assert_eq!(
        node.answers.last().map(|(waiter, response)| (*waiter, code(response))),
        Some((4, None))
    );
}

#[test]
fn a_full_disk_refuses_puts_and_accepts_deletes() {
    let mut driver = Driver::new(2);
    driver.node.worker().budgets().set_growth_max(0);
    let now = driver.node.now;
    let refusal = driver.node.worker().write(now, &context(now), &put(1), 1).unwrap_err();
    assert_eq!((refusal.code, refusal.outcome), (Code::StorageFull, Some(Outcome::NotApplied)));
    let delete = Operation::Delete { key: key(1), condition: Condition::Always };
    let delete = Write { operation: delete, identity: Identity::None };
    driver.node.worker().write(now, &context(now), &delete, 2).unwrap();
    driver.node.worker().budgets().set_growth_max(1 << 20);
    driver.node.worker().write(now, &context(now), &put(1), 3).unwrap();
    driver.node.settle().unwrap();
    let answers: Vec<_> =
        driver.node.answers.iter().map(|(id, response)| (*id, code(response))).collect();
    assert_eq!(answers.len(), 2, "{answers:?}");
    assert!(answers.iter().all(|(_, code)| code.is_none()));
}

/// Deletes are what frees memory. Most clients send them with an idempotency key, whose answer takes a little.
#[test]
fn a_node_over_its_memory_limit_accepts_deletes_with_an_idempotency_key() {
    let mut driver = Driver::new(3);
    let (limit, used) = (256 << 20, 300 << 20);
    let memory = Memory { limit, used, workers: 1, holds_data: true, is_shared: false };
    driver.node.worker().budgets().set_memory(memory.share());
    let now = driver.node.now;
    let identity = || Identity::IdempotencyKey("once".into());
    let put = Write { identity: identity(), ..put(1) };
    let refusal = driver.node.worker().write(now, &context(now), &put, 1).unwrap_err();
    assert_eq!((refusal.code, refusal.outcome), (Code::StorageFull, Some(Outcome::NotApplied)));
    let operation = Operation::Delete { key: key(1), condition: Condition::Always };
    let delete = Write { operation, identity: identity() };
    driver.node.worker().write(now, &context(now), &delete, 2).unwrap();
    driver.node.settle().unwrap();
    let (waiter, response) = driver.node.answers.pop().unwrap();
    assert_eq!((waiter, code(&response)), (2, None));
}

/// A start needs memory for the log of a group, which overwrites make longer than the data.
#[test]
fn a_log_that_is_long_for_the_memory_is_flushed() {
    let mut driver = Driver::new(3);
    let memory = Memory { limit: 1 << 20, used: 0, workers: 1, holds_data: true, is_shared: false };
    driver.node.worker().budgets().set_memory(memory.share());
    let overwrite = |driver: &mut Driver| {
        let operation = Operation::Put {
            key: key(1),
            value: bytes::Bytes::from(vec![7; 20_000]),
            ttl: None,
            condition: Condition::Always,
        };
        let now = driver.node.now;
        let write = Write { operation, identity: Identity::None };
        driver.node.worker().write(now, &context(now), &write, 1).unwrap();
        driver.node.settle().unwrap();
        driver.node.pass(Duration::from_secs(1)).unwrap();
        driver.node.settle().unwrap();
        driver.node.look().stats().flushes
    };
    // 64 KiB, a sixteenth of the memory, are exceeded by each fourth one.
    let flushes = [(); 8].map(|()| overwrite(&mut driver));
    assert_eq!(flushes, [0, 0, 0, 1, 1, 1, 1, 2]);
}

/// A start needs memory for each entry, however small the entries are and however many groups share them.
#[test]
fn logs_with_many_entries_for_the_memory_are_flushed() {
    let mut driver = Driver::new(3);
    // The memory allows 64 entries for each worker, and far more bytes than these entries have.
    let memory =
        Memory { limit: 1 << 30, used: 0, workers: 1 << 14, holds_data: true, is_shared: false };
    let mut flushes = Vec::new();
    for number in 0..100 {
        driver.node.worker().budgets().set_memory(memory.share());
        let now = driver.node.now;
        driver.node.worker().write(now, &context(now), &put(number), 1).unwrap();
        driver.node.settle().unwrap();
        driver.node.pass(Duration::from_millis(20)).unwrap();
        flushes.push(driver.node.look().stats().flushes);
    }
    assert!(flushes[32] == 0 && (1..=u64::from(SHARDS) * 2).contains(&flushes[99]), "{flushes:?}");
}

/// The disk has free space and refuses new segments all the same, as with a quota. No request may wait for a segment that cannot be
/// created.
#[test]
fn without_new_segments_puts_are_refused_then_all_writes_until_space_returns() {
    let mut driver = Driver::new(9);
    let value = bytes::Bytes::from(vec![7; 20_000]);
    let put = |number| Write {
        operation: Operation::Put {
            key: key(number),
            value: value.clone(),
            ttl: None,
            condition: Condition::Always,
        },
        identity: Identity::None,
    };
    let delete = |number| Write {
        operation: Operation::Delete { key: key(number), condition: Condition::Always },
        identity: Identity::None,
    };
    // Submits one write and runs the node. The write must be refused or answered.
    let mut id = 0;
    let mut try_write = |driver: &mut Driver, write: &Write| {
        id += 1;
        let now = driver.node.now;
        driver.node.worker().write(now, &context(now), write, id)?;
        driver.node.settle().unwrap();
        driver.node.pass(Duration::from_millis(20)).unwrap();
        driver.node.settle().unwrap();
        let answered = driver.node.answers.pop().map(|(answered, _)| answered);
        assert_eq!(answered, Some(id), "an accepted write is answered at once");
        Ok::<_, ringfort_request::Refusal>(())
    };
    try_write(&mut driver, &put(0)).unwrap();
    let used = driver.node.disk().used();
    driver.node.disk().set_capacity(Some(used + (200 << 10)));
    let refused = (0..1000).find_map(|number| try_write(&mut driver, &put(number % 12)).err());
    let refused = refused.unwrap();
    assert_eq!((refused.code, refused.outcome), (Code::StorageFull, Some(Outcome::NotApplied)));
    for number in 0..12 {
        try_write(&mut driver, &delete(number)).unwrap();
    }
    assert_eq!(driver.listing().len(), 0, "reads go on");
    // Now not even a flush fits, which would let the log reuse a segment.
    driver.node.disk().set_capacity(Some(0));
    let refused = (0..100_000).find_map(|_| try_write(&mut driver, &delete(1)).err()).unwrap();
    assert_eq!((refused.code, refused.outcome), (Code::StorageFull, Some(Outcome::NotApplied)));
    assert_eq!(driver.listing().len(), 0, "reads go on");
    driver.node.disk().set_capacity(None);
    // The log retries by itself.
    driver.node.pass(Duration::from_secs(2)).unwrap();
    driver.node.settle().unwrap();
    try_write(&mut driver, &put(1)).unwrap();
    assert_eq!(driver.listing().len(), 1);
}

#[test]
fn after_a_failed_sync_the_node_stops_without_answering() {
    let mut driver = Driver::new(3);
    driver.node.disk().fail_sync_in(0);
    let now = driver.node.now;
    driver.node.worker().write(now, &context(now), &put(1), 1).unwrap();
    assert!(driver.node.settle().is_err());
    assert!(driver.node.answers.is_empty());
}

#[test]
fn a_flush_that_fails_on_a_full_disk_is_repeated() {
    let mut driver = Driver::new(4);
    for _ in 0..40 {
        driver.write();
        driver.node.settle().unwrap();
    }
    let used = driver.node.disk().used();
    driver.node.disk().set_capacity(Some(used));
    driver.node.want_flush(&[ShardId(0)]);
    driver.node.settle().unwrap();
    let stats = driver.node.look().stats();
    assert_eq!((stats.flushes, stats.flushes_failed), (0, 1));
    driver.check("while the disk is full");
    driver.node.disk().set_capacity(None);
    assert_eq!(driver.node.look().stats().flushes, 0);
    // The flush is repeated without another request.
    driver.node.pass(Duration::from_secs(2)).unwrap();
    driver.node.settle().unwrap();
    assert_eq!(driver.node.look().stats().flushes, 1);
    driver.check("once there is space");
}

/// A flush that cannot fit is not started: it would take the space that the log needs for deletes.
#[test]
fn a_flush_that_does_not_fit_leaves_the_space_to_the_log() {
    let mut driver = Driver::new(11);
    let shard = ShardId(0);
    let other = (0..).find(|number| shard_of(&key(*number)) == ShardId(1)).unwrap();
    let large = (0..200).filter(|number| shard_of(&key(*number)) == shard);
    for (number, len) in large.map(|number| (number, 60_000)).chain([(other, 1)]) {
        let operation = Operation::Put {
            key: key(number),
            value: bytes::Bytes::from(vec![7; len]),
            ttl: None,
            condition: Condition::Always,
        };
        let now = driver.node.now;
        let write = Write { operation, identity: Identity::None };
        driver.node.worker().write(now, &context(now), &write, number).unwrap();
        driver.node.settle().unwrap();
    }
    let stored = driver.node.look().holdings().scratch;
    let flushes = driver.node.look().stats().flushes;
    let for_log = 2 * options(CreatedGroups::None).log.segment_bytes;
    assert!(stored > 2 * for_log, "{stored}");
    let leave = |driver: &mut Driver, bytes| {
        let used = driver.node.disk().used();
        driver.node.disk().set_capacity(Some(used + bytes));
        driver.node.worker().budgets().handle_free(bytes);
    };
    leave(&mut driver, for_log);
    // Another flush that fits does not wait for it.
    driver.node.want_flush(&[shard, ShardId(1)]);
    for _ in 0..3 {
        while driver.node.step().unwrap() {
            let free = driver.node.disk().free().unwrap();
            assert!(free + 4096 > for_log, "{free} bytes are left for the log");
        }
        driver.node.pass(Duration::from_secs(1)).unwrap();
    }
    let stats = driver.node.look().stats();
    assert_eq!((stats.flushes, stats.flushes_failed), (flushes + 1, 0));
    // A flush that frees space may use all that is free meanwhile.
    leave(&mut driver, stored + (64 << 10));
    driver.node.pass(Duration::from_secs(1)).unwrap();
    driver.node.settle().unwrap();
    let stats = driver.node.look().stats();
    assert_eq!((stats.flushes, stats.flushes_failed), (flushes + 2, 0));
}

#[test]
fn requests_beyond_the_limit_are_refused_at_once() {
    let mut driver = Driver::new(5);
    driver.node.disk().stall(Lane::Log, true);
    let now = driver.node.now;
    let mut refused = None;
    for id in 0..20_000 {
        if let Err(refusal) = driver.node.worker().write(now, &context(now), &put(id % 12), id) {
            refused = Some(refusal);
            break;
        }
    }
    let refusal = refused.unwrap();
    assert_eq!((refusal.code, refusal.outcome), (Code::Overloaded, Some(Outcome::NotApplied)));
    driver.node.disk().stall(Lane::Log, false);
    driver.node.settle().unwrap();
    assert_eq!(driver.node.answers.len(), 10_000);
}

#[test]
fn commands_count_against_the_limit_after_their_requests_timed_out() {
    let mut driver = Driver::new(7);
    driver.node.disk().stall(Lane::Log, true);
    let mut admitted = 0;
    let refusal = loop {
        let now = driver.node.now;
        let mut context = context(now);
        context.deadline = now + Duration::from_millis(1);
        let value = vec![1; 60_000];
        let operation = Operation::Put {
            key: key(1),
            value: value.into(),
            ttl: None,
            condition: Condition::Always,
        };
        let write = Write { operation, identity: Identity::None };
        match driver.node.worker().write(now, &context, &write, 1) {
            Ok(()) => admitted += 60_000,
            Err(refusal) => break refusal,
        }
        // Every request times out. Its command stays until the disk works again.
        driver.node.pass(Duration::from_millis(2)).unwrap();
        // Segments are still prepared. Otherwise puts would wait for one, outside the log.
        driver.node.settle().unwrap();
    };
    assert_eq!(refusal.code, Code::Overloaded);
    assert!((16_000_000..18_000_000).contains(&admitted), "{admitted}");
    let now = driver.node.now;
    driver.node.worker().write(now, &context(now), &put(3), 3).expect("a small put still fits");
    driver.node.disk().stall(Lane::Log, false);
    driver.node.settle().unwrap();
    let now = driver.node.now;
    driver.node.worker().write(now, &context(now), &put(2), 2).unwrap();
    driver.node.settle().unwrap();
    assert!(matches!(driver.node.answers.last(), Some((2, Ok(_)))));
}

#[test]
fn remembered_answers_expire_without_traffic() {
    let mut driver = Driver::new(8);
    let keyed = Write { identity: Identity::IdempotencyKey("k".into()), ..put(1) };
    let now = driver.node.now;
    driver.node.worker().write(now, &context(now), &keyed, 1).unwrap();
    driver.node.settle().unwrap();
    let remembered = |driver: &mut Driver| {
        let shards = driver.node.look().shards();
        shards.iter().filter_map(|shard| Some(shard.status.as_ref()?.retry_bytes)).sum::<u64>()
    };
    assert!(remembered(&mut driver) > 0);
    driver.node.pass(Duration::from_secs(599)).unwrap();
    driver.node.settle().unwrap();
    assert!(remembered(&mut driver) > 0);
    driver.node.pass(Duration::from_secs(2)).unwrap();
    driver.node.settle().unwrap();
    assert_eq!(remembered(&mut driver), 0);
}

#[test]
fn the_bytes_that_one_batch_reads_are_limited() {
    let mut driver = Driver::new(6);
    let now = driver.node.now;
    let large = Operation::Put {
        key: key(1),
        value: vec![7; 60_000].into(),
        ttl: None,
        condition: Condition::Always,
    };
    let large = Write { operation: large, identity: Identity::None };
    driver.node.worker().write(now, &context(now), &large, 1).unwrap();
    driver.node.settle().unwrap();
    let gets = (0..1000).map(|_| Operation::Get { key: key(1) });
    driver.node.worker().batch(now, &Identity::None, gets, 2);
    driver.node.settle().unwrap();
    let answers = driver.node.answers.pop().unwrap().1.unwrap().into_batch().unwrap();
    let served = answers.iter().filter(|answer| answer.is_ok()).count();
    assert_eq!(served, (16 << 20) / 60_009, "values and their heads up to 16 MiB");
    let refused = answers.into_iter().filter_map(Result::err);
    assert!(refused.map(|refusal| refusal.code).all(|code| code == Code::TooLarge));
}

/// A node that has restarted after 50 writes and applied all of them, without time passing.
fn restart(change: impl FnOnce(&mut SimNodeOptions)) -> SimNode {
    let mut driver = Driver::new(2);
    for number in 0..50 {
        let now = driver.node.now;
        driver.node.worker().write(now, &context(now), &put(number), number).unwrap();
        driver.node.settle().unwrap();
    }
    let (mut disk, now) = (driver.node.into_disk(), Monotonic(1_000_000_000));
    disk.process_crash();
    let mut options = options(CreatedGroups::All);
    change(&mut options);
    let mut node = SimNode::start(disk, options, now).unwrap();
    node.settle().unwrap();
    for shard in 0..SHARDS {
        let status = node.look().group_status(GroupId::of_shard(ShardId(shard))).unwrap();
        assert_eq!(status.applied, status.commit, "shard {shard}");
    }
    node
}

/// A log that is applied in parts must not need a tick for each part: with small parts, a node would take a minute to serve its data.
#[test]
fn a_log_applied_in_parts_needs_no_ticks() {
    let node = restart(|options| options.raft.apply_bytes_max = 1);
    let status = node.look().group_status(GroupId::of_shard(shard_of(&key(1)))).unwrap();
    assert!(status.counters.applies_cut > 10, "{status:?}");
}

/// A turn applies a limited number of bytes and leaves the other groups to the next turn, so that a start does not block requests.
#[test]
fn a_turn_applies_a_limited_number_of_bytes() {
    let node = restart(|options| options.limits.apply_bytes_per_turn = 1);
    assert!(node.look().stats().groups_put_off >= u64::from(SHARDS) - 1);
    let node = restart(|_| {});
    assert_eq!(node.look().stats().groups_put_off, 0);
}
