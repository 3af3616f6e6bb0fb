//! Early elections: a follower whose connection to its leader breaks does not wait for the election timeout.
//!
//! ```text
//!   last message          connection breaks      granted lease ends                    election timeout
//!   ─────┴───────────────────────┴──────────────────────┴───────────────────────────────────────┴──────▶
//!                                                       the follower campaigns and votes        without a broken connection
//! ```
//!
//! The kernel closes the connections of a process that dies, so a broken connection is a good reason to expect an election. But a
//! broken connection proves nothing: the leader may be alive, and may serve reads from its lease. Safety therefore rests only on
//! the lease that this replica has granted, as it does for every other election.
//!
//! - A replica relies only on its own connection. A single broken link deposes no leader, because the other voters keep their
//!   election timeout and refuse the pre-vote.
//! - Any further message of the leader restores the election timeout.
//! - The granted leases of the voters end at slightly different times, so a refused pre-vote is repeated soon.

use std::cmp::Ordering;
use std::time::Duration;

use ringfort_types::{Monotonic, ReplicaId};

use super::Group;
use super::election::time_below;
use super::state::{Follower, State};
use crate::config::Priority;
use crate::guard::Guard;
use crate::position::Position;

/// Elections are early for this many election timeouts after the connection broke. That outlasts the longest lease, and the timeout
/// of voters that have not noticed the failure.
const EARLY_TIMEOUTS: u32 = 2;

impl Group {
    /// The host's connection to this peer broke, or could not be established. A connection that is only slow or full does not count.
    ///
    /// A quiesced group stays quiesced. The host wakes the group if the leader then stays silent for [`Group::leader_silence_max`].
    pub fn handle_disconnected(&mut self, now: Monotonic, peer: ReplicaId) {
        self.advance(now);
        self.handle_unreachable(peer);
        self.cancel_transfer_to(peer);
        // A candidate that dies leaves its voters without a leader too.
        let is_awaited =
            matches!(self.state, State::Follower(_)) && self.leader.or(self.vote) == Some(peer);
        // The time is drawn only once for each message of the leader, because the earliest of many draws would not be spread.
        if is_awaited && !self.expects_early_election() {
            self.early_until =
                self.now + self.config.settings.election_timeout.saturating_mul(EARLY_TIMEOUTS);
            self.plan_early_election();
        }
    }

    /// Whether the connection to the leader has broken recently, and the leader has not been heard since.
    #[must_use]
    pub fn expects_early_election(&self) -> bool {
        self.now < self.early_until
    }

    /// How long the leader has to be silent before this replica supports another one.
    #[must_use]
    pub fn leader_silence_max(&self) -> Duration {
        let settings = &self.config.settings;
        if self.expects_early_election() { settings.lease } else { settings.election_timeout }
    }

    /// Moves the election to the end of the granted lease, if the connection to the leader is broken.
    pub(super) fn plan_early_election(&mut self) {
        if !self.expects_early_election() || self.quiesced {
            return;
        }
        if !self.has(Guard::EarlyElectionKeepsLease) {
            (self.no_vote_until, self.leader_heard) = (Monotonic(0), None);
        }
        let settings = self.config.settings;
        // A leader that reads without leases is granted none, and still gets the time of a lease to be heard again.
        let silent = self.leader_heard.map_or(self.now, |heard| heard + settings.lease);
        let goes_last = self.config.priority == Priority::Low || self.is_backlogged;
        let extra = if goes_last { settings.lease } else { Duration::ZERO };
        let spread = time_below(&mut self.random, settings.heartbeat / 2);
        let due = silent.max(self.no_vote_until).max(self.now) + extra + spread;
        self.election_due = self.election_due.min(due);
    }

    /// Plans the next attempt of an early election, after it has asked for pre-votes or was refused a vote.
    ///
    /// Pre-votes cost little and can overlap. But the next attempt abandons a vote, which needs two syncs and a round trip. So a
    /// candidate keeps its whole election timeout unless a refusal shows that the vote may be split.
    pub(super) fn plan_early_retry(&mut self) {
        if !self.expects_early_election() {
            return;
        }
        let settings = &self.config.settings;
        let is_asking = matches!(self.state, State::PreCandidate(_));
        let shortest = if is_asking { settings.heartbeat / 2 } else { settings.lease };
        let due = self.now + shortest + time_below(&mut self.random, shortest);
        self.election_due = self.election_due.min(due);
    }

    /// Handles a pre-vote that this replica has granted during an early election. Early elections begin almost at once, so the
    /// pre-votes of two replicas often cross. Only the better candidate continues, because they would otherwise split the vote.
    pub(super) fn yield_to_rival(&mut self, rival: ReplicaId, last: Position) {
        if !self.expects_early_election() || !matches!(self.state, State::PreCandidate(_)) {
            return;
        }
        if last.cmp(&self.log.last()).then(rival.cmp(&self.config.replica)) == Ordering::Greater {
            self.leave_state(State::Follower(Follower::default()));
        }
    }
}
