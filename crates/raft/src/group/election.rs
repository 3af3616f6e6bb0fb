//! Elections: when to request votes, from whom, and when to grant them.
//!
//! Pre-vote, check-quorum and vote stickiness belong together (dissertation, sections 4.2.3 and
//! 9.6). Only all three prevent needless elections.
//!
//! - *Pre-vote*: a replica increases the term only if it could win. Asking changes nothing.
//! - *Stickiness*: a replica that hears from a leader does not vote for another one.
//! - *Check-quorum*: a leader that hears from no quorum steps down, so that stickiness ends (see
//!   `leader`).
//!
//! In addition, a replica does not vote during a lease that it granted with a heartbeat's
//! acknowledgement, and for a while after a start, because it may have granted one before. A
//! leadership transfer overrides both, because the old leader has given up its lease. A broken
//! connection to the leader shortens stickiness, but never a lease (see `early_election`).

use std::time::Duration;

use ringfort_types::random::Random;
use ringfort_types::{Monotonic, ReplicaId, Term};

use super::Group;
use super::state::{Follower, State, Votes};
use crate::config::Priority;
use crate::guard::Guard;
use crate::message::Body;
use crate::position::Position;
use crate::quorum::{Election, election};

impl Group {
    /// This replica may have granted a lease before its start, so it does not vote until the
    /// longest one has ended. The only voter of a group cannot have granted one, and becomes leader
    /// at once.
    pub(super) fn delay_votes_after_start(&mut self) {
        let alone = self.is_alone();
        if !alone && self.has(Guard::QuietAfterStart) {
            self.no_vote_until = self.now + self.config.settings.lease_max;
        }
        self.reset_election_due();
        if alone && self.may_campaign() {
            self.campaign(false);
        }
    }

    /// Sets [`Config::may_lead`](crate::Config::may_lead).
    pub fn allow_leading(&mut self) {
        let was_barred = !std::mem::replace(&mut self.config.may_lead, true);
        if was_barred && self.is_alone() && self.may_campaign() {
            self.campaign(false);
        }
    }

    pub(super) fn reset_election_due(&mut self) {
        let shortest = self.config.settings.election_timeout;
        let extra = match self.config.priority {
            Priority::Low => shortest,
            Priority::Normal | Priority::Never => Duration::ZERO,
        };
        let spread = time_below(&mut self.random, shortest);
        let due = self.now + shortest + extra + spread;
        // If votes are barred for longer, the elections of several replicas must still be spread.
        self.election_due = due.max(self.no_vote_until + spread / 2);
    }

    pub(super) fn tick_election(&mut self) {
        if self.now < self.election_due {
            return;
        }
        if self.may_campaign() {
            self.ask_pre_votes();
        } else {
            self.reset_election_due();
        }
    }

    /// Whether this replica may start an election.
    pub(super) fn may_campaign(&self) -> bool {
        self.config.priority != Priority::Never
            && self.now >= self.no_vote_until
            && self.is_promotable()
    }

    /// Whether this replica could be leader at all. A removed replica could, until it knows that
    /// its removal is committed: no other replica may have that entry, and then no other one can
    /// win (dissertation, section 4.2.2). The committed configuration that it knows may be older
    /// than its promotion to voter, so all later ones count too.
    pub(super) fn is_promotable(&self) -> bool {
        let me = self.config.replica;
        let mut open = self.log.configurations_from(self.commit).iter();
        self.config.may_lead
            && open.any(|(_, configuration)| configuration.is_voter(me))
            && (!self.has_lost_entries() || !self.has(Guard::LostEntriesNoVote))
            && !self.is_installing()
            && !self.is_stalled()
    }

    /// Whether this replica's disk is too slow for a leader, in a group with other voters.
    pub(super) fn is_stalled(&self) -> bool {
        let limit = self.config.settings.stall_timeout;
        !limit.is_zero()
            && !self.is_alone()
            && self.has(Guard::StalledDiskStepsDown)
            && self.writes.is_stalled(self.now, limit)
    }

