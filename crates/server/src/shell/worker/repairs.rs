//! Says in the log when replicas have to be rebuilt, and when that is done.

use std::cell::Cell;

use ringfort_cluster::control::ClusterMap;
use ringfort_node::host::{Replica, ShardPlacement};
use ringfort_types::Monotonic;

/// The messages about repairs.
#[derive(Default)]
pub(crate) struct RepairLog {
    began: Cell<Option<Monotonic>>,
}

impl RepairLog {
    /// Handles a new map. A repair has ended when no replica is lost, and no new one still catches up.
    pub(crate) fn handle_map(&self, now: Monotonic, map: &ClusterMap) {
        let replicas =
            || map.shards().iter().chain([map.catalog()]).flat_map(ShardPlacement::replicas);
        let is_lost = |replica: &&Replica| {
            replica.quarantined
                || map.member(replica.id.node()).is_none_or(|member| member.is_given_up)
        };
        match (self.began.get(), replicas().filter(is_lost).count()) {
            (None, replicas @ 1..) => {
                self.began.set(Some(now));
                tracing::info!(
                    event = "repair_begun",
                    replicas,
                    "replicas are damaged, or their node is gone: they are to be rebuilt"
                );
            }
            (Some(began), 0) if replicas().all(Replica::is_voter) => {
                self.began.set(None);
                let duration_ms = u64::try_from(now.since(began).as_millis()).unwrap_or(u64::MAX);
                tracing::info!(
                    event = "repair_ended",
                    duration_ms,
                    "the repair has ended: no replica is lost any more"
                );
            }
            _ => {}
        }
    }
}
