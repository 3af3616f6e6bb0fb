//! When the copy of the catalog is saved. Each save encodes all of it, so while replicas of many shards move, changes are saved together.

use std::time::Duration;

use ringfort_types::Monotonic;

/// Catalogs with at most this many shards are saved at each change.
const SMALL: u32 = 256;
/// The pause between two saves of a larger one, for each shard.
const PAUSE_PER_SHARD: Duration = Duration::from_micros(250);

/// Whether the copy has changes that are not saved.
#[derive(Clone, Debug, Default)]
pub(super) struct Saving {
    is_changed: bool,
    not_before: Monotonic,
}

impl Saving {
    /// Replicas have moved. A start that lacks this learns it from other nodes.
    pub(super) fn handle_moves(&mut self) {
        self.is_changed = true;
    }

    /// Something else has changed, such as the feature level or the accounts. It is saved at once.
    pub(super) fn handle_change(&mut self) {
        *self = Self { is_changed: true, not_before: Monotonic::default() };
    }

    /// Whether to save now. If so, the next pause begins.
    pub(super) fn is_due(&mut self, now: Monotonic, shards: u32) -> bool {
        let is_due = self.is_changed && self.not_before <= now;
        if is_due {
            let pause = PAUSE_PER_SHARD * shards.saturating_sub(SMALL);
            *self = Self { is_changed: false, not_before: now + pause };
        }
        is_due
    }
}