    /// Whether this replica hears from a leader, or is leader.
    pub(super) fn is_sticky(&self) -> bool {
        let heard = self.leader_heard.is_some_and(|heard| {
            self.leader.is_some() && self.now.since(heard) < self.leader_silence_max()
        });
        self.has(Guard::VoteStickiness) && (heard || matches!(self.state, State::Leader(_)))
    }

    /// Whether this replica may grant votes and pre-votes.
    fn may_vote(&self, transfer: bool) -> bool {
        let overrides = transfer && self.has(Guard::TransferOverridesPromise);
        let blank = self.configuration().is_blank() && self.has(Guard::BlankRefused);
        let lost = self.has_lost_entries() && self.has(Guard::LostEntriesNoVote);
        // The candidate's configuration decides who is a voter. The one known here may be older.
        let learner =
            !self.has(Guard::LearnerVotes) && !self.configuration().is_voter(self.config.replica);
        (overrides || self.now >= self.no_vote_until) && !blank && !lost && !learner
    }

    fn is_up_to_date(&self, last: Position) -> bool {
        last >= self.log.last() || !self.has(Guard::VoteComparesLogs)
    }

    // --- becoming ---

    /// Becomes a follower of a leader, or without one.
    pub(super) fn become_follower(&mut self, term: Term, leader: Option<ReplicaId>) {
        if term > self.term {
            self.set_hard_state(term, None);
        }
        self.leave_state(State::Follower(Follower::default()));
        self.leader = leader;
        self.leader_heard = leader.map(|_| self.now);
        self.reset_election_due();
    }

    pub(super) fn set_hard_state(&mut self, term: Term, vote: Option<ReplicaId>) {
        self.term = term;
        self.vote = vote;
        self.writes.note_hard_state();
        // Answers of older terms are no longer needed.
        self.held.retain(|(_, message)| message.term == term);
    }

    /// Changes the role and ends everything that the previous one had begun.
    pub(super) fn leave_state(&mut self, next: State) {
        self.led = self.last_leadership();
        if let State::Leader(leader) = std::mem::replace(&mut self.state, next) {
            self.end_leadership(*leader);
        }
    }

    fn ask_pre_votes(&mut self) {
        if self.is_alone() || !self.has(Guard::PreVote) {
            return self.campaign(false);
        }
        self.counters.pre_votes += 1;
        let mut votes = Votes::default();
        votes.record(self.config.replica, true);
        self.leave_state(State::PreCandidate(votes));
        self.leader = None;
        self.reset_election_due();
        self.plan_early_retry();
        let (term, last) = (Term(self.term.0 + 1), self.log.last());
        for voter in self.other_voters() {
            self.send_in_term(voter, term, Body::PreVote { last });
        }
    }

    /// Starts an election in the next term.
    pub(super) fn campaign(&mut self, transfer: bool) {
        self.counters.elections += 1;
        let me = self.config.replica;
        self.set_hard_state(Term(self.term.0 + 1), Some(me));
        self.leave_state(State::Candidate(Votes::default()));
        self.leader = None;
        self.reset_election_due();
        let last = self.log.last();
        for voter in self.other_voters() {
            // Sent only when this replica's own vote is durable. After a crash, it could otherwise
            // start another election in the same term with a shorter log, and count a vote for the
            // first one.
            self.send_when_durable(voter, Body::Vote { last, transfer });
        }
        self.count_own_vote();
    }

    fn other_voters(&self) -> Vec<ReplicaId> {
        let configuration = self.configuration();
        let mut others = configuration.members();
        others.retain(|id| *id != self.config.replica && configuration.is_voter(*id));
        others
    }

    /// Counts this candidate's own vote when it is durable.
    pub(super) fn count_own_vote(&mut self) {
        let durable = self.writes.hard_state_durable() || !self.has(Guard::VoteDurable);
        if durable && let State::Candidate(votes) = &mut self.state {
            votes.record(self.config.replica, true);
            self.check_votes();
        }
    }

    // --- messages ---

