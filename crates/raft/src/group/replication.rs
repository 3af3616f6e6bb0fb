//! Log replication between leader and followers.
//!
//! ```text
//!   leader     1  1  2  2  2  4               append after 5@2: 6@4
//!   follower   1  1  2  3  3                  has no 5@2. May agree up to 3@2, the last entry of no later term
//!   leader     from 3@2 on: 4@2 5@2 6@4       4@3 and 5@3 are replaced
//! ```
//!
//! A follower acknowledges entries that are durable and known to agree with the log of this term's
//! leader. Acknowledgements are created from the current state when they are sent; none is kept
//! from an earlier state.

use ringfort_types::{Entry, Index, ReplicaId};

use super::Group;
use super::snapshot::{SENT_MAX, grace_until};
use super::state::State;
use crate::config::Settings;
use crate::configuration::Configuration;
use crate::effects::SnapshotEffect;
use crate::guard::Guard;
use crate::log::entry_bytes;
use crate::message::{Body, Message, ReportedLoss};
use crate::position::Position;
use crate::progress::ReplicationState;

impl Group {
    // --- leader ---

    /// Sends the next entries to each peer.
    pub(super) fn send_appends(&mut self) {
        let State::Leader(leader) = &mut self.state else { return };
        let (base, last) = (self.log.base().index, self.log.last().index);
        let settings = &self.config.settings;
        for peer in &mut leader.peers {
            while peer.may_append(settings) {
                let probes = matches!(peer.state, ReplicationState::Probe { .. });
                if !probes && peer.next > last {
                    break;
                }
                let before = Index(peer.next.0 - 1);
                let Some(term) = self.log.term_at(before) else {
                    let patience = SENT_MAX * settings.election_timeout;
                    if settings.spills && peer.needs_log(self.now, patience) {
                        // A peer that has fallen behind within its grace may read the spill to its end.
                        peer.catching_up = true;
                        if !std::mem::replace(&mut peer.awaits_spilled, true) {
                            let read = SnapshotEffect::ReadSpilled { to: peer.id, after: before };
                            self.snapshots.push(read);
                        }
                        break;
                    }
                    if !peer.answers(self.now, settings.election_timeout) {
                        peer.probe_from(base.next());
                        continue;
                    }
                    peer.become_snapshot(self.now, self.applied, true);
                    self.counters.snapshots_begun += 1;
                    self.snapshots.push(SnapshotEffect::Read {
                        to: peer.id,
                        snapshot: None,
                        offset: 0,
                        bytes_max: settings.snapshot_chunk_bytes,
                    });
                    break;
                };
                let entries_max = peer.entries_max(settings);
                let bytes_max = settings.append_bytes_max;
                let entries = self.log.range(peer.next, last, bytes_max, entries_max);
                let bytes = entries.iter().map(entry_bytes).sum();
                let previous = Position { term, index: before };
                peer.sent(entries.last().map_or(previous, Position::of), bytes, self.now);
                self.outbox.push(Message {
                    from: self.config.replica,
                    to: peer.id,
                    term: self.term,
                    body: Body::Append { previous, entries, commit: self.commit },
                });
            }
            let held = peer.state == ReplicationState::Replicate && peer.next <= last;
            self.counters.appends_held += u64::from(held && !peer.may_append(settings));
        }
    }

    pub(super) fn handle_append_ack(&mut self, from: ReplicaId, index: Index) {
        let (now, last, base) = (self.now, self.log.last().index, self.log.base().index);
        let settings @ Settings { trailing_bytes: trailing, spills, .. } = self.config.settings;
        let Some(peer) = self.record_contact(from) else { return };
        if index > last {
            self.counters.dropped_impossible += 1;
            return;
        }
        match peer.state {
            // Only a replica that knows its group acknowledges. It was refused before it did.
            ReplicationState::Refused => {
                peer.become_probe(index.next());
                peer.acknowledge(index, now);
            }
            ReplicationState::Snapshot { offset, .. }
                if index >= base
                    || spills && index >= peer.snapshot_floor && index > peer.matched =>
            {
                // The peer has enough entries, no matter from where, or the host may have the rest.
                peer.become_probe(index.next());
                (peer.catching_up, peer.snapshot_floor) = (true, index);
                peer.grace_until = grace_until(now, offset, &settings);
                peer.acknowledge(index, now);
                self.snapshots.push(SnapshotEffect::Release { to: from });
            }
            ReplicationState::Snapshot { .. } => {
                if peer.acknowledge(index, now) {
                    // The peer installed the snapshot, but the log no longer reaches back to it. It
                    // needs a newer one.
                    self.snapshots.push(SnapshotEffect::Release { to: from });
                    self.begin_snapshot(from);
                }
            }
            _ => {
                peer.acknowledge(index, now);
                if peer.has_just_caught_up(last, trailing) {
                    self.trim_log();
                }
            }
        }
        self.advance_commit();
        self.proceed_transfer(from);
    }

