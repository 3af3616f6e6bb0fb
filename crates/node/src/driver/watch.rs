//! The watches of a driver's clients.

use ringfort_cluster::control::RecoveryId;
use ringfort_request::{Refusal, Watch, WatchBatch};
use ringfort_types::Monotonic;

use super::Driver;
use crate::coordinator::{WatchId, WatchStats};

impl Driver {
    /// Opens a watch on any driver of a node whose latest recovery is this one. The host has to close it, also after its end.
    ///
    /// # Errors
    /// The token is malformed or outdated, or too much is watched.
    pub fn open_watch(
        &mut self,
        now: Monotonic,
        recovery: RecoveryId,
        watch: &Watch,
    ) -> Result<WatchId, Refusal> {
        self.coordinator.hub.open(now, recovery, watch)
    }

    /// The next lines of a watch. The host asks when it has sent the previous ones. `None`: [`Output::Watch`](super::Output::Watch) follows.
    pub fn pull_watch(&mut self, now: Monotonic, id: WatchId) -> Option<WatchBatch> {
        self.coordinator.hub.pull(now, id)
    }

    /// For each shard of a watch that has sent its first line, the position up to which the host has pulled every change.
    pub fn watch_positions(&mut self, id: WatchId) -> Vec<u64> {
        self.coordinator.hub.positions(id)
    }

    pub fn close_watch(&mut self, id: WatchId) {
        self.coordinator.hub.close(id);
    }

    /// The state of the worker's watches, and their counters.
    #[must_use]
    pub fn watch_stats(&self) -> WatchStats {
        self.coordinator.hub.stats()
    }
}
