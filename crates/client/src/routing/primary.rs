//! Finds the primary among the endpoints of a cluster and its mirror.
//!
//! The client changes its cluster only for one that is paired with it, and serves with a later generation. So it never goes back and forth,
//! and a wrong endpoint still leads to no other cluster.

use std::time::Duration;

use tokio::time::Instant;

use super::state::{Mode, Routing};

/// The pause before a call that a mirror has refused is repeated.
const PAUSE: Duration = Duration::from_millis(100);

impl Routing {
    /// Has the endpoints asked that may belong to another cluster. Returns whether there are any.
    pub(super) fn seek_primary(&self) -> bool {
        let mut state = self.lock();
        let has_others = self.settings.mode == Mode::Monitored
            && self.options.route
            && state.map.has_strangers();
        if has_others {
            state.schedule.handle_stranger();
            self.monitor.wake.notify_one();
        }
        has_others
    }

    /// After `not_primary`: waits a moment for the primary. Returns false if the call should fail now.
    pub(crate) async fn await_primary(&self, deadline: Instant) -> bool {
        let waits = Instant::now() + 2 * PAUSE < deadline && self.seek_primary();
        if waits {
            tokio::time::sleep(PAUSE).await;
        }
        waits
    }
}