    pub(super) fn begin_snapshot(&mut self, to: ReplicaId) {
        let (now, bytes_max) = (self.now, self.config.settings.snapshot_chunk_bytes);
        let State::Leader(leader) = &mut self.state else { return };
        if let Some(peer) = leader.peers.iter_mut().find(|peer| peer.id == to) {
            peer.become_snapshot(now, self.applied, true);
            // The snapshot may wait long for its turn, and nothing is to be spilled meanwhile.
            peer.catching_up &= !self.config.settings.spills;
            self.counters.snapshots_begun += 1;
            let read = SnapshotEffect::Read { to, snapshot: None, offset: 0, bytes_max };
            self.snapshots.push(read);
        }
    }

    pub(super) fn handle_append_reject(
        &mut self,
        from: ReplicaId,
        previous: Index,
        hint: Position,
        lost: ReportedLoss,
    ) {
        if lost == ReportedLoss::Entries && previous > self.log.last().index {
            return self.handle_padding_request(from, previous);
        }
        let is_voter = self.configuration().is_voter(from);
        let refuse = is_voter && self.has(Guard::BlankRefused);
        let agreed = self.log.may_agree(hint.index, hint.term);
        // If the log begins after `hint`, the logs may agree on earlier entries.
        let agreed = if agreed.term > hint.term {
            Index(agreed.index.0 - 1)
        } else {
            agreed.index.min(hint.index)
        };
        let is_spilled = self.config.settings.spills && agreed < self.log.base().index;
        let Some(peer) = self.record_contact(from) else { return };
        match lost {
            ReportedLoss::Blank if refuse => {
                if matches!(peer.state, ReplicationState::Snapshot { .. }) {
                    self.snapshots.push(SnapshotEffect::Release { to: from });
                }
                return self.refuse_peer(from);
            }
            ReportedLoss::Blank if previous >= peer.matched => {
                // The peer must learn the members of its group. Only a snapshot contains those of
                // the initial configuration.
                peer.reset_match();
                if !matches!(peer.state, ReplicationState::Snapshot { .. }) {
                    self.begin_snapshot(from);
                }
                return;
            }
            ReportedLoss::Entries => peer.reset_match(),
            // The peer does not have an entry that it acknowledged, and does not know that it lost
            // it: its disk failed silently. Or this message is late, and the next acknowledgement
            // corrects it.
            ReportedLoss::None if previous <= peer.matched => peer.reset_match(),
            ReportedLoss::None | ReportedLoss::Blank => {}
        }
        let answers = match peer.state {
            ReplicationState::Probe { .. } => previous.next() == peer.next,
            ReplicationState::Replicate => previous > peer.matched,
            ReplicationState::Snapshot { .. } | ReplicationState::Refused => false,
        };
        if answers {
            // The terms of spilled entries are not known here, so only `matched` is certain.
            peer.become_probe(if is_spilled { peer.matched } else { agreed }.next());
        } else {
            self.counters.dropped_stale += 1;
        }
    }

    fn refuse_peer(&mut self, id: ReplicaId) {
        if let State::Leader(leader) = &mut self.state
            && let Some(peer) = leader.peers.iter_mut().find(|peer| peer.id == id)
        {
            peer.become_refused();
        }
    }

    /// Messages to this peer may have been lost.
    pub fn handle_unreachable(&mut self, peer: ReplicaId) {
        let State::Leader(leader) = &mut self.state else { return };
        if let Some(peer) = leader.peers.iter_mut().find(|known| known.id == peer)
            && peer.state == ReplicationState::Replicate
        {
            peer.become_probe(peer.matched.next());
        }
    }

    // --- follower ---

    /// Whether an append or snapshot chunk may be handled. A blank replica first needs a snapshot,
    /// which contains the members of the group; the log does not contain the initial ones. It
    /// accepts that only as a learner. A voter knew its group before it became one, so a blank
    /// voter has lost its disk, including its votes.
    pub(super) fn accept_content(
        &mut self,
        from: ReplicaId,
        previous: Position,
        fed: bool,
    ) -> bool {
        if self.is_installing() {
            if self.configuration().is_blank() {
                // The leader would otherwise get no answer and stop sending.
                self.reject_append(from, previous);
            }
            return false;
        }
        if self.configuration().is_blank() && !fed && self.has(Guard::BlankRefused) {
            self.reject_append(from, previous);
            return false;
        }
        true
    }

