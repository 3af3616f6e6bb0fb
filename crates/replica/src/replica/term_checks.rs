//! Term checks, which confirm a leader's reads without waking its group. The worker carries them; [`ringfort_raft::Group`] has their rules.

use ringfort_raft::Round;
use ringfort_types::{Monotonic, ReplicaId, Term};

use super::Replica;
use crate::interface::Ticket;

impl Replica {
    /// The worker carries term checks from now on.
    pub fn allow_term_checks(&mut self) {
        self.raft.allow_term_checks();
    }

    /// See [`ringfort_raft::Group::begin_term_check`].
    pub fn begin_term_check(&mut self) -> Option<Round> {
        self.raft.begin_term_check()
    }

    /// Handles a voter's confirmation of a check, and adds the reads that can be served now to `ready`. Returns whether the replica has
    /// to be polled, because it has a message to send or may have become [current](crate::Freshness::is_current).
    pub fn handle_term_confirmed(
        &mut self,
        voter: ReplicaId,
        term: Term,
        check: Round,
        ready: &mut Vec<Ticket>,
    ) -> bool {
        self.raft.handle_term_confirmed(voter, term, check);
        let (applied, had_probes) = (self.raft.applied(), self.reads.has_probes());
        self.reads.confirm_all(self.raft.poll_reads(), applied, ready);
        had_probes || self.raft.has_messages()
    }

    /// Leaves the waiting reads of a leader to a round of heartbeats, which wakes the group. The replica has to be polled.
    pub fn confirm_by_heartbeats(&mut self, now: Monotonic) {
        let now = self.advance(now);
        self.handle_wake(now);
        self.raft.confirm_by_heartbeats(now);
    }
}
