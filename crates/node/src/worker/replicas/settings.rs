//! The settings and the state with which a replica starts.

use ringfort_log::Base;
use ringfort_raft::{Configuration, DataLoss, Guards, Settings};
use ringfort_replica::{ClockMark, ReplicaConfig};
use ringfort_request::redis::Events;
use ringfort_types::{Entry, GroupId, HardState, Levels, ReplicaId};

/// The settings of all replicas of a worker.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplicaSettings {
    /// Raft settings, the same on all nodes.
    pub(crate) raft: Settings,
    /// The active feature level, and the levels that this executable knows.
    pub(crate) levels: Levels,
    /// The keyspace events that leaders of shards publish.
    pub(crate) keyspace_events: Events,
    /// Raft's safety checks that are enabled. Only tests disable a check.
    pub(crate) guards: Guards,
    /// Random bits, fresh at each start.
    pub(crate) seed: u64,
    /// A payload that has reached this size, in bytes, takes no further command and is proposed.
    pub(crate) payload_bytes_target: usize,
    /// See [`WorkerLimits::expire_keys_max`](crate::WorkerLimits::expire_keys_max).
    pub(crate) expire_keys_max: usize,
}

/// The state with which a replica starts.
#[derive(Debug, Default)]
pub(crate) struct ReopenedReplica {
    pub(crate) replica: ReplicaId,
    pub(crate) hard_state: HardState,
    pub(crate) base: Base,
    pub(crate) entries: Vec<Entry>,
    pub(crate) lost: DataLoss,
    /// Blank for a replica that joins an existing group.
    pub(crate) initial_configuration: Configuration,
}

impl ReplicaSettings {
    pub(crate) fn config(
        &self,
        group: GroupId,
        reopened: ReopenedReplica,
        clock: Option<ClockMark>,
    ) -> ReplicaConfig {
        let ReopenedReplica { replica, hard_state, base, entries, lost, initial_configuration } =
            reopened;
        ReplicaConfig {
            group,
            replica,
            hard_state,
            base,
            entries,
            lost,
            initial_configuration,
            clock,
            settings: self.raft,
            levels: self.levels,
            // Different groups of a node need different random timeouts.
            seed: self.seed ^ u64::from(group.0).wrapping_mul(0x9e37_79b9_7f4a_7c15),
            guards: self.guards,
            payload_bytes_target: self.payload_bytes_target,
            expire_keys_max: self.expire_keys_max,
        }
    }
}
