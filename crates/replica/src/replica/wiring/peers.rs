//! Messages of other replicas, changes of the group, and the heartbeats between nodes that cover a [quiesced](crate::replica::quiesce) group.

use std::time::Duration;

use ringfort_raft::{Change, ChangeError, Message, Priority};
use ringfort_types::{Monotonic, ReplicaId, Term};

use crate::replica::Replica;
use crate::replica::leadership::Leadership;

impl Replica {
    /// Handles a message of another replica.
    pub fn handle_message(&mut self, now: Monotonic, message: Message) {
        let now = self.advance(now);
        self.quiescence.handle_message(&mut self.raft, now, &message);
        let (from, commit) = (message.from.node(), self.raft.commit());
        self.raft.handle_message(now, message);
        if self.raft.commit() > commit {
            self.proposals.note_milestones(&self.raft, now, Some(from));
        }
        self.follow_stamps();
    }

    /// Messages to this replica may have been lost.
    pub fn handle_unreachable(&mut self, replica: ReplicaId) {
        self.raft.handle_unreachable(replica);
    }

    /// Starts a membership change.
    ///
    /// # Errors
    /// See [`ringfort_raft::Group::propose_change`]. Nothing changed.
    pub fn propose_change(
        &mut self,
        now: Monotonic,
        changes: &[Change],
    ) -> Result<(), ChangeError> {
        let now = self.advance(now);
        self.raft.propose_change(now, changes).map(|_| ())
    }

    /// Transfers leadership to another voter, after the proposed commands and the waiting reads are answered.
    ///
    /// # Errors
    /// See [`ringfort_raft::Group::transfer`]. Nothing changed.
    pub fn transfer(
        &mut self,
        now: Monotonic,
        to: ReplicaId,
    ) -> Result<(), ringfort_raft::TransferError> {
        let now = self.advance(now);
        // After the transfer begins, nothing can be proposed.
        self.proposer().propose(now);
        self.hold_transfer();
        self.raft.transfer(now, to)
    }

    /// Makes a transfer wait while requests are under way. A leader that steps down can only refuse them, and cannot tell the outcome of
    /// the writes. Returns whether the wait has just ended, so that Raft has a message to send.
    pub(super) fn hold_transfer(&mut self) -> bool {
        self.raft.hold_transfer(self.proposals.load().proposed > 0 || self.reads.has_requests())
    }

    /// Takes the timeouts and the lease of these settings.
    pub fn set_timing(&mut self, now: Monotonic, settings: &ringfort_raft::Settings) {
        let now = self.advance(now);
        self.raft.set_timing(now, settings);
    }

    /// Sets the replica's priority in elections.
    pub fn set_priority(&mut self, priority: Priority) {
        self.raft.set_priority(priority);
    }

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
            || self.state.machine.removals.has_watches()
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
