//! Stale reads that go to the nearest replica that is recent enough.

use std::time::Duration;

use ringfort_node::Forwarder;
use ringfort_proto::ForwardResult;
use ringfort_request::{
    Code, Consistency, Get, GetResult, List, Page, Request, Response, too_stale,
};
use ringfort_types::{NodeNumber, ShardId, Term};

use super::support::{at, forwarder, get, key, list, on, request};

const LIMIT: Duration = Duration::from_secs(2);

/// Node 3 is in the own zone, node 2 is 10 ms away, and the leader, node 1, 40 ms.
fn reading(read: Request) -> Forwarder<u32> {
    let mut forwarder = forwarder(&[&[1, 2, 3], &[1, 2, 3]]);
    forwarder.handle_leader(at(0), ShardId(0), on(1), Term(1));
    let distance = |(node, ms)| (NodeNumber(node), Duration::from_millis(ms));
    forwarder.distances = [(1, 40), (2, 10)].map(distance).into();
    forwarder.begin(at(0), request(read, at(5_000)), || 1).unwrap();
    forwarder
}

fn limited() -> Request {
    Request::Get(Get { key: key(), consistency: Consistency::Stale, max_staleness: Some(LIMIT) })
}

fn got(staleness_ms: u64) -> ForwardResult {
    Response::Read(GetResult { found: None, staleness_ms: Some(staleness_ms) }).into()
}

/// Answers the next attempt at this time, and returns its node.
fn answer(forwarder: &mut Forwarder<u32>, ms: u64, result: ForwardResult) -> u16 {
    let (node, id) = forwarder.poll_request(at(ms)).map(|sent| (sent.node, sent.id)).unwrap();
    forwarder.handle_answer(at(ms), node, id, result);
    node.0
}

#[test]
fn a_read_without_a_limit_ends_at_the_nearest_replica() {
    let mut forwarder = reading(get(Consistency::Stale));
    assert_eq!(answer(&mut forwarder, 1, got(60_000)), 3);
    assert!(forwarder.poll_response().unwrap().1.is_ok());
}

#[test]
fn a_read_goes_on_until_a_replica_is_recent_enough() {
    let mut forwarder = reading(limited());
    assert_eq!(answer(&mut forwarder, 1, ForwardResult::Refused(too_stale(LIMIT))), 3);
    // The time on the way counts.
    assert_eq!(answer(&mut forwarder, 11, got(1_995)), 2);
    assert_eq!(answer(&mut forwarder, 51, got(0)), 1);
    let got = forwarder.poll_response().unwrap().1.unwrap().into_read().unwrap();
    assert_eq!(got.staleness_ms, Some(0));
}

#[test]
fn silent_replicas_end_a_read_as_unavailable_at_its_limit() {
    let mut forwarder = reading(limited());
    for (ms, node) in [(0, Some(3)), (999, None), (1_000, Some(2)), (2_001, None)] {
        forwarder.handle_tick(at(ms));
        assert_eq!(forwarder.poll_request(at(ms)).map(|sent| sent.node.0), node, "{ms} ms");
    }
    assert_eq!(forwarder.poll_response().unwrap().1.unwrap_err().code, Code::Unavailable);
}

#[test]
fn a_listing_asks_each_replica_once() {
    let Request::List { list, shards } = list(&[0, 1]) else { unreachable!() };
    let list = List { consistency: Consistency::Stale, max_staleness: Some(LIMIT), ..list };
    let mut forwarder = reading(Request::List { list, shards: shards.clone() });
    for node in [3, 2, 1] {
        let response = Response::Page(Page { staleness_ms: Some(2_001), ..Page::default() });
        let result = ForwardResult::Served { response, shards: shards.clone() };
        assert_eq!(answer(&mut forwarder, 1, result), node);
    }
    assert!(forwarder.poll_request(at(1)).is_none());
    assert!(forwarder.poll_response().unwrap().1.unwrap_err().detail.contains("max_staleness"));
}

#[test]
fn the_last_replica_may_take_more_than_half_of_the_limit() {
    let mut forwarder = reading(limited());
    for node in [3, 2] {
        assert_eq!(answer(&mut forwarder, 1, ForwardResult::Refused(too_stale(LIMIT))), node);
    }
    let (node, id) = forwarder.poll_request(at(1)).map(|sent| (sent.node, sent.id)).unwrap();
    forwarder.handle_tick(at(1_500));
    forwarder.handle_answer(at(1_500), node, id, got(0));
    assert!(forwarder.poll_response().unwrap().1.is_ok());
}
