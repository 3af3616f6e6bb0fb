//! Reads without leases between nodes whose round trip takes longer than a replica waits before it repeats a probe.

use std::collections::VecDeque;
use std::time::Duration;

use ringfort_request::{Consistency, Get, RequestResult, Response};

use super::Trio;
use super::without_leases::{ID, begin, key, trio};
use crate::support::{Requests, context};

const ONE_WAY: Duration = Duration::from_millis(150);

/// Delays every frame until the request is answered, for at most two seconds.
fn answer_over_slow_links(trio: &mut Trio) -> Option<RequestResult> {
    let (end, mut in_transit) = (trio.now + Duration::from_secs(2), VecDeque::new());
    while trio.now < end && !trio.answers.contains_key(&ID) {
        for node in trio.running() {
            while trio.node(node).step().unwrap() {}
            trio.collect(node);
        }
        let now = trio.now;
        in_transit.extend(trio.network.drain(..).map(|frame| (now + ONE_WAY, frame)));
        while let Some((_, frame)) = in_transit.pop_front_if(|(arrival, _)| *arrival <= now) {
            trio.network.push_back(frame);
            trio.deliver();
        }
        trio.pass(Duration::from_millis(10));
    }
    trio.answers.remove(&ID)
}

#[test]
fn a_listing_is_confirmed_over_slow_links() {
    let (mut trio, leader) = trio(71);
    trio.run(Duration::from_millis(20));
    begin(&mut trio, leader);
    match answer_over_slow_links(&mut trio) {
        Some(Ok(Response::Page(page))) => assert_eq!(page.items.len(), 1),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_get_is_confirmed_over_slow_links() {
    let (mut trio, leader) = trio(72);
    let get = Get { key: key(), consistency: Consistency::Linearizable, max_staleness: None };
    let now = trio.now;
    assert_eq!(trio.node(leader).worker().get(now, &context(now), &get, ID), None);
    match answer_over_slow_links(&mut trio) {
        Some(Ok(Response::Read(read))) => assert!(read.found.is_some()),
        other => panic!("{other:?}"),
    }
}
