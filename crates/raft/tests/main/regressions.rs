//! Further failures found by random runs.

use std::time::Duration;

use bytes::Bytes;
use ringfort_raft::{Guards, Settings};
use ringfort_sim_raft::{Cluster, ClusterOptions, Crash};
use ringfort_types::{Index, ReplicaId};

use crate::support::elect;

/// A group with appends of one entry.
fn group(voters: u64) -> Cluster {
    let settings = Settings { append_entries_max: 1, ..Settings::default() };
    let voters = (1..=voters).map(ReplicaId).collect();
    Cluster::new(ClusterOptions { voters, settings, guards: Guards::default(), seed: 7 })
}

/// Loses all messages from and to a replica.
fn isolate(cluster: &mut Cluster, id: ReplicaId) {
    cluster.network.retain(|flight| flight.message.to != id && flight.message.from != id);
}

/// Lets time pass and executes everything except what `lost` drops, until nothing is left to do.
///
/// # Panics
/// There is always something left to do.
fn pass(cluster: &mut Cluster, time: Duration, lost: impl Fn(&mut Cluster)) {
    cluster.advance(time);
    for id in cluster.ids() {
        cluster.tick(id);
    }
    for _ in 0..200 {
        for id in cluster.ids() {
            cluster.settle(id).unwrap();
        }
        lost(cluster);
        if cluster.network.is_empty() {
            return;
        }
        for flight in std::mem::take(&mut cluster.network) {
            cluster.receive(flight.message);
        }
    }
    panic!("replicas never come to rest: {:#?}", cluster.network);
}

/// Waits until there is a leader that has committed an entry, while a replica is isolated.
fn elect_without(cluster: &mut Cluster, cut_off: ReplicaId) -> ReplicaId {
    for _ in 0..200 {
        pass(cluster, TICK, |cluster| isolate(cluster, cut_off));
        if let Some(leader) = cluster.leader().filter(|id| *id != cut_off) {
            let group = cluster.nodes[&leader].group.as_ref().unwrap();
            assert_eq!(group.commit(), group.last().index);
            return leader;
        }
    }
    panic!("no leader after ten seconds");
}

const TICK: Duration = Duration::from_millis(50);

/// Leader a is isolated and appends entries that no other replica receives. The next leader b
/// commits an entry at the same index and removes everything up to it from memory. Replica a has
/// another entry there and reports an older term as the last that may agree. In b's log, that is
/// before the base, so b must send a snapshot instead of repeating the same append.
#[test]
fn a_log_that_begins_at_a_conflict_is_not_probed_forever() {
    let mut cluster = group(3);
    let old = elect(&mut cluster);
    pass(&mut cluster, TICK, |_| {});
    for _ in 0..3 {
        cluster.propose(old, Bytes::from_static(b"x")).unwrap().unwrap();
    }
    let new = elect_without(&mut cluster, old);
    let others: Vec<_> = cluster.ids().into_iter().filter(|id| *id != old).collect();
    let start = cluster.commit(new);
    assert!(cluster.nodes[&old].group.as_ref().unwrap().last().index >= start);
    pass(&mut cluster, TICK * 2, |cluster| isolate(cluster, old));
    for id in others {
        // After a restart, its log begins there.
        cluster.with(id, |node, _| assert!(node.compact())).unwrap();
        cluster.crash(id, Crash::Process);
        cluster.restart(id);
    }
    let newer = elect_without(&mut cluster, old);
    for _ in 0..100 {
        pass(&mut cluster, TICK, |_| {});
    }
    assert_eq!(cluster.commit(old), cluster.commit(newer));
    let counters = *cluster.nodes[&old].group.as_ref().unwrap().counters();
    assert_eq!(counters.snapshots_installed, 1);
}

/// While a follower's disk is stalled, no further write can begin, but the others commit and the
/// follower applies. Applied entries must stay in memory until they are written to its log.
#[test]
fn applied_entries_stay_in_memory_until_they_are_written() {
    let settings =
        Settings { trailing_bytes: 0, inflight_messages_max: 2000, ..Settings::default() };
    let voters = (1..=3).map(ReplicaId).collect();
    let options = ClusterOptions { voters, settings, guards: Guards::default(), seed: 7 };
    let mut cluster = Cluster::new(options);
    let leader = elect(&mut cluster);
    let follower = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    cluster.with(follower, |node, _| node.stalled = true).unwrap();
    for _ in 0..1200 {
        cluster.propose(leader, Bytes::from_static(b"x")).unwrap().unwrap();
        cluster.settle(leader).unwrap();
        for flight in std::mem::take(&mut cluster.network) {
            cluster.receive(flight.message);
        }
        for id in cluster.ids() {
            cluster.settle(id).unwrap();
        }
    }
    let behind = cluster.nodes[&follower].group.as_ref().unwrap();
    assert!(behind.applied() > Index(1100), "{:?}", behind.status());
    assert_eq!(cluster.nodes[&follower].disk.written.len(), 1024);
    cluster.with(follower, |node, _| node.stalled = false).unwrap();
    for _ in 0..3 {
        pass(&mut cluster, TICK, |_| {});
    }
    let last = cluster.nodes[&follower].group.as_ref().unwrap().last();
    let entries = &cluster.nodes[&follower].disk.entries;
    assert_eq!(entries.last().map(|entry| entry.index), Some(last.index));
    let gap = entries.windows(2).find(|pair| pair[1].index != pair[0].index.next());
    assert_eq!(gap, None);
}
