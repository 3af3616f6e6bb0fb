//! Quotas during a change of the leader.

use std::sync::Arc;
use std::time::Duration;

use ringfort_proto::peer::consensus::Body;
use ringfort_request::quota::{Quota, Quotas, QuotasVersion};
use ringfort_request::{Cause, Condition, Identity, Operation, Write};
use ringfort_types::{FeatureLevel, Key, ReplicaId};

use super::placement::map_with;
use super::{SHARDS, Trio};
use crate::support::{Requests, context, shard_of};

/// Sends a put of 1,000 bytes to a node. The key of the put is also its idempotency key.
fn put(trio: &mut Trio, node: u16, name: &str, id: u64) {
    let (key, value) = (Key::new(name.to_owned()).unwrap(), vec![0; 1000].into());
    let operation = Operation::Put { key, value, ttl: None, condition: Condition::Always };
    let write = Write { operation, identity: Identity::IdempotencyKey(name.to_owned().into()) };
    let now = trio.now;
    if let Err(refusal) = trio.node(node).worker().write(now, &context(now), &write, id) {
        trio.answers.insert(id, Err(refusal));
    }
    trio.run(Duration::from_millis(100));
}

#[test]
fn a_new_leader_refuses_no_write_before_it_knows_the_earlier_attempts() {
    let mut trio = Trio::new(72);
    let mut tags = (0..100).map(|number| format!("{{{number}}}"));
    let tag = tags.find(|tag| shard_of(&Key::new(tag.clone()).unwrap()) == SHARDS[0]).unwrap();
    let (name, prefix) = ("q".into(), tag.clone().into());
    let list = vec![Quota { name, prefix, limit_bytes: Some(1500), ..Quota::default() }];
    let quotas = Quotas { version: QuotasVersion { recovery: 0, revision: 1 }, list };
    let map = map_with(1, ReplicaId(0), |it| it.feature_level = FeatureLevel::NEWEST);
    let map = Arc::new(map.with_quotas(Arc::new(quotas)));
    (0..3).for_each(|node| trio.node(node).worker().handle_map(&map));
    let old = trio.elect(SHARDS[0]);
    trio.run(Duration::from_secs(1));

    // The followers learn the usage of the first attempt, but not that its entry is committed.
    trio.tamper = Some(Box::new(|_, _, frame| {
        for message in &mut frame.consensus {
            match &mut message.body {
                Some(Body::Append(append)) => append.commit = 0,
                Some(Body::Heartbeat(heartbeat)) => heartbeat.commit = 0,
                Some(Body::ReadIndexAnswer(answer)) => answer.index = 0,
                _ => {}
            }
        }
        true
    }));
    put(&mut trio, old, &format!("{tag}a"), 1);
    assert!(trio.answers[&1].is_ok());
    trio.kill(old);

    // The new leader cannot commit anything yet.
    trio.tamper = Some(Box::new(|_, _, frame| {
        frame.consensus.retain(|message| !matches!(message.body, Some(Body::AppendAck(_))));
        true
    }));
    trio.until("the shard has a new leader", |trio| trio.leader(SHARDS[0]).is_some());
    let new = trio.leader(SHARDS[0]).unwrap();
    assert_eq!(trio.summary(new, SHARDS[0]).unwrap().size.keys, 0, "the first attempt is applied");
    put(&mut trio, new, &format!("{tag}a"), 2);
    put(&mut trio, new, &format!("{tag}b"), 3);
    assert_eq!(trio.answers.len(), 1, "{:?}", trio.answers);

    trio.tamper = None;
    trio.until("both writes are answered", |trio| trio.answers.len() == 3);
    assert!(trio.answers[&2].is_ok(), "{:?}", trio.answers[&2]);
    assert!(trio.answers[&3].as_ref().unwrap_err().has_cause(&Cause::QuotaExceeded));
}
