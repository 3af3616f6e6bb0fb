//! Keys that readers saw as expired, while their puts are pending and across changes of leadership.

use std::time::Duration;

use bytes::Bytes;
use ringfort_raft::Settings;
use ringfort_replica::ReadResult;
use ringfort_replica::command::CommandIdentity;
use ringfort_request::{Condition, Operation};

use super::node::Node;
use super::{Asked, Cluster, End, key_of};
use crate::support::Enqueue;

/// A put has expired before it is applied, and a later entry has a time stamp behind its deadline. Readers will see it as expired, so a
/// command behind both must not find it.
#[test]
fn a_key_that_expires_while_its_put_is_pending_is_absent_for_commands() {
    for (condition, is_written) in [(Condition::Exists, false), (Condition::Absent, true)] {
        let mut cluster = Cluster::new(3, Settings::default(), 10);
        let leader = cluster.elect();
        cluster.settle();
        let key = key_of(cluster.write_for(leader, Some(Duration::from_millis(10))));
        cluster.turn(leader);
        cluster.now = cluster.now + Duration::from_millis(20);
        cluster.write(leader);
        cluster.turn(leader);
        assert_eq!(
            cluster.replica(leader).proposals().load().proposed,
            2,
            "a plain put does not wait"
        );
        let (ticket, now) = (cluster.ask(leader, Asked::Write(None)), cluster.now);
        let value = Bytes::from_static(b"new");
        let put = Operation::Put { key: key.clone(), value, ttl: None, condition };
        let Node { replica, engine, .. } = cluster.node(leader);
        let replica = replica.as_mut().unwrap();
        replica.enqueue(engine, now, ticket, &CommandIdentity::None, false, &[put]).unwrap();
        cluster.until("it is answered", |cluster| cluster.ends.contains_key(&ticket));
        let read = cluster.replica(leader).get(&cluster.nodes[&leader].engine, cluster.now, &key);
        assert_eq!(read.unwrap() != ReadResult::Found(None), is_written);
    }
}

/// The two commands may belong to one batch, which the client then repeats.
#[test]
fn a_command_that_waits_for_a_pending_put_does_not_overtake_a_refused_one() {
    let settings = Settings { uncommitted_bytes_max: 1, ..Settings::default() };
    let mut cluster = Cluster::new(3, settings, 10);
    let leader = cluster.elect();
    cluster.settle();
    cluster.write_for(leader, Some(Duration::from_millis(10)));
    cluster.turn(leader);
    cluster.now = cluster.now + Duration::from_millis(20);
    let put = cluster.write_for(leader, None);
    let (ticket, now) = (cluster.ask(leader, Asked::Write(None)), cluster.now);
    let delete = Operation::Delete { key: key_of(put), condition: Condition::Always };
    let Node { replica, engine, .. } = cluster.node(leader);
    let replica = replica.as_mut().unwrap();
    replica.enqueue(engine, now, ticket, &CommandIdentity::None, false, &[delete]).unwrap();
    cluster.until("it has ended", |cluster| cluster.ends.contains_key(&ticket));
    assert_eq!([cluster.ends[&put], cluster.ends[&ticket]], [End::Refused; 2]);
}

/// A put and a later time stamp are committed together, so readers see the key as expired. The next
/// leader has both entries but has applied neither when a command requires the key to be absent. It
/// must remove the key first.
#[test]
fn a_new_leader_removes_keys_that_readers_saw_expired() {
    let mut cluster = Cluster::new(3, Settings::default(), 10);
    let old = cluster.elect();
    cluster.settle();
    let gone = cluster.write_for(old, Some(Duration::from_millis(10)));
    cluster.turn(old);
    cluster.now = cluster.now + Duration::from_millis(20);
    let now = cluster.now;
    assert!(
        !cluster.node(old).replica.as_mut().unwrap().ensure_expired(now, now),
        "nothing is applied"
    );
    // Any later entry carries a time stamp.
    cluster.write(old);
    cluster.turn(old);
    // The others write and acknowledge both entries, but do not hear that they are committed.
    let others: Vec<_> = cluster.ids().into_iter().filter(|id| *id != old).collect();
    for _ in 0..4 {
        cluster.network.retain(|message| message.from == old || message.to == old);
        for _ in 0..cluster.network.len() {
            cluster.deliver(0);
        }
        for id in &others {
            cluster.turn(*id);
            while cluster.node(*id).sync() {
                cluster.turn(*id);
            }
        }
    }
    cluster.network.retain(|message| message.to == old);
    for _ in 0..cluster.network.len() {
        cluster.deliver(0);
    }
    cluster.turn(old);
    let read = |cluster: &Cluster, id| {
        let node = &cluster.nodes[&id];
        let replica = node.replica.as_ref().unwrap();
        replica.get(&node.engine, cluster.now, &key_of(gone)).unwrap()
    };
    assert_eq!(read(&cluster, old), ReadResult::Found(None));
    cluster.network.clear();
    cluster.cut_off.insert(old);
    let led = |cluster: &Cluster| cluster.leader().filter(|leader| *leader != old);
    while led(&cluster).is_none() {
        cluster.pass(Duration::from_millis(20));
        for id in &others {
            cluster.turn(*id);
            cluster.node(*id).sync();
        }
        for _ in 0..cluster.network.len() {
            cluster.deliver(0);
        }
    }
    let new = led(&cluster).unwrap();
    let status = cluster.replica(new).status().raft;
    assert!(status.applied.0 + 2 < status.last.0, "it has not applied the put");
    let ticket = cluster.ask(new, Asked::Write(None));
    let (now, key) = (cluster.now, key_of(gone));
    let (value, condition) = (Bytes::from_static(b"new"), Condition::Absent);
    let operation = Operation::Put { key, value, ttl: None, condition };
    let Node { replica, engine, .. } = cluster.node(new);
    let replica = replica.as_mut().unwrap();
    replica.enqueue(engine, now, ticket, &CommandIdentity::None, false, &[operation]).unwrap();
    cluster.until("it is answered", |cluster| cluster.ends.contains_key(&ticket));
    assert!(matches!(read(&cluster, new), ReadResult::Found(Some(_))), "the key was absent");
}
