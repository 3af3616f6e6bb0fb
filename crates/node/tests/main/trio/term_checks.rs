//! Reads that term checks confirm: what they cost, and that they prove as much as a round of heartbeats.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use ringfort_node::WorkerLimits;
use ringfort_node::host::{Reads, Settings, Status};
use ringfort_proto::peer::{self, Frame, request::What};
use ringfort_request::{Consistency, Get, List, RequestResult};
use ringfort_types::{FeatureLevel, Key, NodeNumber, ShardId};

use super::without_leases::{ID, begin, key};
use super::{SHARDS, Trio, replica, settings};
use crate::support::{Requests, context, list};

const TICK: Duration = Duration::from_millis(20);
const QUIESCE_AFTER: Duration = Duration::from_secs(1);

/// Three nodes whose shards are quiesced. Returns them and the leader of the first shard.
pub(super) fn quiesced(seed: u64, level: FeatureLevel) -> (Trio, u16) {
    let raft = Settings { reads: Reads::Index, quiesce_after: QUIESCE_AFTER, ..settings() };
    let mut trio = Trio::at_level(seed, raft, WorkerLimits::default(), level);
    for shard in SHARDS {
        trio.write(shard, 10);
    }
    trio.until("all replicas quiesce", is_quiesced);
    let leader = trio.leader(SHARDS[0]).unwrap();
    (trio, leader)
}

fn status(trio: &Trio, node: u16, shard: ShardId) -> Status {
    trio.summary(node, shard).unwrap().status.unwrap().raft
}

pub(super) fn is_quiesced(trio: &Trio) -> bool {
    (0..3).all(|node| SHARDS.iter().all(|shard| status(trio, node, *shard).quiesced))
}

fn get(trio: &mut Trio, node: u16, key: Key, id: u64) {
    let get = Get { key, consistency: Consistency::Linearizable, max_staleness: None };
    let now = trio.now;
    assert_eq!(trio.node(node).worker().get(now, &context(now), &get, id), None);
}

/// The answer that arrives while no time passes.
fn answer_at_once(trio: &mut Trio) -> Option<RequestResult> {
    trio.settle();
    trio.answers.remove(&ID)
}

/// Collects all frames that are delivered from now on.
pub(super) fn record(trio: &mut Trio) -> Rc<RefCell<Vec<Frame>>> {
    let frames = Rc::new(RefCell::new(Vec::new()));
    let recorded = Rc::clone(&frames);
    trio.tamper = Some(Box::new(move |_, _, frame| {
        recorded.borrow_mut().push(frame.clone());
        true
    }));
    frames
}

#[test]
fn one_frame_and_its_answer_confirm_the_reads_of_all_shards() {
    let leads_both = |(trio, leader): &(Trio, u16)| trio.leader(SHARDS[1]) == Some(*leader);
    let mut trios = (100..120).map(|seed| quiesced(seed, FeatureLevel::NEWEST));
    let (mut trio, leader) = trios.find(leads_both).unwrap();
    let frames = record(&mut trio);
    for (id, key) in (ID..ID + 6).zip(trio.answered.clone().into_iter().cycle()) {
        get(&mut trio, leader, key, id);
    }
    trio.settle();
    assert!((ID..ID + 6).all(|id| trio.answers[&id].is_ok()));
    let sizes = |frame: &Frame| (frame.term_checks.len(), frame.term_answers.len());
    assert_eq!(Vec::from_iter(frames.borrow().iter().map(sizes)), [(2, 0), (0, 2)]);
    assert!(is_quiesced(&trio));
}

#[test]
fn a_shard_quiesces_under_reads_and_stays_so() {
    let (mut trio, leader) = quiesced(120, FeatureLevel::NEWEST);
    trio.write(SHARDS[0], 10);
    let woken = status(&trio, leader, SHARDS[0]).counters.woken;
    for _ in 0..150 {
        get(&mut trio, leader, key(), ID + 1);
        begin(&mut trio, leader);
        trio.pass(TICK);
        assert!(answer_at_once(&mut trio).unwrap().is_ok());
        assert!(trio.answers.remove(&(ID + 1)).unwrap().is_ok());
    }
    assert!(is_quiesced(&trio));
    assert_eq!(status(&trio, leader, SHARDS[0]).counters.woken, woken);
}

#[test]
fn below_their_level_a_read_sends_heartbeats() {
    let (mut trio, leader) = quiesced(121, FeatureLevel::FLOOR);
    let frames = record(&mut trio);
    get(&mut trio, leader, key(), ID);
    assert!(answer_at_once(&mut trio).unwrap().is_ok());
    assert!(!is_quiesced(&trio) && frames.borrow().iter().all(|it| it.term_checks.is_empty()));
}

#[test]
fn a_silent_voter_delays_one_read_and_wakes_nothing() {
    let (mut trio, leader) = quiesced(122, FeatureLevel::NEWEST);
    trio.cut_off.insert(u16::from(leader == 0));
    get(&mut trio, leader, key(), ID);
    assert_eq!(answer_at_once(&mut trio), None);
    trio.run(2 * TICK);
    assert!(answer_at_once(&mut trio).unwrap().is_ok());
    get(&mut trio, leader, key(), ID);
    assert!(answer_at_once(&mut trio).unwrap().is_ok());
    assert!(is_quiesced(&trio));
}

