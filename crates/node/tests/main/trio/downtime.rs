//! Each replica needs its leader's clock, so that it can confirm a later downtime.

use std::sync::Arc;

use ringfort_proto::peer::consensus::Body;
use ringfort_types::{FeatureLevel, ReplicaId};

use super::SHARDS;
use super::placement::map_with;
use super::term_checks::{is_quiesced, quiesced, record};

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
