//! Selected sequences of events.

use std::time::Duration;

use bytes::Bytes;
use ringfort_raft::{Change, Configuration, Learner, Settings};
use ringfort_replica::command::CommandIdentity;
use ringfort_request::{Condition, Operation};
use ringfort_types::ReplicaId;

use super::node::Node;
use super::{Asked, Cluster, End, id, key_of};
use crate::support::Enqueue;

fn short_log() -> Settings {
    Settings { trailing_bytes: 0, snapshot_chunk_bytes: 64, ..Settings::default() }
}

#[test]
fn groups_of_one_three_and_five_commit_to_the_same_state() {
    for voters in [1, 3, 5] {
        let mut cluster = Cluster::new(voters, Settings::default(), u64::from(voters));
        let leader = cluster.elect();
        let tickets: Vec<_> = (0..20).map(|_| cluster.write(leader)).collect();
        cluster.settle();
        assert!(tickets.iter().all(|ticket| cluster.ends[ticket] == End::Answered));
        cluster.check_end();
    }
}

/// The proposal of an isolated leader is lost. What it only queued is refused and never happens.
#[test]
fn a_deposed_leader_loses_its_proposals_and_refuses_its_queue() {
    let mut cluster = Cluster::new(3, Settings::default(), 1);
    let old = cluster.elect();
    cluster.cut_off.insert(old);
    let proposed = cluster.write(old);
    cluster.turn(old);
    let new = cluster.elect();
    assert_ne!(new, old);
    assert_eq!(cluster.ends.get(&proposed), Some(&End::Lost));
    // This command is queued at a replica that is no longer leader.
    let queued = cluster.write(old);
    cluster.settle();
    assert_eq!(cluster.ends[&queued], End::Refused);
    cluster.check_end();
    assert!(!cluster.holds(new, proposed), "no other replica has it");
}

/// The new leader has the proposal and commits it. The client was told that the outcome is unknown.
#[test]
fn a_proposal_of_a_deposed_leader_may_still_be_committed() {
    let mut cluster = Cluster::new(3, Settings::default(), 2);
    let old = cluster.elect();
    let proposed = cluster.write(old);
    cluster.turn(old);
    let mut messages = std::mem::take(&mut cluster.network);
    // The others receive it, but the old leader hears nothing.
    cluster.network.append(&mut messages);
    for _ in 0..cluster.network.len() {
        cluster.deliver(0);
    }
    cluster.cut_off.insert(old);
    cluster.elect();
    assert_eq!(cluster.ends.get(&proposed), Some(&End::Lost));
    cluster.check_end();
    assert!(cluster.holds(old, proposed));
}

/// A follower with a stalled disk may not have applied what is committed. It answers a confirmed
/// read only after it has applied the read's index.
#[test]
fn a_follower_answers_a_read_when_its_index_is_applied() {
    let mut cluster = Cluster::new(3, Settings::default(), 3);
    let leader = cluster.elect();
    let follower = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    // The write commits without the follower, which learns of it only from the read's index.
    cluster.cut_off.insert(follower);
    cluster.write(leader);
    cluster.settle();
    cluster.cut_off.clear();
    let read = cluster.read(follower);
    cluster.turn(follower);
    let question = cluster.network.pop().unwrap();
    cluster.network.clear();
    cluster.network.push(question);
    cluster.deliver(0);
    cluster.turn(leader);
    // The answer arrives first, the entries much later.
    let is_answer = |message: &ringfort_raft::Message| {
        matches!(message.body, ringfort_raft::Body::ReadIndexAnswer { .. })
    };
    let place = cluster.network.iter().position(is_answer).unwrap();
    cluster.deliver(place);
    cluster.turn(follower);
    assert_eq!(cluster.ends.get(&read), None, "it is not applied yet");
    cluster.until("the read is given", |cluster| cluster.ends.contains_key(&read));
    assert_eq!(cluster.ends[&read], End::Answered);
}