#[test]
fn heartbeats_confirm_a_read_whose_checks_are_all_lost() {
    let (mut trio, leader) = quiesced(123, FeatureLevel::NEWEST);
    trio.tamper = Some(Box::new(|_, _, frame| {
        frame.term_checks.clear();
        true
    }));
    get(&mut trio, leader, key(), ID);
    trio.run(Duration::from_millis(400));
    assert!(answer_at_once(&mut trio).unwrap().is_ok());
}

/// The clock of the first leader stops while the others elect a second one.
#[test]
fn a_deposed_leader_gets_no_confirmation() {
    let (mut trio, leader) = quiesced(124, FeatureLevel::NEWEST);
    let (paused, stopped) = (trio.nodes[usize::from(leader)].take(), trio.now);
    trio.write(SHARDS[0], 10);
    (trio.nodes[usize::from(leader)], trio.now) = (paused, stopped);
    get(&mut trio, leader, key(), ID);
    assert!(answer_at_once(&mut trio).unwrap().is_err());
    assert!(!trio.summary(leader, SHARDS[0]).unwrap().leads);
}

/// No time passes in this test, so only the order of events can tell the two reads apart.
#[test]
fn a_confirmation_does_not_count_for_a_later_read_at_the_same_time() {
    let reads: [fn(&mut Trio, u16); 2] = [begin, |trio, node| get(trio, node, key(), ID)];
    for read in reads {
        let (mut trio, leader) = quiesced(125, FeatureLevel::NEWEST);
        let frames = record(&mut trio);
        read(&mut trio, leader);
        assert!(answer_at_once(&mut trio).unwrap().is_ok());
        let answer = frames.borrow().iter().rfind(|it| !it.term_answers.is_empty()).cloned();
        trio.cut_off.insert(leader);
        read(&mut trio, leader);
        let (now, from) = (trio.now, NodeNumber(u16::from(leader == 0)));
        trio.node(leader).worker().handle_frame(now, from, answer.unwrap());
        assert_eq!(answer_at_once(&mut trio), None);
    }
}

#[test]
fn only_a_voter_without_a_later_term_is_a_witness() {
    let (mut trio, leader) = quiesced(126, FeatureLevel::NEWEST);
    let (from, term) = ((leader + 1) % 3, status(&trio, leader, SHARDS[0]).term.0);
    let (voter, other) = (replica(1, from), replica(1, (leader + 2) % 3));
    let cases = [(voter, term), (voter, term + 1), (replica(2, from), term), (other, term)];
    let needs_check = cases.map(|(witness, witness_term)| {
        let request = peer::Request {
            shard: SHARDS[0].0,
            timeout_ms: 1_000,
            witness: witness.0,
            witness_term,
            what: Some(What::Get(peer::Get { key: key().to_bytes(), stale: false })),
            ..peer::Request::default()
        };
        let (now, frames) = (trio.now, record(&mut trio));
        let frame = Frame { requests: vec![request], ..Frame::default() };
        trio.node(leader).worker().handle_frame(now, NodeNumber(from), frame);
        trio.settle();
        assert!(frames.borrow().iter().any(|frame| !frame.responses.is_empty()));
        frames.take().iter().any(|frame| !frame.term_checks.is_empty())
    });
    assert_eq!(needs_check, [false, true, true, true]);
}

#[test]
fn stale_reads_of_a_quiesced_shard_have_low_bounds() {
    let (mut trio, leader) = quiesced(127, FeatureLevel::NEWEST);
    trio.run(Duration::from_secs(5) + 2 * TICK);
    let stale = |max_staleness| Get { key: key(), consistency: Consistency::Stale, max_staleness };
    let bound = |answer: Option<RequestResult>| {
        answer.unwrap().unwrap().into_read().unwrap().staleness_ms.unwrap()
    };
    let now = trio.now;
    let at_follower =
        trio.node((leader + 1) % 3).worker().get(now, &context(now), &stale(None), ID);
    assert!(bound(at_follower) <= 200);
    // Only the leader can keep such a limit, and has to confirm the read for it.
    let limit = Some(Duration::from_millis(1));
    trio.pass(TICK / 4);
    let now = trio.now;
    assert_eq!(trio.node(leader).worker().get(now, &context(now), &stale(limit), ID), None);
    assert_eq!(bound(answer_at_once(&mut trio)), 0);
    trio.pass(TICK / 4);
    let (now, prefix) = (trio.now, key().to_bytes());
    let list = List { prefix, consistency: Consistency::Stale, max_staleness: limit, ..list() };
    trio.node(leader).worker().list(now, &context(now), list, ID).unwrap();
    let page = answer_at_once(&mut trio).unwrap().unwrap().into_page().unwrap();
    assert_eq!(page.staleness_ms, Some(0));
    assert!(is_quiesced(&trio));
}