    pub(super) fn handle_append(
        &mut self,
        from: ReplicaId,
        previous: Position,
        mut entries: Vec<Entry>,
        commit: Index,
    ) {
        if self.has_conflict(previous, &entries) {
            self.counters.dropped_impossible += 1;
            return;
        }
        let previous = self.skip_committed(previous, &mut entries);
        if !self.log.holds(previous) {
            return self.reject_append(from, previous);
        }
        let end = entries.last().map_or(previous.index, |entry| entry.index);
        let news = self.take_entries(entries);
        let State::Follower(follower) = &mut self.state else { return };
        follower.matched = follower.matched.max(end);
        self.is_catching_up &= end <= commit;
        // New entries are acknowledged when they are durable, known ones at once.
        follower.ack_due |= !news;
        self.follow_commit(commit);
    }

    /// Up to this index, no leader's log differs from this one: entries are committed, or this
    /// term's leader has confirmed them.
    pub(super) fn confirmed(&self) -> Index {
        match &self.state {
            State::Follower(follower) => self.commit.max(follower.matched),
            _ => self.commit,
        }
    }

    /// Whether an append contradicts entries up to that index.
    fn has_conflict(&self, previous: Position, entries: &[Entry]) -> bool {
        let settled = self.confirmed();
        let said = std::iter::once(previous).chain(entries.iter().map(Position::of));
        said.take_while(|position| position.index <= settled).any(|position| {
            self.log.term_at(position.index).is_some_and(|term| term != position.term)
        })
    }

    /// Skips the part of an append that is already committed here.
    fn skip_committed(&self, previous: Position, entries: &mut Vec<Entry>) -> Position {
        if previous.index >= self.commit {
            return previous;
        }
        let known = entries.iter().take_while(|entry| entry.index <= self.commit).count();
        entries.drain(..known);
        let term = self.log.term_at(self.commit).expect("raft: the committed entry is kept");
        Position { term, index: self.commit }
    }

    /// Appends new entries and replaces conflicting ones. Returns whether there were any.
    fn take_entries(&mut self, entries: Vec<Entry>) -> bool {
        let held = entries.iter().take_while(|entry| self.log.holds(Position::of(entry))).count();
        let mut news = entries.into_iter().skip(held).peekable();
        let Some(first) = news.peek().map(|entry| entry.index) else { return false };
        if first <= self.log.last().index {
            assert!(first > self.commit, "raft: no committed entry is replaced");
            self.counters.truncations += 1;
            self.log.truncate(first, !self.has(Guard::ConfigurationRolledBack));
            self.writes.note_truncated(first, self.config.guards);
            if let State::Follower(follower) = &mut self.state {
                follower.acknowledged = follower.acknowledged.min(Index(first.0 - 1));
            }
        }
        for entry in news {
            let configuration =
                Configuration::of_entry(&entry).expect("raft: entries were checked on arrival");
            self.log.push(entry, configuration);
        }
        true
    }

    pub(super) fn reject_append(&mut self, from: ReplicaId, previous: Position) {
        let at = previous.index.min(self.log.last().index);
        let hint = self.log.may_agree(at, previous.term);
        let lost = match (self.configuration().is_blank(), self.has_lost_entries()) {
            (true, _) => ReportedLoss::Blank,
            (false, true) => ReportedLoss::Entries,
            (false, false) => ReportedLoss::None,
        };
        self.send(from, Body::AppendReject { previous: previous.index, hint, lost });
    }

    /// Adopts the leader's commit index as far as this log is known to agree.
    pub(super) fn follow_commit(&mut self, commit: Index) {
        let State::Follower(follower) = &self.state else { return };
        let known = commit.min(follower.matched);
        if known > self.commit {
            self.set_commit(known);
        }
    }

    /// Acknowledges durable entries if there are new ones or an answer is due.
    pub(super) fn send_append_ack(&mut self) {
        if self.is_flooded() {
            return;
        }
        let State::Follower(follower) = &mut self.state else { return };
        let Some(leader) = self.leader else { return };
        let guards = self.config.guards;
        let index = if guards.has(Guard::AckDurable) {
            if !self.writes.hard_state_durable() {
                return;
            }
            follower.matched.min(self.writes.durable())
        } else {
            follower.matched
        };
        if follower.ack_due || index > follower.acknowledged {
            follower.ack_due = false;
            follower.acknowledged = follower.acknowledged.max(index);
            self.send(leader, Body::AppendAck { index });
        }
    }
}
