//! Heartbeats. They prevent elections, report the commit index, renew the lease and confirm reads.
//!
//! ```text
//!   leader    sent ───────────────────────── sent + lease - margin: reads by lease end
//!   follower        arrived ───────────────────────────── arrived + lease: may vote again
//! ```
//!
//! A follower grants the lease from the time when the heartbeat arrived. The leader counts it from
//! the earlier time when it was sent, and subtracts a margin for the drift of their clocks during
//! one lease.
//!
//! A host may coalesce the heartbeats of all groups that two nodes share. It then calls
//! `handle_coalesced_heartbeat` on the follower's node and `handle_coalesced_ack` on the leader's.
//! Such an acknowledgement covers a group only if the peer has acknowledged this leader itself at
//! least once in this term.

use std::time::Duration;

use ringfort_types::{Index, Monotonic, ReplicaId, Term};

use super::Group;
use super::state::{Leader, State};
use crate::config::{Reads, Settings};
use crate::guard::Guard;
use crate::message::{Body, Message, Round};
use crate::position::Position;
use crate::progress::ReplicationState;
use crate::quorum::quorum_value;

/// Number of rounds whose send times are kept. Acknowledgements of older ones do not renew the
/// lease.
const ROUNDS_MAX: usize = 64;

impl Group {
    /// Takes the heartbeat interval, the election timeout and the lease of these settings. Replicas
    /// may do so at different times. No lease is longer than the `lease_max` of the start.
    pub fn set_timing(&mut self, now: Monotonic, new: &Settings) {
        self.advance(now);
        let settings = &mut self.config.settings;
        if (settings.lease, settings.reads) != (new.lease, new.reads) {
            self.lease_changed = Some(self.now);
        }
        (settings.heartbeat, settings.election_timeout) = (new.heartbeat, new.election_timeout);
        (settings.lease, settings.lease_margin) = (new.lease, new.lease_margin);
        settings.reads = new.reads;
    }

    /// Sends a round of heartbeats.
    pub(super) fn send_heartbeats(&mut self) {
        let lease = self.granted_lease();
        let State::Leader(leader) = &mut self.state else { return };
        leader.round = Round(leader.round.0 + 1);
        leader.round_wanted = false;
        leader.heartbeat_due = self.now + self.config.settings.heartbeat;
        // Acknowledgements of rounds older than a lease renew nothing.
        let now = self.now;
        while leader.rounds.pop_front_if(|sent| *sent + lease <= now).is_some() {}
        if leader.rounds.len() == ROUNDS_MAX {
            leader.rounds.pop_front();
        }
        leader.rounds.push_back(now);
        for peer in &leader.peers {
            self.outbox.push(Message {
                from: self.config.replica,
                to: peer.id,
                term: self.term,
                body: Body::Heartbeat {
                    commit: self.commit.min(peer.matched),
                    round: leader.round,
                    lease,
                },
            });
        }
        // If this leader is the only voter by now, no answer will come.
        self.confirm_reads();
    }

    /// Whether this replica does not know its group. If it ever did, it may have voted, so it must
    /// not confirm that there is no newer term.
    pub(super) fn is_blank(&self) -> bool {
        self.configuration().is_blank() && self.has(Guard::BlankRefused)
    }

    /// The lease that this leader requests from its followers.
    fn granted_lease(&self) -> Duration {
        match self.config.settings.reads {
            Reads::Lease => self.config.settings.lease.min(self.config.settings.lease_max),
            Reads::Index => Duration::ZERO,
        }
    }

    pub(super) fn handle_heartbeat(
        &mut self,
        from: ReplicaId,
        commit: Index,
        round: Round,
        lease: Duration,
    ) {
        if !self.accept_leader(from) {
            return;
        }
        if self.is_blank() {
            // The leader may have probed this replica before it existed, and waits for the answer.
            self.reject_append(from, Position::default());
            return;
        }
        self.follow_commit(commit);
        if lease > self.config.settings.lease_max {
            // A restart would wait only for `lease_max`, so a longer lease is not granted.
            self.counters.dropped_impossible += 1;
            return;
        }
        self.grant_lease(self.now + lease);
        self.shrink_buffers();
        self.send(from, Body::HeartbeatAck { round, commit: self.commit });
        self.request_padding(from, commit);
    }