    pub(super) fn handle_pre_vote(&mut self, from: ReplicaId, term: Term, last: Position) {
        if term <= self.term {
            // The sender's term is old. If only its log can win an election, it must learn the
            // current term first.
            if self.has(Guard::PreVoteAnswersOldTerm) {
                self.send(from, Body::PreVoteAnswer { granted: false });
            }
            return;
        }
        let is_free = self.may_vote(false) && !self.is_sticky();
        let granted = is_free && self.is_up_to_date(last);
        let follows = matches!(self.state, State::Follower(_));
        if is_free && !granted && follows && self.config.priority == Priority::Low {
            // The replica that this one waits for cannot get its vote.
            self.election_due = self.election_due.min(self.now);
        }
        if granted {
            self.yield_to_rival(from, last);
        }
        // A refusal has the term in which the sender is, so that it is counted.
        let term = if granted { term } else { Term(term.0 - 1) };
        self.send_in_term(from, term, Body::PreVoteAnswer { granted });
    }

    pub(super) fn handle_pre_vote_answer(&mut self, from: ReplicaId, term: Term, granted: bool) {
        let asked = if granted { Term(self.term.0 + 1) } else { self.term };
        match &mut self.state {
            State::PreCandidate(_) if term == asked => self.count_vote(from, granted),
            _ => self.counters.dropped_stale += 1,
        }
    }

    pub(super) fn handle_vote(&mut self, from: ReplicaId, last: Position, transfer: bool) {
        let free = match self.vote {
            Some(candidate) => candidate == from || !self.has(Guard::OneVotePerTerm),
            None => self.leader.is_none(),
        };
        let follows = matches!(self.state, State::Follower(_)) || !self.has(Guard::OneVotePerTerm);
        let granted = free && follows && self.may_vote(transfer) && self.is_up_to_date(last);
        if !granted {
            return self.send(from, Body::VoteAnswer { granted: false });
        }
        if self.vote != Some(from) {
            self.vote = Some(from);
            self.writes.note_hard_state();
        }
        self.reset_election_due();
        self.send_when_durable(from, Body::VoteAnswer { granted: true });
    }

    pub(super) fn handle_vote_answer(&mut self, from: ReplicaId, granted: bool) {
        match &mut self.state {
            State::Candidate(_) => {
                if !granted {
                    self.plan_early_retry();
                }
                self.count_vote(from, granted);
            }
            _ => self.counters.dropped_stale += 1,
        }
    }

    /// Counts the answer of a voter. Answers of others are ignored.
    fn count_vote(&mut self, from: ReplicaId, granted: bool) {
        if !self.configuration().is_voter(from) {
            self.counters.dropped_unknown += 1;
            return;
        }
        if let State::PreCandidate(votes) | State::Candidate(votes) = &mut self.state {
            votes.record(from, granted);
            self.check_votes();
        }
    }

    fn check_votes(&mut self) {
        let (State::PreCandidate(votes) | State::Candidate(votes)) = &self.state else { return };
        let configuration = self.log.configuration().1;
        let result = election(configuration, self.config.guards, |id| votes.of(id));
        match (result, &self.state) {
            (Election::Open, _) => {}
            (Election::Won, State::PreCandidate(_)) => self.campaign(false),
            (Election::Won, _) => self.become_leader(),
            (Election::Lost, _) => {
                // The time of the next election stays the same.
                self.leave_state(State::Follower(Follower::default()));
            }
        }
    }

    /// Grants a lease: this replica does not vote before `until`.
    pub(super) fn grant_lease(&mut self, until: Monotonic) {
        if self.has(Guard::PromiseKept) {
            self.no_vote_until = self.no_vote_until.max(until);
        }
    }
}

/// Returns a random time below `bound`, or zero if `bound` is zero.
pub(super) fn time_below(random: &mut Random, bound: Duration) -> Duration {
    let nanos = u64::try_from(bound.as_nanos()).unwrap_or(u64::MAX);
    Duration::from_nanos(if nanos == 0 { 0 } else { random.below(nanos) })
}
