//! Each replica needs its leader's clock, so that it can confirm a later downtime.

use std::sync::Arc;
use std::time::Duration;

use ringfort_proto::peer::{Consensus, Frame, ShardClock, consensus::Body};
use ringfort_types::{FeatureLevel, GroupId, NodeNumber, ReplicaId};

use super::placement::map_with;
use super::term_checks::{is_quiesced, quiesced, record};
use super::{SHARDS, Trio, replica};

#[test]
fn quiescent_followers_get_the_clock_when_the_level_rises() {
    let (mut trio, leader) = quiesced(130, FeatureLevel::FLOOR);
    let follower = (leader + 1) % 3;
    trio.kill(follower);
    trio.start(follower);
    trio.until("the follower has caught up", is_quiesced);

    let frames = record(&mut trio);
    let map = map_with(1, ReplicaId(0), |settings| {
        settings.feature_level = FeatureLevel::DOWNTIME;
    });
    trio.node(follower).worker().handle_map(&Arc::new(map));
    trio.settle();
    let frames = frames.borrow();
    let answers = frames.iter().flat_map(|frame| &frame.consensus).filter(
        |message| matches!(&message.body, Some(Body::ShardClock(clock)) if clock.is_answer),
    );
    assert_eq!(answers.count(), SHARDS.len());
}

/// The length of the payload that ends an outage.
const DOWNTIME_BYTES: usize = 20;

/// Whether a leader answers a follower's question for its clock.
fn shows_its_clock(trio: &mut Trio, leader: u16, follower: u16) -> bool {
    let (group, now) = (GroupId::of_shard(SHARDS[0]).0, trio.now);
    let [from, to] = [follower, leader].map(|node| replica(1, node).0);
    let body = Some(Body::ShardClock(ShardClock::default()));
    let consensus = vec![Consensus { group, from, to, term: 1, body }];
    let frame = Frame { consensus, ..Frame::default() };
    trio.node(leader).worker().handle_frame(now, NodeNumber(follower), frame);
    while trio.node(leader).step().unwrap() {}
    trio.collect(leader);
    let mut sent = trio.network.iter().flat_map(|(_, _, frame)| &frame.consensus);
    sent.any(|it| it.group == group && matches!(it.body, Some(Body::ShardClock(_))))
}

#[test]
fn a_leader_shows_its_clock_only_after_it_has_applied_the_downtime() {
    let (mut trio, _) = quiesced(131, FeatureLevel::NEWEST);
    trio.write(SHARDS[0], 10);
    trio.cut_off.extend(0..3);
    trio.run(Duration::from_secs(20));

    // The entry with the downtime reaches no follower.
    trio.tamper = Some(Box::new(|_, _, frame| {
        frame.consensus.retain(|message| match &message.body {
            Some(Body::Append(append)) => {
                append.entries.iter().all(|it| it.payload.len() != DOWNTIME_BYTES)
            }
            _ => true,
        });
        true
    }));
    trio.cut_off.clear();
    trio.until("the downtime is proposed", |trio| {
        (0..3).any(|node| trio.look(node).look().stats().downtime_max > Duration::ZERO)
            && trio.leader(SHARDS[0]).is_some()
    });
    let leader = trio.leader(SHARDS[0]).unwrap();
    trio.run(Duration::from_millis(100));
    assert!(!shows_its_clock(&mut trio, leader, (leader + 1) % 3));

    trio.tamper = None;
    trio.run(Duration::from_secs(1));
    assert!(shows_its_clock(&mut trio, leader, (leader + 1) % 3));
}