    pub(super) fn handle_heartbeat_ack(&mut self, from: ReplicaId, round: Round, commit: Index) {
        let (now, settings, term) = (self.now, self.config.settings, self.term);
        let (commit_here, base) = (self.commit, self.log.base().index);
        let State::Leader(leader) = &self.state else {
            self.counters.dropped_stale += 1;
            return;
        };
        if round > leader.round {
            self.counters.dropped_impossible += 1;
            return;
        }
        let sent = leader.sent(round);
        let lease = sent.map_or(Duration::ZERO, |sent| self.leader_lease(sent));
        let Some(peer) = self.record_contact(from) else { return };
        if let Some(sent) = sent {
            peer.lease_until = peer.lease_until.max(sent + lease);
        }
        if round >= peer.round {
            peer.round = round;
            // It may be lower than before if the peer restarted.
            peer.commit = commit.min(commit_here);
        }
        match &mut peer.state {
            ReplicationState::Probe { .. } => peer.retry_probe(now, settings.heartbeat),
            // Only a replica that knows its group acknowledges. It was refused before it did.
            ReplicationState::Refused => peer.become_probe(peer.matched.next()),
            _ => {}
        }
        // The peer restarted or started an election, and no longer knows that its log agrees with
        // the leader's.
        let forgot = peer.state == ReplicationState::Replicate
            && peer.next == peer.matched.next()
            && commit < commit_here.min(peer.matched);
        if peer.is_overdue(now, &settings) || forgot {
            // Appends may be lost. If so, the peer rejects the next one.
            peer.advanced = now;
            let before = Index(peer.next.0 - 1);
            // A rewind would send a whole window of spilled entries again after each slow write.
            let spilled = Some(peer.last_sent)
                .filter(|sent| settings.spills && peer.catching_up && sent.index == before);
            if before < base && spilled.is_none() {
                // The log no longer has that position, so it cannot be sent, and lost appends could
                // fill the window forever. Probing from the start shows that the peer needs a
                // snapshot.
                peer.become_probe(peer.matched.next());
            } else if let Some(term_before) = self.log.term_at(before).or(spilled.map(|it| it.term))
            {
                let previous = Position { term: term_before, index: before };
                let entries = Vec::new();
                let body = Body::Append { previous, entries, commit: commit_here };
                self.send_in_term(from, term, body);
            }
        }
        self.confirm_reads();
    }

    /// How long the lease lasts for this leader that was granted for a heartbeat of this time.
    fn leader_lease(&self, sent: Monotonic) -> Duration {
        if Some(sent) <= self.lease_changed {
            // The heartbeat may have asked for a shorter one.
            return Duration::ZERO;
        }
        let margin = if self.has(Guard::LeaseMargin) {
            self.config.settings.lease_margin
        } else {
            Duration::ZERO
        };
        self.granted_lease().saturating_sub(margin)
    }

    /// Until when a quorum's leases prevent any other leader. A leader has no lease after it has
    /// asked another replica to take over. Nor has one that is not a voter: the only remaining
    /// voter may elect itself at once.
    pub(super) fn lease_until(&self, leader: &Leader) -> Monotonic {
        let me = self.config.replica;
        let configuration = self.configuration();
        let forfeited = leader.lease_forfeited && self.has(Guard::TransferForfeitsLease);
        if forfeited || !configuration.is_voter(me) {
            return Monotonic(0);
        }
        let lease_until = |id| match leader.peer(id) {
            _ if id == me => Monotonic(u64::MAX),
            Some(peer) => peer.lease_until,
            None => Monotonic(0),
        };
        quorum_value(configuration, self.config.guards, lease_until).unwrap_or_default()
    }

    // --- coalesced heartbeats ---

    /// Handles a heartbeat that covers all groups led by a node. `from` is the leader of this group
    /// in `term`. Returns whether the acknowledgement covers this group; otherwise it must list the
    /// group as an exception.
    ///
    /// A quiesced group stays quiesced. The host keeps the end of the lease and passes it in when
    /// it wakes the group.
    pub fn handle_coalesced_heartbeat(
        &mut self,
        now: Monotonic,
        from: ReplicaId,
        term: Term,
        lease: Duration,
    ) -> bool {
        self.advance(now);
        let follows = matches!(self.state, State::Follower(_))
            && self.term == term
            && self.leader == Some(from)
            && !self.is_silent()
            && !self.is_blank()
            // The exception wakes the leader, whose heartbeat lets this replica ask for padding.
            && !(self.quiesced && self.has_lost_entries())
            && lease <= self.config.settings.lease_max;
        if follows && self.quiesced {
            self.note_leader_heard();
        } else if follows {
            self.shrink_buffers();
            self.accept_leader(from);
            self.grant_lease(self.now + lease);
        }
        follows
    }

    /// Handles the acknowledgement of a coalesced heartbeat that was sent at `sent` and does not
    /// list this group as an exception.
    pub fn handle_coalesced_ack(
        &mut self,
        now: Monotonic,
        from: ReplicaId,
        term: Term,
        sent: Monotonic,
    ) {
        self.advance(now);
        let lease = self.leader_lease(sent);
        let own_ack = !self.has(Guard::CoalescedAckNeedsOwnAck);
        let State::Leader(leader) = &mut self.state else { return };
        let peer = leader.peers.iter_mut().find(|peer| peer.id == from);
        // A peer that never answered this leader may not know the group.
        if let Some(peer) = peer.filter(|peer| term == self.term && (peer.acknowledged || own_ack))
        {
            peer.heard = self.now;
            peer.lease_until = peer.lease_until.max(sent + lease);
        }
    }
}
