//! Linearizable reads: they see everything that was committed before they began.
//!
//! ```text
//!   read ─┬─ no commit in this term yet ──▶ waits for it ─┐
//!         ├─ only voter, or lease is valid ──▶ confirmed  │
//!         └─ else: waits for a round of heartbeats ◀──────┘   sent after the read, answered by a quorum
//! ```
//!
//! A confirmed read has the commit index of the time when it arrived, and can be served when that
//! is applied. The leader numbers its rounds, so the answer to an earlier one never confirms a
//! later read (dissertation, section 6.4). With a host that carries `term_checks`, a check takes the
//! place of the round.

use ringfort_types::{Index, Monotonic, ReplicaId};

use super::Group;
use super::state::{PendingRead, Reader, State};
use crate::config::Reads;
use crate::effects::ReadReady;
use crate::guard::Guard;
use crate::message::{Body, ReadId, Round};
use crate::progress::Progress;
use crate::quorum::quorum_value;
use crate::refusal::ProposeError;

/// Largest number of waiting reads from other replicas. Further ones are dropped, and their senders
/// ask again.
const READS_FROM_OTHERS_MAX: usize = 4096;

impl Group {
    /// Requests an index that covers everything committed before now.
    /// [`Effects::reads`](crate::Effects::reads) returns it. A follower asks its leader; if a
    /// message is lost, nothing is returned.
    ///
    /// # Errors
    /// This replica is not the leader and knows none. Nothing changed.
    pub fn read(&mut self, now: Monotonic, id: ReadId) -> Result<(), ProposeError> {
        self.advance(now);
        if self.wakes_for_reads() {
            self.wake_up();
        }
        match (&self.state, self.leader) {
            (State::Leader(_), _) => self.begin_read(Reader::Here(id)),
            // The leader would count this replica as a witness of its own read.
            (State::Follower(_), Some(_)) if self.is_blank() => {}
            (State::Follower(_), Some(leader)) => {
                self.send(leader, Body::ReadIndex { read: id, nonce: self.config.seed });
            }
            _ => return Err(ProposeError::NotLeader(self.leader())),
        }
        Ok(())
    }

    /// Whether [`Group::read`] wakes a quiesced group.
    #[must_use]
    pub fn wakes_for_reads(&self) -> bool {
        !self.checks_terms() || !matches!(self.state, State::Leader(_))
    }

    /// Whether a read can be served from the applied state now: this replica is leader, has
    /// committed an entry of its term, has applied everything committed, and no other leader is
    /// possible at `now`. If the host is interrupted after this call, it must ask again before it
    /// answers.
    #[must_use]
    #[inline]
    pub fn can_read_now(&self, now: Monotonic) -> bool {
        self.has_applied_all() && self.holds_lease(now)
    }

    /// Whether this replica is leader, and has applied everything that it or an earlier leader has committed.
    #[inline]
    pub(super) fn has_applied_all(&self) -> bool {
        let State::Leader(leader) = &self.state else { return false };
        let committed = self.commit >= leader.term_start || !self.has(Guard::ReadNeedsTermCommit);
        committed && self.applied == self.commit
    }

    /// Whether this replica is leader and has applied everything from earlier terms. Another leader
    /// may exist by now. The caller must exclude that in another way, for example by a proposal.
    #[must_use]
    pub fn has_applied_to_current_term(&self) -> bool {
        matches!(&self.state, State::Leader(leader) if self.applied >= leader.term_start)
    }

    /// Whether this replica is leader and no other one is possible at `now`.
    #[must_use]
    pub fn holds_lease(&self, now: Monotonic) -> bool {
        let State::Leader(leader) = &self.state else { return false };
        let now = if self.has(Guard::LeaseChecksClock) { now.max(self.now) } else { self.now };
        let by_lease = self.config.settings.reads == Reads::Lease;
        self.is_alone() || (by_lease && now < self.lease_until(leader))
    }

    /// A time before which no other replica was leader, and the commit index at that time. `None`
    /// if this replica has had no lease since its start. This gives the age of the applied state
    /// after the lease has expired.
    #[must_use]
    pub fn last_leadership(&self) -> Option<(Index, Monotonic)> {
        let State::Leader(leader) = &self.state else { return self.led };
        if self.commit < leader.term_start {
            return self.led;
        }
        let until = self.lease_until(leader).min(self.now);
        if until > Monotonic(0) { Some((self.commit, until)) } else { self.led }
    }

