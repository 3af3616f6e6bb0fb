//! Entries that wait until the engine has read from the disk what they need.

use ringfort_engine::StorageEngine;

use super::Replica;
use crate::fetch;

/// Number of times that entries are fetched. Afterwards they are applied even if not all they read is in memory.
const FETCHES_MAX: u32 = 8;

impl Replica {
    /// The engine has read something for this group.
    pub fn handle_fetched(&mut self) {
        self.has_fetched = true;
        self.expiry.handle_fetched();
    }

    /// Holds back committed entries until the engine has in memory what they read.
    pub(super) fn fetch_for_apply(&mut self, engine: &mut dyn StorageEngine) {
        if !engine.blocks() || self.raft.is_backlogged() {
            return;
        }
        let entries = self.raft.next_to_apply();
        if !entries.is_empty() && !engine.has_room(self.group) {
            return self.raft.set_holds_applying(true);
        }
        // The cache may be too small for all of it. Then applying waits for the disk.
        let begun = engine.reads_begun();
        let fetched = fetch::fetch_entries(
            engine,
            self.group,
            &entries,
            self.levels.known,
            &self.state.machine,
        );
        self.fetches += u32::from(engine.reads_begun() > begun);
        let ready = fetched || self.fetches > FETCHES_MAX;
        if ready {
            self.fetches = 0;
        }
        self.raft.set_holds_applying(!ready);
    }
}
