//! Commit: an entry is committed when a quorum has it durably and it belongs to the leader's own
//! term (dissertation, section 3.6.2).

use ringfort_types::{Index, Monotonic};

use super::Group;
use super::state::State;
use crate::guard::Guard;
use crate::quorum::quorum_value;

impl Group {
    /// Keeps a leader from committing until a time, or until the next call. To the protocol, that is a late acknowledgement.
    pub fn hold_commit(&mut self, now: Monotonic, until: Monotonic) {
        self.advance(now);
        let State::Leader(leader) = &mut self.state else { return };
        self.counters.held_ns += leader.end_hold(self.now);
        if until > self.now {
            (leader.held_until, leader.hold_ns) =
                (until, u32::try_from(until.0 - self.now.0).unwrap_or(u32::MAX));
        } else {
            self.advance_commit();
        }
    }

    pub(super) fn expire_hold(&mut self) {
        let State::Leader(leader) = &mut self.state else { return };
        if leader.hold_ns > 0 && leader.held_until <= self.now {
            self.counters.held_ns += leader.end_hold(self.now);
            self.advance_commit();
        }
    }

    /// Commits the entries that a quorum has, if this replica is leader.
    pub(super) fn advance_commit(&mut self) {
        if matches!(&self.state, State::Leader(leader) if leader.held_until > self.now) {
            return;
        }
        let Some(index) = self.quorum_index() else { return };
        if index <= self.commit {
            return;
        }
        if self.has(Guard::CommitOwnTerm) && self.log.term_at(index) != Some(self.term) {
            return;
        }
        let bytes = self.log.bytes_between(self.commit, index);
        self.set_commit(index);
        if let State::Leader(leader) = &mut self.state {
            leader.uncommitted_bytes -= bytes.min(leader.uncommitted_bytes);
        }
        self.confirm_early_reads();
    }

    /// Makes a new leader wait for the commit of `index` as it waits for the first entry of its term: until then it confirms no read,
    /// changes no member, and has not [applied to its term](Self::has_applied_to_current_term). `index` is not before that first entry, and
    /// may be beyond the log until a later call. The first call of a term must come before the term's effects are polled.
    pub fn set_term_start(&mut self, index: Index) {
        if let State::Leader(leader) = &mut self.state {
            leader.term_start = index;
        }
        self.confirm_early_reads();
    }

    /// The highest index that a quorum has durably.
    fn quorum_index(&self) -> Option<Index> {
        let State::Leader(leader) = &self.state else { return None };
        let me = self.config.replica;
        let here =
            if self.has(Guard::AckDurable) { self.writes.durable() } else { self.log.last().index };
        let held = |id| match leader.peer(id) {
            _ if id == me => here,
            Some(peer) => peer.matched,
            None => Index(0),
        };
        let configuration = self.configuration();
        let outside = !configuration.is_voter(me) && !self.has(Guard::RemovedLeaderNotCounted);
        if outside || !self.has(Guard::CommitByQuorum) {
            return Some(here);
        }
        quorum_value(configuration, self.config.guards, held)
    }

    /// Sets the commit index.
    pub(super) fn set_commit(&mut self, index: Index) {
        let last = self.log.last().index;
        assert!(index <= last, "raft: commit {index} is within the log, which ends at {last}");
        assert!(index >= self.commit, "raft: commit never falls");
        self.commit = index;
        self.discard_overtaken();
    }
}
