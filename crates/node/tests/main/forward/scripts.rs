//! Redis scripts, which only their connection may send to a second leader.

use ringfort_request::redis::RedisRequest;
use ringfort_request::{Code, Request};
use ringfort_types::{NodeNumber, Outcome, ShardId, Term};

use super::support::{at, forwarder, on, request};

#[test]
fn a_script_that_may_have_run_on_a_lost_leader_returns_to_its_connection() {
    let lost = Some((Code::Unavailable, Some(Outcome::Unknown)));
    for sequence in [0, 2] {
        for (has_script, was_sent, expected) in
            [(true, true, lost), (true, false, None), (false, true, None)]
        {
            let mut forwarder = forwarder(&[&[1, 2, 3]]);
            forwarder.handle_leader(at(0), ShardId(0), on(1), Term(1));
            let redis = RedisRequest { sequence, has_script, ..RedisRequest::default() };
            let redis = request(Request::Redis(ShardId(0), redis.into()), at(5_000));
            forwarder.begin(at(0), redis, || 1).unwrap();
            assert!(forwarder.poll_request(at(0)).is_some());
            match was_sent {
                true => forwarder.handle_node_down(at(1), NodeNumber(1)),
                false => forwarder.handle_node_unreached(at(1), NodeNumber(1)),
            }
            let refusal = forwarder.poll_response().and_then(|(_, response)| response.err());
            let found = refusal.map(|refusal| (refusal.code, refusal.outcome));
            assert_eq!(found, expected, "{sequence} {has_script} {was_sent}");
        }
    }
}

#[test]
fn a_leader_is_lost_only_once_until_it_is_reached_again() {
    let mut forwarder = forwarder(&[&[1, 2, 3]]);
    forwarder.handle_leader(at(0), ShardId(0), on(1), Term(1));
    for (ms, is_back, code) in [
        (0, false, Code::Unavailable),
        (1_000, false, Code::Timeout),
        (2_000, true, Code::Unavailable),
    ] {
        let redis = RedisRequest { sequence: 2, has_script: true, ..RedisRequest::default() };
        let redis = request(Request::Redis(ShardId(0), redis.into()), at(5_000));
        forwarder.begin(at(ms), redis, || 1).unwrap();
        assert_eq!(forwarder.poll_request(at(ms)).unwrap().node, NodeNumber(1));
        if is_back {
            forwarder.handle_node_up(NodeNumber(1));
        }
        forwarder.handle_node_down(at(ms), NodeNumber(1));
        let refusal = forwarder.poll_response().unwrap().1.unwrap_err();
        assert_eq!((refusal.code, refusal.outcome), (code, Some(Outcome::Unknown)), "{ms}");
    }
}

#[test]
fn a_leader_that_stalls_before_its_connection_fails_counts_as_lost() {
    let mut forwarder = forwarder(&[&[1, 2, 3]]);
    forwarder.handle_leader(at(0), ShardId(0), on(1), Term(1));
    // An earlier failure is forgotten when the node is reached again.
    forwarder.handle_node_down(at(0), NodeNumber(1));
    forwarder.handle_node_up(NodeNumber(1));
    for deadline in (0..ringfort_retry::TIMEOUTS_MAX).map(|_| 100).chain([5_000]) {
        let redis = RedisRequest { sequence: 2, has_script: true, ..RedisRequest::default() };
        let redis = request(Request::Redis(ShardId(0), redis.into()), at(deadline));
        forwarder.begin(at(0), redis, || 1).unwrap();
        assert_eq!(forwarder.poll_request(at(0)).unwrap().node, NodeNumber(1));
    }
    // These timeouts make the node avoided.
    forwarder.handle_tick(at(100));
    for _ in 0..ringfort_retry::TIMEOUTS_MAX {
        assert_eq!(forwarder.poll_response().unwrap().1.unwrap_err().code, Code::Timeout);
    }
    forwarder.handle_node_down(at(101), NodeNumber(1));
    let refusal = forwarder.poll_response().unwrap().1.unwrap_err();
    assert_eq!((refusal.code, refusal.outcome), (Code::Unavailable, Some(Outcome::Unknown)));
}
