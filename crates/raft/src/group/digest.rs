//! The state of a group as a model checker compares it. Two groups with the same digest behave
//! identically as long as no time passes.
//!
//! Not included: times and random numbers (in a model, timeouts are choices), counters, and the
//! configuration of the start. Writes are identified by their distance from the latest durable one.
//! Structs are destructured completely, so that a new field requires a decision here.

use std::hash::{Hash, Hasher};

use super::Group;
use super::state::{Leader, State};
use crate::config::DataLoss;

impl Group {
    /// Adds the state to a hasher.
    pub fn digest(&self, hasher: &mut impl Hasher) {
        let Self {
            config: _,
            random: _,
            now: _,
            term,
            vote,
            log,
            writes,
            commit,
            apply_returned,
            applied,
            applies_durable,
            holds_applying,
            is_backlogged,
            holds_transfer,
            is_catching_up,
            state,
            leader,
            leader_heard,
            election_due: _,
            early_until: _,
            no_vote_until: _,
            led: _,
            lease_changed: _,
            lost,
            started_in,
            quiesced,
            incoming,
            outbox,
            held,
            snapshots,
            reads_ready,
            reads_lost,
            reported_role,
            announced: _,
            counters: _,
        } = self;
        (term, vote, log, commit, apply_returned, applied, applies_durable, holds_applying)
            .hash(hasher);
        (is_backlogged, holds_transfer, is_catching_up).hash(hasher);
        writes.digest(hasher);
        digest_state(state, hasher);
        let started_in = (*lost != DataLoss::None).then_some(started_in);
        (leader, leader_heard.is_some(), lost, started_in, quiesced, incoming).hash(hasher);
        (outbox, snapshots, reads_ready, reads_lost, reported_role).hash(hasher);
        for (write, message) in held {
            (writes.distance_from_durable(*write), message).hash(hasher);
        }
    }
}

fn digest_state(state: &State, hasher: &mut impl Hasher) {
    std::mem::discriminant(state).hash(hasher);
    match state {
        State::Follower(follower) => follower.hash(hasher),
        State::PreCandidate(votes) | State::Candidate(votes) => votes.hash(hasher),
        State::Leader(leader) => digest_leader(leader, hasher),
    }
}

fn digest_leader(leader: &Leader, hasher: &mut impl Hasher) {
    let Leader {
        term_start,
        peers,
        heartbeat_due: _,
        round,
        rounds: _,
        round_wanted,
        check,
        check_wanted,
        reads,
        early_reads,
        transfer,
        lease_forfeited,
        uncommitted_bytes,
        busy: _,
        change_begun,
        held_until: _,
        hold_ns,
    } = leader;
    (term_start, round, round_wanted, reads, early_reads, transfer).hash(hasher);
    (check, check_wanted).hash(hasher);
    (lease_forfeited, uncommitted_bytes, change_begun, *hold_ns > 0).hash(hasher);
    peers.iter().for_each(|peer| peer.digest(hasher));
}