fn change(cluster: &mut Cluster, change: Change) {
    let leader = cluster.elect();
    let now = cluster.now;
    cluster.node(leader).replica.as_mut().unwrap().propose_change(now, &[change]).unwrap();
    let expected = |configuration: &Configuration| match change {
        Change::AddLearner(learner) => configuration.learners().contains(&learner),
        Change::Promote(id) => configuration.is_voter(id),
        Change::Remove(id) => !configuration.contains(id),
    };
    cluster.until("the change is done", |cluster| {
        let configuration = cluster.replica(leader).raft().configuration();
        !configuration.is_joint() && expected(configuration)
    });
    cluster.settle();
}

/// Restarts every member with the configuration from its store only.
fn restart_from_stores(cluster: &mut Cluster, members: &[ReplicaId]) {
    let expected = cluster.replica(members[0]).raft().configuration().clone();
    for id in members {
        cluster.node(*id).flush();
        cluster.settle();
        let base = cluster.replica(*id).status().base.applied.index;
        assert_eq!(base, cluster.replica(*id).raft().applied(), "the log has no entries");
        cluster.crash(*id);
    }
    for id in members {
        cluster.start(*id);
        assert_eq!(*cluster.replica(*id).raft().configuration(), expected, "of {id}");
    }
}

#[test]
fn a_member_is_replaced_step_by_step_and_every_step_survives_a_restart() {
    let mut cluster = Cluster::new(3, short_log(), 4);
    let leader = cluster.elect();
    for _ in 0..20 {
        cluster.write(leader);
        cluster.settle();
    }
    let out = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    let new = id(2, out.node().0);
    cluster.crash(out);
    cluster.add(new, Configuration::default());
    change(&mut cluster, Change::AddLearner(Learner { id: new, replaces: Some(out) }));
    let there = |cluster: &Cluster, id| {
        cluster.replica(id).raft().applied()
            == cluster.replica(cluster.leader().unwrap()).raft().applied()
    };
    // The snapshot is in the store and must be flushed.
    for _ in 0..100 {
        cluster.pass(Duration::from_millis(20));
        cluster.settle();
        cluster.node(new).flush();
    }
    assert!(there(&cluster, new) && cluster.nodes[&new].installed == 1);
    let stay: Vec<_> = cluster.ids().into_iter().filter(|id| *id != out).collect();
    restart_from_stores(&mut cluster, &stay);
    change(&mut cluster, Change::Promote(new));
    restart_from_stores(&mut cluster, &stay);
    let leader = cluster.elect();
    assert!(!cluster.replica(leader).raft().configuration().contains(out));
    // The replaced member returns, and nothing listens to it.
    cluster.start(out);
    cluster.check_end();
    let spare = id(3, 7);
    cluster.add(spare, Configuration::default());
    change(&mut cluster, Change::AddLearner(Learner { id: spare, replaces: None }));
    change(&mut cluster, Change::Remove(spare));
    cluster.crash(spare);
    restart_from_stores(&mut cluster, &stay);
    cluster.check_end();
}

/// More writes than may be in flight wait for a stalled disk when a snapshot is installed. The
/// remaining ones would refer to entries that the log on disk no longer has.
#[test]
fn a_snapshot_replaces_entries_that_were_never_written() {
    let settings = Settings { inflight_messages_max: 2000, ..short_log() };
    let mut cluster = Cluster::new(3, settings, 5);
    let leader = cluster.elect();
    let follower = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    cluster.node(follower).stalled = true;
    for _ in 0..1100 {
        cluster.write(leader);
        cluster.settle();
    }
    let in_flight = cluster.nodes[&follower].writes_pending();
    assert_eq!(in_flight, 1024, "as many as Raft allows in flight");
    cluster.cut_off.insert(follower);
    for _ in 0..20 {
        cluster.write(leader);
        cluster.settle();
    }
    cluster.node(leader).flush();
    cluster.settle();
    cluster.cut_off.clear();
    // The snapshot arrives completely, and its record waits behind all these writes.
    cluster.pass(Duration::from_secs(1));
    cluster.until("the snapshot is to be recorded", |cluster| {
        cluster.nodes[&follower].writes_pending() > in_flight
    });
    cluster.node(follower).stalled = false;
    cluster.until("it is installed", |cluster| cluster.nodes[&follower].installed == 1);
    cluster.check_end();
}

