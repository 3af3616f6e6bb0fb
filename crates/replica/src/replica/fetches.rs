//! Entries that wait until the engine has read from the disk what they need.

use ringfort_engine::StorageEngine;
use ringfort_raft::Group;

use super::state::AppliedState;
use crate::fetch;

/// Number of times that entries are fetched. Afterwards they are applied even if not all they read is in memory.
const FETCHES_MAX: u32 = 8;

#[derive(Debug, Default)]
pub(super) struct Fetches {
    /// Number of finished fetches since entries were last applied.
    count: u32,
    /// Something was fetched since the last poll.
    pub(super) has_finished: bool,
}

impl Fetches {
    /// Holds back committed entries until the engine has in memory what they read.
    pub(super) fn fetch_for_apply(
        &mut self,
        engine: &mut dyn StorageEngine,
        raft: &mut Group,
        state: &AppliedState,
    ) {
        if !engine.blocks() || raft.is_backlogged() {
            return;
        }
        let AppliedState { group, ref machine, .. } = *state;
        let entries = raft.next_to_apply();
        if !entries.is_empty() && !engine.has_room(group) {
            return raft.set_holds_applying(true);
        }
        // The cache may be too small for all of it. Then applying waits for the disk.
        let begun = engine.reads_begun();
        let fetched = fetch::fetch_entries(engine, group, &entries, machine);
        self.count += u32::from(engine.reads_begun() > begun);
        let ready = fetched || self.count > FETCHES_MAX;
        if ready {
            self.count = 0;
        }
        raft.set_holds_applying(!ready);
    }
}
