//! A leader appends empty entries for a follower that has lost entries, but not while a log is full.

use std::time::Duration;

use ringfort_log::Headroom;
use ringfort_proto::peer::Frame;
use ringfort_raft::{Body, Message, Position, ReportedLoss};
use ringfort_types::{GroupId, Index, NodeNumber};

use super::disk_space::begin;
use super::{SHARDS, Trio, replica};

/// Asks the leader for ten empty entries, and returns how many it appends.
fn pad(trio: &mut Trio, leader: u16, follower: u16) -> u64 {
    let status = |trio: &Trio| trio.summary(leader, SHARDS[0]).unwrap().status.unwrap().raft;
    let (now, before) = (trio.now, status(trio));
    let previous = Index(before.last.0 + 10);
    let hint = Position { term: before.term, index: before.last };
    let body = Body::AppendReject { previous, hint, lost: ReportedLoss::Entries };
    let (from, to) = (replica(1, follower), replica(1, leader));
    let message = (GroupId::of_shard(SHARDS[0]), Message { from, to, term: before.term, body });
    let frame = Frame { consensus: vec![message.into()], ..Frame::default() };
    trio.node(leader).worker().handle_frame(now, NodeNumber(follower), frame);
    status(trio).last.0 - before.last.0
}

#[test]
fn no_empty_entries_are_appended_while_a_log_is_full() {
    let (mut trio, leader, [one, other]) = begin(95);
    trio.node(leader).worker().budgets().handle_headroom(Headroom::Exhausted);
    assert_eq!(pad(&mut trio, leader, one), 0);
    trio.node(leader).worker().budgets().handle_headroom(Headroom::Ample);
    for (headroom, appended) in [(Headroom::Exhausted, 0), (Headroom::Ample, 10)] {
        trio.node(other).worker().budgets().handle_headroom(headroom);
        trio.run(Duration::from_millis(60));
        assert_eq!(pad(&mut trio, leader, one), appended);
    }
}
