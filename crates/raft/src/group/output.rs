//! The output of a group.

use std::collections::VecDeque;

use ringfort_types::{Entry, HardState, Index};

use super::Group;
use super::state::State;
use crate::effects::{Effects, Persist};
use crate::log::entry_bytes;
use crate::message::Message;

/// Writes of this many bytes of entries record the commit index.
const COMMIT_RECORDED_BYTES: usize = 64 << 10;
/// A write of this many entries records the commit index as well.
const COMMIT_RECORDED_ENTRIES: u64 = 64;

impl Group {
    /// Whether [`Group::poll_effects`] would return anything.
    #[must_use]
    pub fn has_effects(&self) -> bool {
        // Whether a leader has something to send is known only after a check, which is cheap.
        let waits = matches!(self.state, State::Leader(_)) && !self.quiesced;
        let follower_owes = match &self.state {
            State::Follower(follower) => {
                (follower.ack_due || follower.matched > follower.acknowledged) && !self.is_flooded()
            }
            _ => false,
        };
        waits
            || follower_owes
            || self.may_write()
            || self.may_apply() > self.apply_returned
            || !self.outbox.is_empty()
            || !self.held.is_empty()
            || !self.snapshots.is_empty()
            || !self.reads_ready.is_empty()
            || !self.reads_lost.is_empty()
            || self.reported_role != (self.role(), self.term)
    }

    /// Whether further committed entries are to be returned for applying.
    #[must_use]
    pub fn has_more_to_apply(&self) -> bool {
        let there = self.may_apply().min(self.log.last().index);
        there > self.apply_returned && !self.is_installing() && !self.is_silent()
    }

    /// Returns everything that the host has to do now.
    pub fn poll_effects(&mut self) -> Effects {
        if self.is_silent() {
            return Effects::default();
        }
        match &self.state {
            State::Leader(leader) => {
                if leader.round_wanted {
                    self.send_heartbeats();
                }
                self.leave_joint();
                self.leave_if_removed();
                self.send_appends();
            }
            _ => self.send_append_ack(),
        }
        let persist = self.poll_persist();
        Effects {
            persist,
            messages: self.poll_messages(),
            snapshots: std::mem::take(&mut self.snapshots),
            apply: self.poll_apply(),
            reads: std::mem::take(&mut self.reads_ready),
            reads_lost: std::mem::take(&mut self.reads_lost),
            role: self.poll_role(),
        }
    }

    fn may_write(&self) -> bool {
        let in_flight_max = self.config.settings.writes_in_flight_max;
        self.writes.may_begin(self.log.last().index, in_flight_max)
    }

    fn poll_persist(&mut self) -> Option<Persist> {
        let last = self.log.last().index;
        if !self.may_write() {
            self.counters.writes_gathered += u64::from(self.writes.is_due(last));
            return None;
        }
        let (id, with_hard_state, first) = self.writes.begin(self.now, last);
        let entries = self.log.range(first, last, usize::MAX, usize::MAX);
        let hard_state = (with_hard_state || records_commit(&entries)).then_some(HardState {
            term: self.term,
            vote: self.vote,
            commit: self.commit,
        });
        Some(Persist { id, hard_state, entries })
    }

    fn poll_messages(&mut self) -> Vec<Message> {
        while let Some((_, message)) =
            self.held.pop_front_if(|(write, _)| self.writes.is_done(*write))
        {
            self.outbox.push(message);
        }
        if self.held.is_empty() {
            // Frees the queue, because votes are rare.
            self.held = VecDeque::new();
        }
        std::mem::take(&mut self.outbox)
    }

    /// The last index that may be applied now.
    fn may_apply(&self) -> Index {
        if self.holds_applying { self.apply_returned } else { self.applicable() }
    }

    /// The last index that may be applied unless the host holds it back.
    pub(super) fn applicable(&self) -> Index {
        if self.applies_durable { self.commit.min(self.writes.durable()) } else { self.commit }
    }

    fn poll_apply(&mut self) -> Vec<Entry> {
        if self.holds_applying || self.is_backlogged {
            return Vec::new();
        }
        let through = self.applicable();
        let entries = self.next_to_apply();
        if let Some(last) = entries.last() {
            self.counters.applies_cut += u64::from(last.index < through);
            self.apply_returned = last.index;
        }
        entries
    }

    fn poll_role(&mut self) -> Option<(crate::effects::Role, ringfort_types::Term)> {
        let now = (self.role(), self.term);
        let before = std::mem::replace(&mut self.reported_role, now);
        (before != now).then_some(now)
    }
}

/// Whether the commit index is written along with these entries, although term and vote have not
/// changed. A restarted replica applies its log up to that index at once. It holds the rest in
/// memory until it hears of a leader, so that part has to be small.
fn records_commit(entries: &[Entry]) -> bool {
    let is_long = entries.iter().map(entry_bytes).sum::<usize>() >= COMMIT_RECORDED_BYTES;
    is_long || entries.iter().any(|entry| entry.index.0.is_multiple_of(COMMIT_RECORDED_ENTRIES))
}
