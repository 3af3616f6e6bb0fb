//! Stale reads from a replica that has lost contact with its group.

use std::time::Duration;

use ringfort_request::{Consistency, Get, GetResult, Response};

use super::{SHARDS, Trio};
use crate::support::{Requests, context};

const SHARD: ringfort_types::ShardId = SHARDS[0];
const QUIESCE_AFTER: Duration = Duration::from_secs(3);

/// Writes a key, waits for `calm`, stops the leader and one follower, and after `alone` reads at the other follower, which never served a
/// stale read before. Returns the bound in the answer.
fn bound_after(seed: u64, calm: Duration, alone: Duration) -> Duration {
    let mut trio = Trio::quiescing(seed, QUIESCE_AFTER);
    let leader = trio.elect(SHARD);
    trio.write(SHARD, 100);
    trio.run(calm);
    let followers: Vec<u16> = (0..3).filter(|node| *node != leader).collect();
    trio.kill(leader);
    trio.kill(followers[0]);
    trio.run(alone);
    let key = trio.answered.last().unwrap().clone();
    let (now, get) = (trio.now, Get { key, consistency: Consistency::Stale, max_staleness: None });
    let answer = trio.node(followers[1]).worker().get(now, &context(now), &get, 1000);
    let Some(Ok(Response::Read(GetResult { found: Some(_), staleness_ms: Some(bound) }))) = answer
    else {
        panic!("no bound, {calm:?} after the write: {answer:?}");
    };
    Duration::from_millis(bound)
}

/// A follower knows how old its state is even if no stale read has asked for it before, so that it can answer one after losing its group.
#[test]
fn an_isolated_replica_knows_how_old_its_state_is() {
    let alone = Duration::from_secs(3);
    for (seed, calm_ms) in [(50, 100), (51, 2_500), (52, 10_000), (53, 60_000)] {
        let bound = bound_after(seed, Duration::from_millis(calm_ms), alone);
        assert!(bound >= alone, "{bound:?} is less than the time since the loss");
        // Followers probe the leader while entries arrive. Once the group is quiesced, coalesced heartbeats keep the bound small.
        assert!(bound <= alone + QUIESCE_AFTER * 2, "{bound:?}, {calm_ms} ms after the write");
        if calm_ms >= 10_000 {
            assert!(bound <= alone + Duration::from_secs(1), "{bound:?}, of a quiesced group");
        }
    }
}

/// A transfer ends the lease, but not the knowledge of when it was valid.
#[test]
fn a_leader_that_is_isolated_during_a_transfer_knows_how_old_its_state_is() {
    let mut trio = Trio::new(54);
    let leader = trio.elect(SHARD);
    trio.write(SHARD, 100);
    for follower in (0..3).filter(|node| *node != leader) {
        trio.kill(follower);
    }
    let now = trio.now;
    assert!(trio.node(leader).worker().hand_over(now, |_| true) > 0);
    trio.run(Duration::from_secs(3));
    let key = trio.answered.last().unwrap().clone();
    let (now, get) = (trio.now, Get { key, consistency: Consistency::Stale, max_staleness: None });
    let answer = trio.node(leader).worker().get(now, &context(now), &get, 1000);
    let bound = answer.unwrap().unwrap().into_read().unwrap().staleness_ms.unwrap();
    assert!((3000..4000).contains(&bound), "{bound} ms");
}
