//! Quiescence: a group with nothing to do sends no messages and runs no timers.
//!
//! A leader quiesces its group when all members have acknowledged its last entry and know that it
//! is committed. It informs them, and they quiesce too if they agree. From then on, the host
//! monitors nodes instead of groups. It wakes a group when a node with one of its replicas fails or
//! restarts. Any message or proposal wakes the group too, and so does a read that no term check confirms.
//!
//! The host may declare a minority of the members absent. The group then quiesces without those
//! members. They may lack entries, so no coalesced heartbeat may cover them.

use ringfort_types::{Monotonic, ReplicaId};

use super::Group;
use super::state::State;
use crate::guard::Guard;
use crate::message::{Body, Message};
use crate::position::Position;
use crate::progress::ReplicationState;
use crate::quorum::quorum_value;

impl Group {
    /// Tells a leader which members are on silent nodes. A quiesced group keeps the members with
    /// which it has quiesced. Returns whether the host has to wake the group, because an absent
    /// member is back.
    pub fn set_absent(&mut self, is_absent: impl Fn(ReplicaId) -> bool) -> bool {
        let State::Leader(leader) = &mut self.state else { return false };
        if !self.quiesced {
            leader.peers.iter_mut().for_each(|peer| peer.is_absent = is_absent(peer.id));
        }
        leader.peers.iter().any(|peer| peer.is_absent && !is_absent(peer.id))
    }

    /// Whether this leader quiesces without a member.
    #[must_use]
    pub fn is_absent(&self, member: ReplicaId) -> bool {
        matches!(&self.state, State::Leader(leader) if leader.peer(member).is_some_and(|peer| peer.is_absent))
    }

    /// Whether this leader may quiesce its group.
    pub(super) fn may_quiesce(&self) -> bool {
        let after = self.config.settings.quiesce_after;
        let State::Leader(leader) = &self.state else { return false };
        // A group of one replica sends no messages, and would only wake up for each request.
        if leader.peers.is_empty() || after.is_zero() || self.now.since(leader.busy) < after {
            return false;
        }
        let last = self.log.last().index;
        let done = self.commit == last && self.applied == last && self.writes.is_idle(last);
        let known = leader.peers.iter().all(|peer| {
            let agrees = peer.state == ReplicationState::Replicate && peer.matched == last;
            match peer.is_absent {
                // A snapshot is released only by a tick.
                true => !matches!(peer.state, ReplicationState::Snapshot { .. }),
                false => agrees && peer.commit == last && leader.round.0 - peer.round.0 <= 1,
            }
        });
        let is_present = |id| !self.is_absent(id);
        let known = known
            && quorum_value(self.configuration(), self.config.guards, is_present) == Some(true);
        let quiet = leader.reads.iter().all(|read| read.is_checked)
            && leader.early_reads.is_empty()
            && leader.transfer.is_none()
            && !self.configuration().is_joint();
        quiet && ((done && known) || !self.has(Guard::QuiesceNeedsAll))
    }

    pub(super) fn quiesce(&mut self) {
        let last = self.log.last();
        let members = self.configuration().members();
        for member in members {
            if member != self.config.replica && !self.is_absent(member) {
                self.send(member, Body::Quiesce { last });
            }
        }
        self.shrink_for_quiesce();
        self.quiesced = true;
        self.counters.quiesced += 1;
    }

    pub(super) fn handle_quiesce(&mut self, from: ReplicaId, last: Position) {
        let early_until = self.early_until;
        if !self.accept_leader(from) {
            return;
        }
        // This message has no answer, so a connection that broke before the message arrived would not be noticed again.
        self.early_until = early_until;
        self.plan_early_election();
        let done =
            self.log.last() == last && self.commit == last.index && self.applied == last.index;
        let idle = self.writes.is_idle(last.index);
        if (done && idle) || !self.has(Guard::QuiesceNeedsAll) {
            self.shrink_for_quiesce();
            self.quiesced = true;
            self.counters.quiesced += 1;
        }
    }

    /// Wakes the group because of a message, unless it may have been sent before the group
    /// quiesced.
    pub(super) fn wake_for(&mut self, message: &Message) {
        let late = matches!(
            message.body,
            Body::Quiesce { .. } | Body::AppendAck { .. } | Body::HeartbeatAck { .. }
        );
        if !late {
            self.wake_up();
        }
    }

    /// Wakes the group because there is something to do. The leader is assumed to be alive.
    pub(super) fn wake_up(&mut self) {
        if !self.quiesced {
            return;
        }
        self.quiesced = false;
        self.counters.woken += 1;
        self.leader_heard = self.leader.map(|_| self.now);
        self.reset_election_due();
        if let State::Leader(leader) = &mut self.state {
            leader.round_wanted = true;
            leader.busy = self.now;
            // No peer was asked anything, so the time to hear from a quorum begins now.
            for peer in leader.peers.iter_mut().filter(|peer| !peer.is_absent) {
                peer.heard = self.now;
            }
        }
    }

    /// Wakes the group because a node with one of its replicas may have failed or restarted.
    /// `promised` is the end of the lease that this node granted to the leader's node, or a time in
    /// the past.
    pub fn handle_wake(&mut self, now: Monotonic, promised: Monotonic) {
        self.advance(now);
        if !self.quiesced || !self.has(Guard::WakeRunsTimers) {
            return;
        }
        self.grant_lease(promised);
        let heard = self.leader_heard;
        self.wake_up();
        if !matches!(self.state, State::Leader(_)) {
            // The leader is not assumed to be alive: its silence counts from its last heartbeat.
            self.leader_heard = heard;
            self.plan_early_election();
        }
    }

    /// The leader that this replica follows, if it is a follower.
    #[must_use]
    pub fn followed_leader(&self) -> Option<ReplicaId> {
        matches!(self.state, State::Follower(_)).then_some(self.leader).flatten()
    }
}