/// After a process was paused for seconds, a read may arrive before any other input. With the time
/// of the last input, the lease would still seem valid, and the read could miss writes that another
/// leader acknowledged.
#[test]
fn a_read_checks_the_lease_with_the_current_time() {
    let mut cluster = Cluster::new(3, Settings::default(), 6);
    let leader = cluster.elect();
    cluster.pass(Duration::from_millis(100));
    cluster.settle();
    assert!(cluster.replica(leader).raft().can_read_now(cluster.now));
    cluster.cut_off.insert(leader);
    cluster.now = cluster.now + Duration::from_secs(3);
    let read = cluster.read(leader);
    cluster.turn(leader);
    assert_eq!(cluster.ends.get(&read), None, "it is unconfirmed");
}

/// Runs the turns and disks of all replicas and delivers the messages sent so far.
fn step(cluster: &mut Cluster) {
    for id in cluster.ids() {
        cluster.turn(id);
        while cluster.node(id).sync() {
            cluster.turn(id);
        }
    }
    for _ in 0..cluster.network.len() {
        cluster.deliver(0);
    }
}

/// A leader whose clock is behind after a restart writes a key with a deadline and fails. If the
/// next leader used its own clock before it has applied that entry, the key would expire at once.
#[test]
fn a_new_leader_continues_from_time_stamps_that_it_has_not_applied() {
    let mut cluster = Cluster::new(3, Settings::default(), 9);
    let old = cluster.elect();
    cluster.write(old);
    cluster.settle();
    // No time stamp is written for ten seconds, so a restarted replica does not know that they
    // passed.
    for _ in 0..500 {
        cluster.pass(Duration::from_millis(20));
        cluster.settle();
    }
    cluster.crash(old);
    cluster.start(old);
    let other = cluster.elect();
    let time = |cluster: &Cluster, id| cluster.replica(id).state().shard_time(cluster.now).0;
    assert!(time(&cluster, other) > time(&cluster, old) + 8_000);
    let now = cluster.now;
    cluster.node(other).replica.as_mut().unwrap().transfer(now, old).unwrap();
    while !cluster.replica(old).raft().has_applied_to_current_term() {
        step(&mut cluster);
    }
    let ticket = cluster.ask(old, Asked::Write(None));
    let (now, key) = (cluster.now, key_of(ticket));
    let (value, condition) = (Bytes::from_static(b"value"), Condition::Always);
    let ttl = Some(Duration::from_secs(8));
    let operation = Operation::Put { key: key.clone(), value, ttl, condition };
    let Node { replica, engine, .. } = cluster.node(old);
    let replica = replica.as_mut().unwrap();
    replica.enqueue(engine, now, ticket, &CommandIdentity::None, false, &[operation]).unwrap();
    cluster.turn(old);
    // The others receive it and hear nothing more from that leader.
    for _ in 0..cluster.network.len() {
        cluster.deliver(0);
    }
    cluster.cut_off.insert(old);
    let led = |cluster: &Cluster| cluster.leader().filter(|leader| *leader != old);
    while led(&cluster).is_none() {
        cluster.pass(Duration::from_millis(20));
        step(&mut cluster);
    }
    let new = led(&cluster).unwrap();
    let status = cluster.replica(new).status().raft;
    assert!(status.applied < status.last, "it has the entry, and has not applied it");
    cluster.write(new);
    cluster.until("all is applied", |cluster| {
        let status = cluster.replica(new).status().raft;
        status.applied == status.last
    });
    cluster.pass(Duration::from_millis(20));
    cluster.settle();
    assert!(cluster.now.since(now) < Duration::from_secs(7));
    assert!(cluster.holds(new, ticket), "it is not due yet");
    cluster.check_end();
}
