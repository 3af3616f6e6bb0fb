//! Leadership transfer (dissertation, section 3.10).
//!
//! ```text
//!   transfer ──▶ no proposals; the target catches up; the host answers ──▶ TimeoutNow ──▶ the target starts an election
//! ```
//!
//! This election overrides stickiness and leases. A leader that has sent TimeoutNow therefore has
//! no lease for the rest of its term, even if the transfer fails.

use ringfort_types::{Monotonic, ReplicaId};

use super::Group;
use super::state::{State, Transfer};
use crate::guard::Guard;
use crate::message::Body;
use crate::refusal::LeaderHint;

/// Why leadership is not transferred. Nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// This replica is not the leader.
    #[error("not the leader of term {}", .0.term)]
    NotLeader(LeaderHint),
    /// The target is not another voter.
    #[error("replica {0} is not another voter of the group")]
    NotVoter(ReplicaId),
    /// Another transfer is in progress.
    #[error("leadership is already being transferred to replica {0}")]
    InProgress(ReplicaId),
}

impl Group {
    /// Transfers leadership to another voter. Proposals are refused until that has happened or an
    /// election timeout has passed.
    ///
    /// # Errors
    /// This replica is not the leader, the target is not another voter, or another transfer is in
    /// progress.
    pub fn transfer(&mut self, now: Monotonic, to: ReplicaId) -> Result<(), TransferError> {
        self.advance(now);
        let hint = self.leader();
        let is_voter = self.configuration().is_voter(to) && to != self.config.replica;
        let deadline = self.now + self.config.settings.election_timeout;
        let State::Leader(leader) = &mut self.state else {
            return Err(TransferError::NotLeader(hint));
        };
        if !is_voter {
            return Err(TransferError::NotVoter(to));
        }
        match leader.transfer {
            Some(transfer) if transfer.to == to => return Ok(()),
            Some(transfer) => return Err(TransferError::InProgress(transfer.to)),
            None => leader.transfer = Some(Transfer { to, deadline, asked: false }),
        }
        self.wake_up();
        self.proceed_transfer(to);
        Ok(())
    }

    /// Whether this replica is transferring leadership and therefore accepts no proposals.
    #[must_use]
    pub fn is_transferring(&self) -> bool {
        matches!(&self.state, State::Leader(leader) if leader.transfer.is_some())
    }

    /// Sets whether the target of a transfer is not yet asked to take over, because the host has requests that only this leader can
    /// answer. A hung disk may be the reason for the transfer, so a hold lasts for at most half of the transfer's time. The host has to
    /// repeat this call while the transfer waits. Returns whether the target has been asked by this call.
    pub fn hold_transfer(&mut self, holds: bool) -> bool {
        self.holds_transfer = holds;
        let asked_before = self.counters.transfers;
        if let State::Leader(leader) = &self.state
            && let Some(Transfer { to, .. }) = leader.transfer
        {
            self.proceed_transfer(to);
        }
        self.counters.transfers > asked_before
    }

    /// Asks the target to take over when it has all entries.
    pub(super) fn proceed_transfer(&mut self, peer: ReplicaId) {
        if !self.is_transferring() {
            return;
        }
        // The lease may end here. What it says about the past stays true, and stale reads need it if the transfer fails.
        self.led = self.last_leadership();
        let last = self.log.last().index;
        let State::Leader(leader) = &mut self.state else { return };
        let ready = leader.peer(peer).is_some_and(|progress| progress.matched == last);
        let Some(transfer) = leader.transfer.as_mut().filter(|transfer| transfer.to == peer) else {
            return;
        };
        let is_held = self.holds_transfer
            && transfer.deadline.since(self.now) > self.config.settings.election_timeout / 2;
        if ready && !is_held && !transfer.asked {
            transfer.asked = true;
            leader.lease_forfeited = true;
            self.counters.transfers += 1;
            self.send(peer, Body::TimeoutNow);
        }
    }

    /// Accepts proposals again, because the target may have died. A lease that was given up stays so.
    pub(super) fn cancel_transfer_to(&mut self, peer: ReplicaId) {
        if let State::Leader(leader) = &mut self.state {
            leader.transfer.take_if(|transfer| transfer.to == peer);
        }
    }

    pub(super) fn expire_transfer(&mut self) {
        let now = self.now;
        if let State::Leader(leader) = &mut self.state {
            leader.transfer = leader.transfer.filter(|transfer| now < transfer.deadline);
        }
    }

    pub(super) fn handle_timeout_now(&mut self, from: ReplicaId) {
        let follows = matches!(self.state, State::Follower(_))
            && self.leader.is_none_or(|leader| leader == from);
        let barred = self.now < self.no_vote_until && !self.has(Guard::TransferOverridesPromise);
        if follows && self.is_promotable() && !barred {
            self.campaign(true);
        } else {
            self.counters.dropped_stale += 1;
        }
    }
}
