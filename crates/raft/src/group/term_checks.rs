//! Term checks: they confirm reads like a round of heartbeats, but wake no group.
//!
//! ```text
//!   leader    read ── check n begins ─────────────────────── a quorum has confirmed n: the read is confirmed
//!   voter                           └── its term is no later ──┘
//! ```
//!
//! Every later leader was elected by a quorum that has a later term for good. So if a quorum is in this leader's term after a read
//! began, no later leader has committed anything before the read. No clock is involved. The host carries the checks of all groups
//! between two nodes in one message, and answers them from [`Group::witnessed_term`] without passing anything to the group.
//!
//! A voter that sends a read to the leader can add its own term, and is then a *witness* of that read. Where the witness and the leader
//! are a quorum, the read needs no check.
//!
//! A quiesced group has no timers, so the host repeats a check that is not answered, and at last calls
//! [`Group::confirm_by_heartbeats`]. Heartbeats confirm every waiting read too.

use ringfort_types::{Monotonic, ReplicaId, Term};

use super::Group;
use super::state::State;
use crate::config::Reads;
use crate::effects::ReadReady;
use crate::message::Round;
use crate::quorum::quorum_value;

impl Group {
    /// Sets [`Config::host_checks_terms`](crate::Config::host_checks_terms).
    pub fn allow_term_checks(&mut self) {
        self.config.host_checks_terms = true;
    }

    /// Whether the leader's reads are confirmed by term checks.
    #[must_use]
    pub fn checks_terms(&self) -> bool {
        self.config.host_checks_terms && self.config.settings.reads == Reads::Index
    }

    /// Whether a read waits for a check that has not begun.
    #[must_use]
    pub fn wants_term_check(&self) -> bool {
        matches!(&self.state, State::Leader(leader) if leader.check_wanted)
    }

    /// Begins a check for all waiting reads, and returns its number. The host asks the voters afterwards. `None` if this replica is not
    /// the leader.
    pub fn begin_term_check(&mut self) -> Option<Round> {
        let State::Leader(leader) = &mut self.state else { return None };
        match std::mem::take(&mut leader.check_wanted) {
            true => self.counters.term_checks += 1,
            false => self.counters.term_checks_repeated += 1,
        }
        leader.check = Round(leader.check.0 + 1);
        Some(leader.check)
    }

    /// The earliest check that would confirm the oldest waiting read, if a read waits.
    #[must_use]
    pub fn awaited_term_check(&self) -> Option<Round> {
        let State::Leader(leader) = &self.state else { return None };
        leader.reads.front().map(|read| read.check)
    }

    /// Whether a voter has confirmed this check or a later one.
    #[must_use]
    pub fn has_confirmed(&self, voter: ReplicaId, check: Round) -> bool {
        let State::Leader(leader) = &self.state else { return false };
        leader.peer(voter).is_some_and(|peer| peer.check >= check)
    }

    /// Handles a voter's confirmation of a check that this replica began as the leader of `term`.
    pub fn handle_term_confirmed(&mut self, from: ReplicaId, term: Term, check: Round) {
        let State::Leader(leader) = &mut self.state else { return };
        let is_own = term == self.term && check <= leader.check;
        if let Some(peer) = leader.peers.iter_mut().find(|peer| is_own && peer.id == from) {
            peer.check = peer.check.max(check);
            self.confirm_reads();
        }
    }

    /// Returns the confirmed reads ahead of [`Group::poll_effects`], which a confirmation then needs only if [`Group::has_messages`].
    pub fn poll_reads(&mut self) -> impl Iterator<Item = ReadReady> {
        self.reads_ready.drain(..)
    }

    /// Whether [`Group::poll_effects`] has messages to return.
    #[must_use]
    pub fn has_messages(&self) -> bool {
        !self.outbox.is_empty()
    }

    /// Wakes a leader, and has it send a round of heartbeats. That round confirms the waiting reads, or shows that the leadership has ended.
    pub fn confirm_by_heartbeats(&mut self, now: Monotonic) {
        self.advance(now);
        if let State::Leader(leader) = &mut self.state {
            leader.round_wanted = true;
            self.wake_up();
        }
    }

    /// The latest term in which this replica can have voted. `None` if it may have forgotten a vote.
    #[must_use]
    pub fn witnessed_term(&self) -> Option<Term> {
        (!self.is_silent() && !self.is_blank()).then_some(self.term)
    }

    /// Like [`Group::can_read_now`], for a read that began before `witness` had this [witnessed term](Group::witnessed_term).
    #[must_use]
    pub fn can_read_with(&self, witness: ReplicaId, term: Term) -> bool {
        term <= self.term && self.has_applied_all() && self.is_quorum_with(witness)
    }

    /// Whether this replica and one other are a quorum.
    pub(super) fn is_quorum_with(&self, other: ReplicaId) -> bool {
        let is_among = |id| id == self.config.replica || id == other;
        quorum_value(self.configuration(), self.config.guards, is_among) == Some(true)
    }
}
