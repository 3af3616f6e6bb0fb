//! Entries that a peer still needs when they leave the leader's memory.
//!
//! The snapshot of a large shard takes minutes, and clients write more in that time than the memory
//! holds. Without these entries the peer would need another snapshot, and would never catch up.
//!
//! ```text
//!   snapshot            base                 last
//!      │ spilled to the host │ in memory        │
//!   ───┴─────────────────────┴──────────────────┴──▶ index
//! ```
//!
//! Spilled entries are committed, so any leader may send them at any time. The group does not know
//! which of them the host has kept. It asks, and falls back to a snapshot.

use ringfort_types::{Entry, Index, Monotonic, ReplicaId};

use super::Group;
use super::snapshot::SENT_MAX;
use super::state::State;
use crate::effects::SnapshotEffect;
use crate::log::entry_bytes;
use crate::message::Body;
use crate::position::Position;

impl Group {
    /// Whether a peer needs entries that have left the memory. Otherwise the host may drop what was
    /// spilled.
    #[must_use]
    pub fn needs_spilled(&self) -> bool {
        self.spill_readers().next().is_some()
    }

    /// The host has lost the spilled entries. The peers that need them get new snapshots at once,
    /// and are returned.
    pub fn handle_spill_lost(&mut self, now: Monotonic) -> Vec<ReplicaId> {
        self.advance(now);
        let readers = Vec::from_iter(self.spill_readers());
        for &to in &readers {
            self.snapshots.push(SnapshotEffect::Release { to });
            self.begin_snapshot(to);
        }
        readers
    }

    fn spill_readers(&self) -> impl Iterator<Item = ReplicaId> {
        let (settings, base) = (&self.config.settings, self.log.base().index);
        let peers = match &self.state {
            State::Leader(leader) if settings.spills && !self.quiesced => &leader.peers[..],
            _ => &[],
        };
        let patience = SENT_MAX * settings.election_timeout;
        let readers = peers.iter().filter(move |peer| peer.needs_spilled(base, self.now, patience));
        readers.map(|peer| peer.id)
    }

    /// Answers [`SnapshotEffect::ReadSpilled`] with the position
    /// at `after` and the entries that follow it. `None`: the host does not have these entries.
    pub fn handle_spilled(
        &mut self,
        now: Monotonic,
        to: ReplicaId,
        after: Index,
        spilled: Option<(Position, Vec<Entry>)>,
    ) {
        self.advance(now);
        let settings = &self.config.settings;
        let State::Leader(leader) = &mut self.state else { return };
        let Some(peer) = leader.peers.iter_mut().find(|peer| peer.id == to) else { return };
        peer.awaits_spilled = false;
        if peer.next != after.next() || !peer.may_append(settings) {
            return;
        }
        let Some((previous, mut entries)) = spilled else { return self.begin_snapshot(to) };
        assert_eq!(previous.index, after, "raft: spilled entries follow the requested index");
        entries.truncate(peer.entries_max(settings));
        let last = entries.last().map_or(previous, Position::of);
        assert!(last.index <= self.commit, "raft: spilled entries are committed");
        peer.sent(last, entries.iter().map(entry_bytes).sum(), self.now);
        self.send(to, Body::Append { previous, entries, commit: self.commit });
    }

    /// Whether this follower receives the entries after its snapshot much faster than it applies
    /// them. It then acknowledges none, which fills the leader's window.
    pub(super) fn is_flooded(&self) -> bool {
        let settings = &self.config.settings;
        self.is_catching_up
            && self.applied < self.commit
            && self.log.bytes() > settings.catch_up_bytes.saturating_add(settings.trailing_bytes)
    }
}
