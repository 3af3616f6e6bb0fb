//! The changes of a cluster that operators request.

use crate::{NodeId, ShardId};

/// A change of the cluster that an operator requests. Repeating a change has no further effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterChange {
    /// Moves all leaderships and replicas off a node.
    Drain {
        /// The node.
        node: NodeId,
    },
    /// Ends the drain of a node, which takes replicas again.
    CancelDrain {
        /// The node.
        node: NodeId,
    },
    /// Removes a node that is drained or dead.
    Remove {
        /// The node.
        node: NodeId,
    },
    /// Changes settings.
    Set(ClusterSettingsChange),
}

/// How a change of the cluster is made. A `bool` converts to options that only say whether the change is a dry run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChangeOptions {
    /// Nothing changes, and the answer says what would.
    pub dry_run: bool,
    /// The change is made even if the cluster then no longer survives the loss of a zone.
    pub accept_zone_risk: bool,
}

impl ChangeOptions {
    /// Returns these options with this value of [`Self::accept_zone_risk`].
    #[must_use]
    pub fn accepting_zone_risk(self, accept_zone_risk: bool) -> Self {
        Self { accept_zone_risk, ..self }
    }
}

impl From<bool> for ChangeOptions {
    fn from(dry_run: bool) -> Self {
        Self { dry_run, ..Self::default() }
    }
}

/// New values for all settings of the cluster, also those that [`ClusterSettingsChange`] lacks. `None`: the setting stays as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SettingsUpdate {
    /// The number of replicas, and how they move.
    pub placement: ClusterSettingsChange,
    /// How long a node may be down before other nodes rebuild its replicas, in milliseconds. 0: for ever.
    pub repair_after_ms: Option<u64>,
    /// The zones in which leaders should be, the best first. Empty: all are equal.
    pub leader_zones: Option<Vec<String>>,
    /// The interval between the heartbeats of a leader, in milliseconds.
    pub heartbeat_ms: Option<u64>,
    /// How long a follower waits for its leader, in milliseconds.
    pub election_timeout_ms: Option<u64>,
    /// How leaders confirm linearizable reads.
    pub reads: Option<ReadsBy>,
}

/// How a leader confirms linearizable reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ReadsBy {
    /// The leader relies on its lease, and sends no message. If a hypervisor stops the leader's clock, the leader can return an
    /// overwritten value.
    Lease,
    /// The leader asks a quorum, once for a batch of reads. No clock is involved.
    #[default]
    ReadIndex,
}

impl ReadsBy {
    /// All values, each with its name in the configuration and in the API.
    pub const NAMES: [(&str, Self); 2] =
        [(Self::Lease.as_str(), Self::Lease), (Self::ReadIndex.as_str(), Self::ReadIndex)];

    /// The name in the configuration and in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Lease => "lease",
            Self::ReadIndex => "read_index",
        }
    }

    /// The value with this name, if there is one.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::NAMES.iter().find(|(known, _)| *known == name).map(|(_, reads)| *reads)
    }
}

impl From<ClusterSettingsChange> for SettingsUpdate {
    fn from(placement: ClusterSettingsChange) -> Self {
        Self { placement, ..Self::default() }
    }
}

/// New values for the settings of the cluster. `None`: the setting stays as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterSettingsChange {
    /// The number of replicas that each shard should have, at least 1.
    pub replication_factor: Option<u32>,
    /// Whether the balancer is paused.
    pub balancer_paused: Option<bool>,
    /// The maximum number of bytes per second that each node sends for moves. 0: automatic.
    pub move_bytes_per_second: Option<u64>,
    /// The maximum number of replicas that each node receives at the same time, at least 1.
    pub moves_max: Option<u32>,
}

/// The result of a change of the cluster, or of its dry run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangeOutcome {
    /// What the change does, or would do, as one sentence for people.
    pub detail: String,
    /// The shards that have, or would have, fewer working replicas than the replication factor until other nodes have new ones.
    pub under_replicated: Vec<ShardId>,
}
