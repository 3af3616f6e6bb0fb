//! Tells the operator that a node with `storage.when_full = "evict"` evicts keys.

use std::cell::Cell;
use std::time::Duration;

use ringfort_node::Shortage;
use ringfort_types::Monotonic;

/// The log says at most this often that keys are evicted.
const LOG_INTERVAL: Duration = Duration::from_secs(600);

/// The messages about eviction.
#[derive(Default)]
pub(crate) struct EvictionLog {
    logged_at: Cell<Option<Monotonic>>,
}

impl EvictionLog {
    /// Handles a pass that has chosen keys.
    pub(crate) fn handle(&self, now: Monotonic, shortage: &Shortage) {
        let Shortage { need, memory, disk, survey } = shortage;
        tracing::debug!(need, ?memory, ?disk, ?survey, "keys are evicted");
        if self.logged_at.get().is_none_or(|at| now.since(at) >= LOG_INTERVAL) {
            self.logged_at.set(Some(now));
            let what = if memory.is_short() { "memory" } else { "disk" };
            tracing::info!(
                event = "eviction_begun",
                "the {what} is almost full: keys with a time to live are evicted, as storage.when_full says"
            );
        }
    }
}
