//! A snapshot beside more writes than the leader's memory keeps.

use std::time::Duration;

use ringfort_cluster::SlowNodes;
use ringfort_disk::FileName;
use ringfort_node::Laggards;
use ringfort_node::host::Settings;
use ringfort_proto::peer::consensus::Body;
use ringfort_proto::peer::{Consensus, Frame};
use ringfort_raft::{Message, ReplicationState};
use ringfort_types::{GroupId, NodeNumber, ReplicaId};

use super::placement::map_with;
use super::{SHARDS, Trio, replica, settings};

const LAGGING: u16 = 2;

/// A trio whose leader has written ten times as much as its memory keeps, while the last chunk of a snapshot was held back.
fn with_spill() -> (Trio, u16) {
    let raft = Settings { catch_up_bytes: 16 << 10, inflight_messages_max: 4, ..settings() };
    let mut trio = Trio::of(71, raft);
    trio.leave_behind(LAGGING);
    trio.tamper = Some(Box::new(|_, _, frame| {
        let mut bodies = frame.consensus.iter().map(|message| &message.body);
        !bodies.any(|body| matches!(body, Some(Body::Snapshot(chunk)) if chunk.last))
    }));
    trio.cut_off.clear();
    let leader = trio.elect(SHARDS[0]);
    trio.until("a snapshot is under way", |trio| {
        let peers = trio.summary(leader, SHARDS[0]).unwrap().status.unwrap().raft.peers;
        peers
            .iter()
            .any(|peer| matches!(peer.state, ReplicationState::Snapshot { offset: 1.., .. }))
    });
    (0..160).for_each(|_| trio.write(SHARDS[0], 1000));
    (trio, leader)
}

fn spill_of(trio: &mut Trio, node: u16) -> Option<(FileName, u64)> {
    trio.node(node).disk().files().into_iter().find(|(name, _)| name.as_str().starts_with("spill-"))
}

/// Lets the lagging node catch up, and returns the number of snapshots that it has needed.
fn catch_up(trio: &mut Trio, leader: u16) -> u64 {
    let installed = |trio: &Trio| {
        trio.summary(LAGGING, SHARDS[0]).unwrap().status.unwrap().raft.counters.snapshots_installed
    };
    let before = installed(trio);
    trio.tamper = None;
    trio.check_equal(SHARDS[0], &[0, 1, 2]);
    trio.run(Duration::from_millis(100));
    assert_eq!(spill_of(trio, leader), None);
    installed(trio) - before
}

#[test]
fn one_snapshot_is_enough_although_the_writes_beside_it_exceed_the_memory() {
    let (mut trio, leader) = with_spill();
    assert!(spill_of(&mut trio, leader).unwrap().1 > 100_000);
    assert_eq!(catch_up(&mut trio, leader), 1);
    assert_eq!(trio.look(leader).look().stats().spills_abandoned, 0);
}

#[test]
fn a_damaged_spill_costs_another_snapshot() {
    let (mut trio, leader) = with_spill();
    let (file, bytes) = spill_of(&mut trio, leader).unwrap();
    assert!(trio.node(leader).disk().flip_bit(&file, bytes / 2, 3));
    assert_eq!(catch_up(&mut trio, leader), 2);
    let mut messages = std::iter::from_fn(|| trio.node(leader).poll_message());
    assert!(messages.any(|message| message.contains(".tmp is damaged")));
}

#[test]
fn a_spill_leaves_the_last_disk_space_to_the_clients() {
    let (mut trio, leader) = with_spill();
    trio.node(leader).worker().budgets().set_growth_max(100_000);
    (0..5).for_each(|_| trio.write(SHARDS[0], 1000));
    assert_eq!(trio.look(leader).look().stats().spills_abandoned, 1);
    // The useless snapshot is not completed, and the next snapshot needs no spill yet.
    assert_eq!(spill_of(&mut trio, leader), None);
    assert_eq!(catch_up(&mut trio, leader), 1);
}

#[test]
fn a_spill_gives_way_to_the_writes_of_other_shards() {
    let (mut trio, leader) = with_spill();
    trio.node(leader).worker().budgets().set_growth_max(100_000);
    trio.run(Duration::from_millis(500));
    assert_eq!(spill_of(&mut trio, leader), None);
    // The reader is a voter, so no move of the shard has begun again.
    let reports = trio.node(leader).look().reports();
    let (_, report) = reports.into_iter().find(|(it, _)| it.shard() == Some(SHARDS[0])).unwrap();
    assert_eq!(report.unwrap().leading.unwrap().progress.lost_spill, None);
    assert!(lags(&mut Laggards::default(), &trio, leader), "the status would say healthy");
    // A node that stays full gives up its leadership, and the new leader would send another snapshot.
    trio.node(leader).worker().budgets().set_growth_max(1 << 30);
    assert_eq!(catch_up(&mut trio, leader), 1);
}

