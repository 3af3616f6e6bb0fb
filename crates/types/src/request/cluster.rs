//! The cluster as a node shows it, and the changes that operators request.

use crate::{ClusterId, Epoch, NodeId, ReplicaId, ShardId, Term, TokenRange};

/// The state of the cluster, as one node knows it.
#[derive(Clone, Debug)]
pub struct ClusterView {
    /// The id of the cluster.
    pub cluster_id: ClusterId,
    /// The epoch of the map.
    pub epoch: Epoch,
    /// The number of replicas that each shard should have.
    pub replication_factor: u32,
    /// The node that responded.
    pub answered_by: NodeId,
    /// Whether the catalog has a leader that this node can reach, which every change of the cluster requires. `None`: unknown.
    pub quorum: Option<bool>,
    /// All nodes.
    pub nodes: Vec<NodeView>,
    /// All shards, sorted by id.
    pub shards: Vec<ShardView>,
    /// Warnings for the operator, such as differing settings, damage, or too few nodes.
    pub warnings: Vec<String>,
    /// What the cluster is doing with its nodes, the most important task first.
    pub tasks: Vec<TaskView>,
    /// The settings that can be changed while the cluster runs.
    pub settings: ClusterSettingsView,
    /// Figures of the storage engine of the node that responded. `None`: the engine has no tables on disk.
    pub tables: Option<TablesView>,
}

/// Figures of a storage engine with tables on disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TablesView {
    /// Bytes of changes that are not in tables yet.
    pub buffer_bytes: u64,
    /// Bytes of cached records and blocks.
    pub cache_bytes: u64,
    /// Blocks found in the cache since the start.
    pub cache_hits: u64,
    /// Blocks read from the disk since the start.
    pub cache_misses: u64,
    /// Size of the tables in bytes.
    pub bytes: u64,
    /// Files by level, from the newest data on.
    pub files: Vec<u64>,
    /// Completed compactions since the start.
    pub compactions: u64,
}

/// A change of the cluster's nodes or of the placement of its replicas that is under way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskView {
    /// `join`, `drain`, `remove`, `replicate` (the replication factor changed), `repair` or `balance`.
    pub kind: &'static str,
    /// The node that joins, is drained or is removed. `None`: the task concerns the whole cluster.
    pub node: Option<NodeId>,
    /// `moving`, `waiting`, `paused` or `done`.
    pub state: &'static str,
    /// The number of replicas that are where they should be.
    pub replicas_done: u32,
    /// The number of replicas that the task creates or moves.
    pub replicas_total: u32,
    /// The number of bytes that have been copied.
    pub bytes_done: u64,
    /// The number of bytes that the task copies.
    pub bytes_total: u64,
    /// The estimated time until the end, in milliseconds. `None`: unknown.
    pub remaining_ms: Option<u64>,
    /// What the task waits for, as one sentence: the shard, the node, the limit, the disk or the missing quorum. Empty: nothing.
    pub cause: String,
    /// What the operator can do about it, as one sentence. Empty: nothing needs to be done.
    pub remedy: String,
}

/// The settings of the cluster that can be changed while it runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSettingsView {
    /// The number of replicas that each shard should have.
    pub replication_factor: u32,
    /// `on` or `paused`.
    pub balancer: &'static str,
    /// The maximum number of bytes per second that each node sends for moves. 0: automatic.
    pub move_bytes_per_second: u64,
    /// The maximum number of replicas that each node receives at the same time.
    pub moves_max: u32,
}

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

/// One node.
#[derive(Clone, Debug)]
pub struct NodeView {
    /// The node's id.
    pub id: NodeId,
    /// `joining`, `active`, `suspect`, `down`, `draining` or `left`.
    pub state: &'static str,
    /// The address for clients.
    pub client: String,
    /// The address for other nodes.
    pub peer: String,
    /// The failure domain.
    pub zone: String,
    /// The weight in the placement.
    pub capacity: f64,
    /// The version of its executable.
    pub version: String,
    /// Its storage engine. Empty: unknown.
    pub engine: String,
    /// Milliseconds since the responding node last heard from it. `None`: not since its start, or it is the responding node.
    pub heard_ms: Option<u64>,
    /// The epoch of its map. `None`: unknown.
    pub epoch: Option<Epoch>,
}

/// One shard.
#[derive(Clone, Debug)]
pub struct ShardView {
    /// The shard's number.
    pub shard: ShardId,
    /// The shard's tokens.
    pub tokens: TokenRange,
    /// `serving`, `no_leader` or `closed`.
    pub state: &'static str,
    /// Why the shard is closed, and the remedy. Empty otherwise.
    pub reason: String,
    /// The replicas.
    pub replicas: Vec<ReplicaView>,
    /// The node that leads the shard, if it is known.
    pub leader: Option<NodeId>,
    /// The latest known term of the shard's group.
    pub term: Option<Term>,
    /// The number of keys. `None`: unknown.
    pub keys: Option<u64>,
    /// The size of the keys and values in bytes. `None`: unknown.
    pub bytes: Option<u64>,
}

/// One replica of a shard.
#[derive(Clone, Debug)]
pub struct ReplicaView {
    /// The replica's id.
    pub id: ReplicaId,
    /// The node that holds it.
    pub node: NodeId,
    /// `leader`, `follower`, `learner`, `quarantined` (damaged, and to be replaced under another id) or `closed`.
    pub role: &'static str,
    /// Why the replica is quarantined or closed. Empty otherwise.
    pub reason: String,
    /// The number of committed entries that are not durable on the replica yet. `None`: unknown.
    pub commit_lag: Option<u64>,
    /// The number of committed entries that the replica has not applied yet. `None`: unknown.
    pub apply_lag: Option<u64>,
}

impl ClusterView {
    /// Whether a shard has fewer voters on available nodes than the replication factor.
    #[must_use]
    pub fn is_under_replicated(&self, shard: &ShardView) -> bool {
        let is_available = |id: &NodeId| {
            self.nodes.iter().any(|node| node.id == *id && !matches!(node.state, "down" | "left"))
        };
        let works = |replica: &&ReplicaView| {
            matches!(replica.role, "leader" | "follower") && is_available(&replica.node)
        };
        let working = shard.replicas.iter().filter(works).count();
        u32::try_from(working).is_ok_and(|working| working < self.replication_factor)
    }
}
