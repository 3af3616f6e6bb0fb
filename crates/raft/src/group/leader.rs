//! The start and end of a leader's term, and the leader's periodic work.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use ringfort_types::{Entry, Monotonic, ReplicaId};

use super::Group;
use super::state::{Follower, Leader, Reader, State};
use crate::configuration::Configuration;
use crate::effects::SnapshotEffect;
use crate::guard::Guard;
use crate::log::entry_bytes;
use crate::message::{Body, Round};
use crate::position::Position;
use crate::progress::{Progress, ReplicationState};
use crate::quorum::quorum_value;
use crate::refusal::ProposeError;

impl Group {
    /// Records that a message arrived from a peer, and returns the peer. Returns `None` and counts
    /// the message if this replica is not leader or does not know the sender.
    pub(super) fn record_contact(&mut self, from: ReplicaId) -> Option<&mut Progress> {
        let State::Leader(leader) = &mut self.state else {
            self.counters.dropped_stale += 1;
            return None;
        };
        let Some(peer) = leader.peers.iter_mut().find(|peer| peer.id == from) else {
            self.counters.dropped_unknown += 1;
            return None;
        };
        peer.heard = self.now;
        peer.acknowledged = true;
        Some(peer)
    }

    pub(super) fn become_leader(&mut self) {
        self.counters.terms_led += 1;
        let last = self.log.last().index;
        let leader = Leader {
            term_start: last,
            peers: Vec::new(),
            heartbeat_due: self.now,
            round: Round(0),
            rounds: VecDeque::new(),
            round_wanted: true,
            check: Round(0),
            check_wanted: false,
            reads: VecDeque::new(),
            early_reads: Vec::new(),
            transfer: None,
            lease_forfeited: false,
            uncommitted_bytes: self.log.bytes_between(self.commit, last),
            busy: self.now,
            change_begun: None,
            held_until: Monotonic::default(),
            hold_ns: 0,
        };
        self.leave_state(State::Leader(Box::new(leader)));
        self.leader = Some(self.config.replica);
        self.early_until = Monotonic(0);
        self.update_peers();
        if self.has(Guard::TermStartEntry) {
            // Committing this entry commits those of earlier terms, and reads wait for it.
            let start = self.append(Bytes::new(), None).index;
            if let State::Leader(leader) = &mut self.state {
                leader.term_start = start;
            }
        }
    }

    /// Ends the work of a leader: waiting reads are lost, and snapshots are no longer sent.
    pub(super) fn end_leadership(&mut self, leader: Leader) {
        let pending = leader.reads.into_iter().map(|read| read.reader).chain(leader.early_reads);
        self.reads_lost.extend(pending.filter_map(|reader| match reader {
            Reader::Here(id) => Some(id),
            // A remote reader uses its own timeout.
            Reader::There { .. } => None,
        }));
        let receiving = leader
            .peers
            .iter()
            .filter(|peer| matches!(peer.state, ReplicationState::Snapshot { .. }));
        self.snapshots.extend(receiving.map(|peer| SnapshotEffect::Release { to: peer.id }));
    }

    /// Becomes a follower in the same term.
    pub(super) fn step_down(&mut self) {
        self.leave_state(State::Follower(Follower::default()));
        self.leader = None;
        self.leader_heard = None;
        self.reset_election_due();
    }

    pub(super) fn may_propose(&self, bytes: usize) -> Result<(), ProposeError> {
        let State::Leader(leader) = &self.state else {
            return Err(ProposeError::NotLeader(self.leader()));
        };
        if let Some(transfer) = &leader.transfer {
            return Err(ProposeError::Transferring(transfer.to));
        }
        let full = leader.uncommitted_bytes.saturating_add(bytes)
            > self.config.settings.uncommitted_bytes_max;
        if full && leader.uncommitted_bytes > 0 {
            return Err(ProposeError::TooMuchUncommitted);
        }
        Ok(())
    }

    /// Appends an entry to this leader's log.
    pub(super) fn append(
        &mut self,
        payload: Bytes,
        configuration: Option<Configuration>,
    ) -> Position {
        let index = self.log.last().index.next();
        let entry = Entry { term: self.term, index, payload };
        let position = Position::of(&entry);
        let is_change = configuration.is_some();
        let bytes = entry_bytes(&entry);
        self.log.push(entry, configuration);
        if let State::Leader(leader) = &mut self.state {
            leader.uncommitted_bytes += bytes;
            leader.busy = self.now;
        }
        if is_change {
            self.update_peers();
        }
        position
    }

    /// Updates the peers to the effective configuration. Remaining ones keep their progress.
    pub(super) fn update_peers(&mut self) {
        let members = self.configuration().members();
        let last = self.log.last().index;
        let State::Leader(leader) = &mut self.state else { return };
        for peer in leader.peers.extract_if(.., |peer| !members.contains(&peer.id)) {
            if matches!(peer.state, ReplicationState::Snapshot { .. }) {
                self.snapshots.push(SnapshotEffect::Release { to: peer.id });
            }
        }
        for id in members {
            if id != self.config.replica && leader.peer(id).is_none() {
                leader.peers.push(Progress::new(id, last, self.now));
            }
        }
        leader.peers.sort_unstable_by_key(|peer| peer.id);
        // A node has thousands of idle groups, and members change rarely.
        leader.peers.shrink_to_fit();
    }

    pub(super) fn tick_leader(&mut self) {
        if self.is_stalled() {
            self.counters.stalls += 1;
            return self.hand_over_and_step_down();
        }
        if self.has(Guard::CheckQuorum) && !self.is_quorum_active() {
            self.counters.lost_quorum += 1;
            return self.step_down();
        }
        self.expire_hold();
        self.expire_transfer();
        self.resend_lost();
        let State::Leader(leader) = &self.state else { return };
        if self.now >= leader.heartbeat_due {
            if self.may_quiesce() {
                return self.quiesce();
            }
            self.shrink_buffers();
            self.send_heartbeats();
        }
    }

    fn is_quorum_active(&self) -> bool {
        let State::Leader(leader) = &self.state else { return false };
        let me = self.config.replica;
        let heard = |id| match leader.peer(id) {
            _ if id == me => self.now,
            Some(peer) => peer.heard,
            None => Monotonic(0),
        };
        quorum_value(self.configuration(), self.config.guards, heard)
            .is_some_and(|heard| self.now.since(heard) < self.config.settings.election_timeout)
    }

    /// Asks the voter with the most complete log to take over, and steps down.
    pub(super) fn hand_over_and_step_down(&mut self) {
        if let State::Leader(leader) = &self.state {
            let configuration = self.log.configuration().1;
            let voters = leader.peers.iter().filter(|peer| configuration.is_voter(peer.id));
            let fresh = voters.filter(|peer| {
                self.now.since(peer.heard)
                    < self.config.settings.election_timeout.max(Duration::ZERO)
            });
            if let Some(best) =
                fresh.max_by_key(|peer| (peer.matched, peer.heard)).map(|peer| peer.id)
            {
                self.send(best, Body::TimeoutNow);
            }
        }
        self.step_down();
    }
}
