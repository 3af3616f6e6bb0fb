//! Frees memory: entries that are no longer needed, and unused capacity after a burst of traffic.
//!
//! Capacity is freed with heartbeats and when the group quiesces, not at once, because the next
//! write would allocate it again.

use super::Group;
use super::snapshot::SENT_MAX;
use super::state::State;
use crate::effects::SnapshotEffect;
use crate::progress::Progress;
use crate::shrink::shrink;

impl Group {
    /// Whether the log in memory has more than half of the size that it may reach while a follower
    /// receives a snapshot.
    #[must_use]
    pub fn is_catch_up_log_half_full(&self) -> bool {
        self.log.bytes() > self.config.settings.catch_up_bytes / 2
    }

    /// Removes applied entries from memory. Keeps those for slow members, and those that are not
    /// written to the log yet: where other replicas commit faster than this disk writes, entries
    /// are applied first.
    pub(super) fn trim_log(&mut self) {
        let (me, settings) = (self.config.replica, &self.config.settings);
        let (keep, spills) = match &self.state {
            // Without other members, nothing is kept for them.
            _ if self.configuration().ids().all(|id| id == me) => (0, false),
            State::Leader(leader)
                if leader.needs_log(self.now, SENT_MAX * settings.election_timeout) =>
            {
                (settings.catch_up_bytes, settings.spills)
            }
            _ => (settings.trailing_bytes, false),
        };
        let (previous, mut entries) = (self.log.base(), Vec::new());
        let to = self.applied.min(self.writes.written());
        self.log.trim(to, keep, |entry| entries.extend(spills.then_some(entry)));
        if !entries.is_empty() && self.needs_spilled() {
            self.snapshots.push(SnapshotEffect::Spill { previous, entries });
        }
    }

    /// Frees unused capacity.
    pub(super) fn shrink_buffers(&mut self) {
        self.log.shrink_buffers();
        self.writes.shrink_buffers();
        if let State::Leader(leader) = &mut self.state {
            shrink(&mut leader.reads);
            leader.peers.iter_mut().for_each(Progress::shrink_buffers);
        }
    }

    /// Frees everything that a quiesced group does not need. All members have all entries, so none
    /// are kept for them.
    pub(super) fn shrink_for_quiesce(&mut self) {
        let last = self.log.last().index;
        // An absent member would otherwise need a snapshot for a single missed entry.
        if !matches!(&self.state, State::Leader(leader) if leader.peers.iter().any(|peer| peer.is_absent && peer.matched < last))
        {
            self.log.trim(self.applied, 0, drop);
        }
        self.shrink_buffers();
        if let State::Leader(leader) = &mut self.state {
            // On a long link, the acknowledgement of the last round is still on its way, and renews the lease.
            leader.rounds = leader.rounds.back().copied().into_iter().collect();
        }
    }
}
