//! Membership changes by the leader (dissertation, sections 4.2 and 4.3; joint consensus only).

use ringfort_types::{Monotonic, ReplicaId};

use super::Group;
use super::state::State;
use crate::configuration::{Change, ChangeError, Configuration};
use crate::guard::Guard;
use crate::position::Position;
use crate::progress::ReplicationState;
use crate::quorum::majority_value;
use crate::refusal::ProposeError;

impl Group {
    /// Begins a membership change by appending the joint configuration, which is effective at once.
    /// When it is committed, the leader leaves it automatically.
    ///
    /// # Errors
    /// This replica is not the leader or is transferring leadership, the term has no commit yet,
    /// another change is in progress, a learner to promote has not caught up, most of the new voters
    /// do not follow, or the change is not possible. Nothing changed.
    pub fn propose_change(
        &mut self,
        now: Monotonic,
        changes: &[Change],
    ) -> Result<Position, ChangeError> {
        self.advance(now);
        self.may_propose(0).or_else(|error| match error {
            // A membership change is too small to count against the memory limit.
            ProposeError::TooMuchUncommitted => Ok(()),
            error => Err(error),
        })?;
        let State::Leader(leader) = &self.state else {
            return Err(ProposeError::NotLeader(self.leader()).into());
        };
        if self.has(Guard::ChangeNeedsTermCommit) && self.commit < leader.term_start {
            return Err(ChangeError::TermNotCommitted);
        }
        let (index, configuration) = self.log.configuration();
        if index > self.commit && self.has(Guard::ChangeNeedsTermCommit) {
            return Err(ChangeError::InProgress);
        }
        let next = configuration.begin(changes, self.config.guards)?;
        for change in changes {
            if let Change::Promote(id) = change {
                // A voter must know its group before it can help to elect a leader.
                let ready = leader.peer(*id).is_some_and(|peer| {
                    // The rest of a spill would be lost if this leader left the group.
                    let lags = self.config.settings.spills && peer.trails_snapshot(self.commit);
                    peer.matched >= index && peer.state == ReplicationState::Replicate && !lags
                });
                if !ready && self.has(Guard::PromotionNeedsState) {
                    return Err(ChangeError::NotCaughtUp(*id));
                }
            }
        }
        if self.has(Guard::ChangeNeedsFollowers)
            && majority_value(next.voters(), |id| self.follows(id)) != Some(true)
        {
            return Err(ChangeError::TooFewFollow);
        }
        self.wake_up();
        self.counters.changes_begun += 1;
        let position = self.append_configuration(next);
        if let State::Leader(leader) = &mut self.state {
            leader.change_begun = Some(position.index);
        }
        Ok(position)
    }

    /// Whether a replica receives and acknowledges the entries of this leader at present. All members of a
    /// quiesced group do, except the absent ones.
    fn follows(&self, id: ReplicaId) -> bool {
        let State::Leader(leader) = &self.state else { return false };
        let timeout = self.config.settings.election_timeout;
        id == self.config.replica
            || leader.peer(id).is_some_and(|peer| {
                peer.state == ReplicationState::Replicate
                    && (self.quiesced && !peer.is_absent || peer.answers(self.now, timeout))
            })
    }

    fn append_configuration(&mut self, configuration: Configuration) -> Position {
        self.append(configuration.encode(), Some(configuration))
    }

    /// Leaves a joint configuration when it is committed, no matter which leader began it.
    pub(super) fn leave_joint(&mut self) {
        let State::Leader(leader) = &self.state else { return };
        let (index, configuration) = self.log.configuration();
        let mine = leader.change_begun == Some(index) && leader.transfer.is_none();
        if configuration.is_joint() && index <= self.commit && (mine || self.has(Guard::AutoLeave))
        {
            let left = configuration.leave();
            self.counters.changes_ended += 1;
            self.append_configuration(left);
            // With fewer voters, more entries may be committed.
            self.advance_commit();
        }
    }

    /// Steps down if the committed configuration does not contain this leader.
    pub(super) fn leave_if_removed(&mut self) {
        if !matches!(self.state, State::Leader(_)) || !self.has(Guard::RemovedLeaderStepsDown) {
            return;
        }
        let (index, configuration) = self.log.configuration();
        let outside = !configuration.is_voter(self.config.replica);
        if outside && !configuration.is_joint() && index <= self.commit {
            self.counters.removals += 1;
            // Inform the others first, so that they no longer count this replica.
            self.send_appends();
            self.send_heartbeats();
            self.hand_over_and_step_down();
        }
    }
}
