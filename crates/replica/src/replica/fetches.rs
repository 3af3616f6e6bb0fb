//! Entries that wait until the engine has read from the disk what they need.

use ringfort_engine::StorageEngine;
use ringfort_request::{Condition, Operation};
use ringfort_types::Monotonic;

use super::Replica;
use crate::command::CommandIdentity;
use crate::fetch;

/// Number of times that entries are fetched. Afterwards they are applied even if not all they read is in memory.
const FETCHES_MAX: u32 = 8;

impl Replica {
    /// The engine has read something for this group.
    pub fn handle_fetched(&mut self) {
        self.has_fetched = true;
        self.expiry.handle_fetched();
    }

    /// Whether a command is a put that can be proposed without a look at its key or at remembered idempotency keys.
    #[must_use]
    pub fn is_blind_put(
        &self,
        now: Monotonic,
        identity: &CommandIdentity,
        operations: &[Operation],
    ) -> bool {
        matches!(operations, [Operation::Put { condition: Condition::Always, .. }])
            && !matches!(identity, CommandIdentity::Key { .. })
            // An expired key is removed first.
            && self.machine.next_due().is_none_or(|due| due > self.clock.now(now))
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
        let fetched =
            fetch::fetch_entries(engine, self.group, &entries, self.levels.known, &self.machine);
        self.fetches += u32::from(engine.reads_begun() > begun);
        let ready = fetched || self.fetches > FETCHES_MAX;
        if ready {
            self.fetches = 0;
        }
        self.raft.set_holds_applying(!ready);
    }
}
