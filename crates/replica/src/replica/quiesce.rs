//! Quiesced groups: heartbeats between nodes replace those of the group.
//!
//! A heartbeat between two nodes renews the leases of all quiesced groups whose leader is on the
//! sending node. The end of the lease is stored here, and the Raft group learns of it before
//! anything can make it vote.
//!
//! A follower quiesces when its leader says so. The heartbeats between nodes may not cover the
//! group yet, or no longer. If the leader then failed, the follower would never start an election.
//! A follower that no heartbeat covers therefore still gets ticks, and wakes after a while.

use std::time::Duration;

use ringfort_raft::{Body, Group, Message};
use ringfort_types::{Monotonic, ReplicaId, Term};

use super::Replica;
use super::leadership::Leadership;

/// What a follower knows about its leader while no messages of the group arrive.
#[derive(Debug)]
pub(super) struct Quiescence {
    /// End of the lease that this node granted to the leader's node while the group was quiesced.
    promised: Monotonic,
    /// When the last message of the group, or heartbeat of its leader's node, arrived.
    heard: Monotonic,
}

impl Quiescence {
    pub(super) fn new(now: Monotonic) -> Self {
        Self { promised: Monotonic(0), heard: now }
    }

    /// Wakes the group before the group gets a message.
    pub(super) fn handle_message(&mut self, raft: &mut Group, now: Monotonic, message: &Message) {
        self.heard = now;
        if !may_be_late(message) {
            self.wake(raft, now);
        }
    }

    /// A heartbeat of the leader's node has covered the group.
    pub(super) fn handle_heartbeat(&mut self, now: Monotonic, lease: Duration) {
        self.heard = now;
        self.promised = self.promised.max(now + lease);
    }

    /// Wakes a follower that has heard neither from its group nor from its leader's node.
    pub(super) fn wake_if_isolated(&self, raft: &mut Group, now: Monotonic) {
        if raft.is_quiesced() && !raft.leads() && now.since(self.heard) >= raft.leader_silence_max()
        {
            self.wake(raft, now);
        }
    }

    pub(super) fn wake(&self, raft: &mut Group, now: Monotonic) {
        if raft.is_quiesced() {
            raft.handle_wake(now, self.promised);
        }
    }
}

impl Replica {
    /// See [`ringfort_raft::Group::set_absent`].
    pub fn set_absent(&mut self, is_absent: impl Fn(ReplicaId) -> bool) -> bool {
        self.raft.set_absent(is_absent)
    }

    /// Whether this replica needs no ticks: its group is quiesced, and it is not a leader with keys,
    /// leases, delays or remembered answers that expire, or with transactions. A follower needs ticks nevertheless while no heartbeat
    /// between nodes covers it, and after its connection to the leader has broken.
    #[must_use]
    pub fn needs_no_ticks(&self) -> bool {
        let due = self.state.machine.awaits_time()
            || self.state.machine.next_forget().is_some()
            || self.state.has_transactions()
            || self.time.is_counting(&self.raft)
            || !self.proposals.locking.is_idle();

        self.raft.is_quiesced()
            && self.proposals.rests()
            && !(self.raft.leads() && due)
            && !self.raft.expects_early_election()
    }

    /// Handles a heartbeat of the leader's node for all its groups. Returns whether it covers this
    /// group; otherwise the acknowledgement must list the group. If the leader was certain to lead
    /// at some time before it sent the heartbeat, `sent_after` is that time.
    pub fn handle_coalesced_heartbeat(
        &mut self,
        now: Monotonic,
        leader: ReplicaId,
        term: Term,
        lease: Duration,
        sent_after: Option<Monotonic>,
    ) -> bool {
        let now = self.advance(now);
        let follows = self.raft.handle_coalesced_heartbeat(now, leader, term, lease);
        if follows {
            self.quiescence.handle_heartbeat(now, lease);
            if self.raft.is_quiesced() {
                // A quiesced replica has applied everything that is committed.
                self.reads.refresh(sent_after);
            }
        }
        follows
    }

    /// A time before which this quiesced leader had no successor, as far as `member` may rely on it. A member that handles a heartbeat
    /// of this leader is a witness itself.
    #[must_use]
    pub fn has_led_until(&self, now: Monotonic, member: ReplicaId) -> Monotonic {
        let is_witnessed =
            self.raft.checks_terms() && self.raft.can_read_with(member, self.raft.leader().term);
        if is_witnessed || self.raft.can_read_now(now) {
            return Monotonic(u64::MAX);
        }
        let led = self.raft.last_leadership().filter(|_| self.raft.checks_terms());
        led.map_or(Monotonic(0), |(_, until)| until)
    }

    /// Handles the acknowledgement of a heartbeat to a member's node that was sent at `sent` and
    /// does not list this group.
    pub fn handle_coalesced_ack(
        &mut self,
        now: Monotonic,
        member: ReplicaId,
        term: Term,
        sent: Monotonic,
    ) {
        let now = self.advance(now);
        self.raft.handle_coalesced_ack(now, member, term, sent);
    }

    /// Handles a broken or refused connection to a member's node. A quiesced follower stays quiesced until its leader has been silent
    /// for the time of a lease, because a leader that is alive would never tell the follower to quiesce again.
    pub fn handle_disconnected(&mut self, now: Monotonic, member: ReplicaId) {
        let now = self.advance(now);
        self.raft.handle_disconnected(now, member);
    }

    /// Wakes a quiesced group, because there is something to do or one of its nodes may have
    /// failed.
    pub fn handle_wake(&mut self, now: Monotonic) {
        let now = self.advance(now);
        self.quiescence.wake(&mut self.raft, now);
    }
}

/// Whether a message may have been sent before the group quiesced. Such a message does not wake it.
fn may_be_late(message: &Message) -> bool {
    matches!(
        message.body,
        Body::Quiesce { .. } | Body::AppendAck { .. } | Body::HeartbeatAck { .. }
    )
}