#[test]
fn a_spill_whose_last_reader_has_finished_is_given_up_without_a_message() {
    for has_finished in [false, true] {
        let (mut trio, leader) = with_spill();
        let raft = trio.summary(leader, SHARDS[0]).unwrap().status.unwrap().raft;
        let (now, worker) = (trio.now, trio.node(leader).worker());
        worker.budgets().set_growth_max(100_000);
        // The tick gives up the spill, and the replica learns that in the next turn.
        worker.handle_tick(now);
        if has_finished {
            let body = ringfort_raft::Body::AppendAck { index: raft.commit };
            let ack = Message {
                from: replica(1, LAGGING),
                to: replica(1, leader),
                term: raft.term,
                body,
            };
            let consensus = vec![(GroupId::of_shard(SHARDS[0]), ack).into()];
            worker.handle_frame(now, NodeNumber(LAGGING), Frame { consensus, ..Frame::default() });
        }
        trio.settle();
        assert_eq!(spill_of(&mut trio, leader), None);
        let messages = std::iter::from_fn(|| trio.node(leader).poll_message());
        let said = messages.filter(|message| message.contains("begins again")).count() as u64;
        let counted = trio.look(leader).look().stats().spills_abandoned;
        assert_eq!([said, counted], [u64::from(!has_finished); 2]);
    }
}

#[test]
fn a_receiver_that_answers_but_is_stuck_does_not_keep_a_slow_leader() {
    let (mut trio, leader) = with_spill();
    trio.node(leader).worker().budgets().set_growth_max(100_000);
    trio.run(Duration::from_millis(200));
    assert!(!sheds(&mut trio, leader, false));
    trio.run(60 * settings().election_timeout);
    assert!(sheds(&mut trio, leader, false));
}

#[test]
fn a_start_deletes_the_spill_of_the_last_process() {
    let (mut trio, leader) = with_spill();
    assert!(spill_of(&mut trio, leader).is_some());
    trio.kill(leader);
    trio.start(leader);
    assert_eq!(spill_of(&mut trio, leader), None);
    trio.tamper = None;
    trio.check_equal(SHARDS[0], &[0, 1, 2]);
}

#[test]
fn a_voter_lags_until_it_has_the_spill_and_its_former_leader_says_so_for_a_while() {
    let (mut trio, leader) = with_spill();
    // The snapshot arrives, but no entry after it.
    trio.tamper = Some(Box::new(|_, to, frame| {
        let is_append = |message: &Consensus| matches!(message.body, Some(Body::Append(_)));
        frame.consensus.retain(|message| to.0 != LAGGING || !is_append(message));
        true
    }));
    trio.until("the snapshot is installed", |trio| {
        let peers = trio.summary(leader, SHARDS[0]).unwrap().status.unwrap().raft.peers;
        peers.iter().all(|peer| peer.state == ReplicationState::Replicate)
    });
    let mut laggards = Laggards::default();
    assert!(lags(&mut laggards, &trio, leader));
    assert!(sheds(&mut trio, leader, true));
    assert!(lags(&mut laggards, &trio, leader));
    trio.run(Duration::from_secs(3));
    assert!(!lags(&mut laggards, &trio, leader));
}

#[test]
fn a_mildly_slow_leader_finishes_a_long_snapshot_first() {
    let (mut trio, leader) = with_spill();
    // The next snapshot is long enough to be worth keeping.
    trio.node(leader).worker().budgets().set_growth_max(100_000);
    (0..5).for_each(|_| trio.write(SHARDS[0], 1000));
    trio.run(Duration::from_millis(200));
    assert!(!sheds(&mut trio, leader, false));
    trio.tamper = None;
    trio.until("the leader has handed over", |trio| {
        trio.leader(SHARDS[0]).is_some_and(|new| new != leader)
    });
    trio.check_equal(SHARDS[0], &[0, 1, 2]);
}

#[test]
fn a_rate_that_is_set_holds_while_the_spill_has_room() {
    for (room, is_exceeded) in [(u64::MAX, false), (1 << 20, true)] {
        let mut trio = Trio::of(71, Settings { catch_up_bytes: 16 << 10, ..settings() });
        trio.leave_behind(LAGGING);
        let leader = trio.elect(SHARDS[0]);
        let map = map_with(1, ReplicaId(0), |settings| settings.balancer.bytes_per_second = 1_000);
        trio.node(leader).worker().handle_map(&map.into());
        trio.node(leader).worker().budgets().set_growth_max(room);
        trio.cut_off.clear();
        trio.run(Duration::from_millis(1_500));
        (0..40).for_each(|_| trio.write(SHARDS[0], 1000));
        trio.run(Duration::from_millis(100));
        assert_eq!(trio.look(leader).look().stats().chunks_urgent > 0, is_exceeded);
    }
}

/// Whether the leader names the lagging node in its status, which makes the cluster degraded.
fn lags(laggards: &mut Laggards, trio: &Trio, leader: u16) -> bool {
    let is_new = laggards.examined().is_empty();
    let [first, second] = [(); 2].map(|()| {
        laggards.handle_shards(trio.now, 0, &trio.look(leader).look().shards());
        (laggards.nodes().contains(&NodeNumber(LAGGING)), laggards.examined().contains(&SHARDS[0]))
    });
    assert!(second.1 || trio.leader(SHARDS[0]) != Some(leader), "two looks cover a shard");
    assert!(!(is_new && second.0 && first.1), "the shard is covered before its laggard is named");
    second.0
}

/// Tells the leader that it is slow, and returns whether it hands over the first shard.
fn sheds(trio: &mut Trio, leader: u16, is_urgent: bool) -> bool {
    let (slow, successors) = ([NodeNumber(leader)].into(), [NodeNumber(1 - leader)].into());
    let nodes = SlowNodes { slow, successors, is_urgent, ..SlowNodes::default() };
    trio.node(leader).worker().handle_slow_nodes(nodes);
    trio.run(Duration::from_millis(500));
    trio.leader(SHARDS[0]) != Some(leader)
}