    fn begin_read(&mut self, reader: Reader) {
        let keeps_awake = self.wakes_for_reads() || matches!(reader, Reader::There { .. });
        let State::Leader(leader) = &mut self.state else { return };
        if keeps_awake {
            leader.busy = self.now;
        }
        if self.commit < leader.term_start && self.config.guards.has(Guard::ReadNeedsTermCommit) {
            // The leader does not know yet which earlier entries are committed.
            leader.early_reads.push(reader);
        } else {
            self.confirm_or_wait(reader);
        }
    }

    pub(super) fn confirm_early_reads(&mut self) {
        let State::Leader(leader) = &mut self.state else { return };
        if self.commit >= leader.term_start && !leader.early_reads.is_empty() {
            for reader in std::mem::take(&mut leader.early_reads) {
                self.confirm_or_wait(reader);
            }
        }
    }

    fn confirm_or_wait(&mut self, reader: Reader) {
        if self.holds_lease(self.now) || !self.has(Guard::ReadConfirmed) {
            self.counters.reads_by_lease += 1;
            return self.answer_read(reader, self.commit);
        }
        let (is_checked, counts) = (self.checks_terms(), self.has(Guard::ReadRoundCounts));
        // A replica asks after its read began, and its question has this leader's term.
        if let Reader::There { replica, .. } = reader
            && is_checked
            && self.is_quorum_with(replica)
        {
            self.counters.reads_by_round += 1;
            return self.answer_read(reader, self.commit);
        }
        let State::Leader(leader) = &mut self.state else { return };
        let next = |latest: Round| Round(if counts { latest.0 + 1 } else { latest.0.max(1) });
        let (round, check) = (next(leader.round), next(leader.check));
        leader.round_wanted |= !is_checked;
        leader.check_wanted |= is_checked;
        let index = self.commit;
        leader.reads.push_back(PendingRead { reader, index, round, check, is_checked });
    }

    /// Confirms the reads whose round or term check a quorum has answered.
    pub(super) fn confirm_reads(&mut self) {
        let State::Leader(leader) = &self.state else { return };
        if leader.reads.is_empty() {
            return;
        }
        let me = self.config.replica;
        let of_quorum = |own: Round, of_peer: fn(&Progress) -> Round| {
            let answered = |id| if id == me { Some(own) } else { leader.peer(id).map(of_peer) };
            quorum_value(self.configuration(), self.config.guards, answered).flatten()
        };
        let round = of_quorum(leader.round, |peer| peer.round).unwrap_or_default();
        let check = of_quorum(leader.check, |peer| peer.check).unwrap_or_default();
        let is_confirmed = |read: &mut PendingRead| read.round <= round || read.check <= check;
        while let State::Leader(leader) = &mut self.state
            && let Some(read) = leader.reads.pop_front_if(is_confirmed)
        {
            self.counters.reads_by_round += 1;
            self.answer_read(read.reader, read.index);
        }
    }

    fn answer_read(&mut self, reader: Reader, index: Index) {
        match reader {
            Reader::Here(id) => self.reads_ready.push(ReadReady { id, index }),
            Reader::There { replica, read, nonce } => {
                self.send(replica, Body::ReadIndexAnswer { read, nonce, index });
            }
        }
    }

    pub(super) fn handle_read_index(&mut self, from: ReplicaId, read: ReadId, nonce: u64) {
        if self.record_contact(from).is_none() {
            return;
        }
        let State::Leader(leader) = &self.state else { return };
        if leader.reads.len() + leader.early_reads.len() >= READS_FROM_OTHERS_MAX {
            self.counters.dropped_stale += 1;
            return;
        }
        self.begin_read(Reader::There { replica: from, read, nonce });
    }

    pub(super) fn handle_read_index_answer(&mut self, read: ReadId, nonce: u64, index: Index) {
        // An earlier start may have used the same id for another read.
        if nonce == self.config.seed {
            self.reads_ready.push(ReadReady { id: read, index });
            // The read waits until this index is applied. The next heartbeat would report the same
            // commit index later.
            self.follow_commit(index);
        } else {
            self.counters.dropped_stale += 1;
        }
    }
}
