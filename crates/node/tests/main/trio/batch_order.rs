//! Operations of one batch keep their order, even if some have to wait.

use std::time::Duration;

use bytes::Bytes;
use ringfort_node::WorkerLimits;
use ringfort_raft::Settings;
use ringfort_request::{Condition, Done, Identity, Operation};
use ringfort_types::{Key, Outcome};

use super::{SHARDS, Trio, settings};
use crate::support::{Requests, shard_of};

/// A get that waits for its leader's confirmation must not read a later put of its own batch.
#[test]
fn a_waiting_get_does_not_read_later_puts_of_its_batch() {
    let mut trio = Trio::new(11);
    let leader = trio.elect(SHARDS[0]);
    trio.cut_off.insert(leader);
    trio.run(Duration::from_millis(900));
    assert_eq!(trio.claimed_leader(SHARDS[0]), Some(leader), "it has not noticed yet");
    let name = |number: u64| Key::new(format!("batch-{number}")).unwrap();
    let key = (0..).map(name).find(|key| shard_of(key) == SHARDS[0]).unwrap();
    let put = |value: &'static str| Operation::Put {
        key: key.clone(),
        value: Bytes::from(value),
        ttl: None,
        condition: Condition::Always,
    };
    let get = Operation::Get { key: key.clone() };
    let operations = [get.clone(), put("first"), get.clone(), put("second"), get];
    let now = trio.now;
    trio.node(leader).worker().batch(now, &Identity::None, operations, 1000);
    trio.cut_off.clear();
    trio.until("the batch is answered", |trio| trio.answers.contains_key(&1000));
    let results = trio.answers[&1000].clone().unwrap().into_batch().unwrap();
    let value = |position: usize| match &results[position].as_ref().unwrap().done {
        Done::Read(found) => found.as_ref().map(|found| found.value.clone()),
        done => panic!("{done:?}"),
    };
    assert_eq!(value(0), None);
    assert_eq!(value(2).as_deref(), Some(&b"first"[..]));
    assert_eq!(value(4).as_deref(), Some(&b"second"[..]));
}

/// Raft refuses the first put while the second one waits for another large write. If the second were executed and remembered, a repetition
/// of the batch would leave the value of the first.
#[test]
fn a_waiting_write_does_not_overtake_a_refused_one_of_its_batch() {
    let raft = Settings { uncommitted_bytes_max: 1_000, ..settings() };
    let limits =
        WorkerLimits { bulk_write_bytes: 100, large_under_way_bytes: 100, ..Default::default() };
    let mut trio = Trio::limited(12, raft, limits);
    let leader = trio.elect(SHARDS[0]);
    trio.run(Duration::from_millis(200));
    let name = |number: u64| Key::new(format!("batch-{number}")).unwrap();
    let keys: Vec<_> = (0..).map(name).filter(|key| shard_of(key) == SHARDS[0]).take(2).collect();
    let put = |key: usize, bytes: usize| Operation::Put {
        key: keys[key].clone(),
        value: vec![7; bytes].into(),
        ttl: None,
        condition: Condition::Always,
    };
    let (now, identity) = (trio.now, Identity::IdempotencyKey(Bytes::from_static(b"once")));
    let batch = [put(1, 1), put(1, 500)];
    let worker = trio.node(leader).worker();
    worker.batch(now, &Identity::None, [put(0, 2_000)], 1000);
    worker.poll(now);
    worker.batch(now, &identity, batch.clone(), 1001);
    let results = |trio: &mut Trio, id: u64| {
        trio.until("the batch is answered", |trio| trio.answers.contains_key(&id));
        trio.answers[&id].clone().unwrap().into_batch().unwrap()
    };
    for result in results(&mut trio, 1001) {
        assert_eq!(result.unwrap_err().outcome, Some(Outcome::NotApplied));
    }
    assert!(results(&mut trio, 1000)[0].is_ok());
    let now = trio.now;
    trio.node(leader).worker().batch(now, &identity, batch, 1002);
    let done: Vec<_> = results(&mut trio, 1002).into_iter().map(|of| of.unwrap().done).collect();
    assert!(
        matches!(done[..], [Done::Put(first), Done::Put(second)] if first < second),
        "{done:?}"
    );
}
