//! The document of `GET /v1/cluster`. The messages of gRPC are converted from it.

use std::collections::BTreeMap;

use ringfort_types::Token;
use serde::{Deserialize, Serialize};

use super::states::{NodeState, ProblemKind, ReplicaRole, ShardState};
use super::warning::{Warning, WarningKind};

/// The cluster as one node knows it. The documents of backups and of mirrors belong to the code that runs those, so their types are parameters.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Report<Backups, Mirror> {
    /// The id of the cluster: 32 hexadecimal digits.
    pub cluster_id: String,
    /// The epoch of the map.
    pub epoch: u64,
    /// The number of replicas that each shard should have.
    pub replication_factor: u32,
    /// The node that responded.
    pub answered_by: String,
    /// Whether the catalog has a leader that this node can reach, which every change of the cluster requires. `None`: unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quorum: Option<bool>,
    /// All nodes.
    pub nodes: Vec<NodeView>,
    /// The zones, by name. Empty if all nodes are in one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub zones: Vec<ZoneView>,
    /// All shards, sorted by id.
    pub shards: Vec<ShardView>,
    /// Warnings for the operator, such as differing settings, damage, or too few nodes.
    pub warnings: Vec<Warning>,
    /// What the cluster is doing with its nodes, the most important task first.
    pub tasks: Vec<TaskView>,
    /// The settings that can be changed while the cluster runs.
    pub settings: ClusterSettingsView,
    /// The condition of each member, and of the latest nodes that have left.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<ConditionView>,
    /// The storage engines, by node id. Nodes that have not reported theirs are missing.
    pub engines: BTreeMap<String, String>,
    /// Figures of the storage engine of the node that responded. `None`: the engine has no tables on disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tables: Option<TablesView>,
    /// The recoveries of the cluster, the oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub recoveries: Vec<RecoveryView>,
    /// How far an upgrade is.
    pub upgrade: UpgradeView,
    /// The schedule of backups, and how they went. `None`: there has been neither.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backups: Option<Backups>,
    /// Its part in a mirror. `None`: the node knows of none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mirror: Option<Mirror>,
    /// Where the catalog is.
    pub catalog: CatalogView,
    /// The nodes whose replica of the catalog is quarantined.
    pub catalog_quarantined_on: Vec<String>,
    /// The prefix that an unfinished restore has closed, with unprintable bytes escaped. `None`: the responding node knows of no such restore.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restoring_prefix: Option<String>,
    /// The problems with quotas. They do not affect the health of the cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub quota_warnings: Vec<QuotaWarning>,
}

impl<Backups, Mirror> Report<Backups, Mirror> {
    /// Fills in what follows from nodes and shards: the replicas and leaders of each node, and which shards are under-replicated.
    #[must_use]
    pub fn with_counts(mut self) -> Self {
        for node in &mut self.nodes {
            let replicas = self.shards.iter().flat_map(|shard| &shard.replicas);
            node.replicas = replicas.filter(|replica| replica.node == node.id).count();
            let leaders = self.shards.iter().filter_map(|shard| shard.leader.as_ref());
            node.leaders = leaders.filter(|leader| **leader == node.id).count();
        }
        let working =
            self.nodes.iter().filter(|node| !node.state.is_absent() && !self.is_stuck(&node.id));
        let working = Vec::from_iter(working.map(|node| node.id.as_str()));
        let works = |replica: &&ReplicaView| {
            replica.role.votes() && working.contains(&replica.node.as_str())
        };
        for shard in &mut self.shards {
            let working = shard.replicas.iter().filter(works).count();
            shard.under_replicated = working < self.replication_factor as usize;
        }
        self
    }

    /// Orders the reports of several nodes: the greatest can be trusted most.
    #[must_use]
    pub fn knowledge(&self) -> (bool, u64, usize) {
        let serving = self.shards.iter().filter(|shard| shard.state == ShardState::Serving);
        (self.quorum != Some(false), self.epoch, serving.count())
    }

    /// The problems of all nodes, each with the id of its node.
    pub fn problems(&self) -> impl Iterator<Item = (&str, &ProblemView)> {
        self.conditions
            .iter()
            .flat_map(|node| node.problems.iter().map(|problem| (node.node.as_str(), problem)))
    }

    /// The nodes that the warnings of one kind name.
    #[must_use]
    pub fn warned_nodes(&self, kind: WarningKind) -> Vec<&str> {
        self.warnings.iter().filter(|of| of.kind == kind).map(|of| of.node.as_str()).collect()
    }

    /// Whether a node answers, although its replicas make no progress. That includes a node that has lost files.
    #[must_use]
    pub fn is_stuck(&self, id: &str) -> bool {
        self.problems().any(|(node, problem)| {
            node == id && matches!(problem.kind, ProblemKind::Stuck | ProblemKind::LostFiles)
        })
    }

    /// What is wrong with the certificates of a node.
    #[must_use]
    pub fn certificate_problem(&self, id: &str) -> Option<&ProblemView> {
        let mut problems =
            self.conditions.iter().filter(|of| of.node == id).flat_map(|of| &of.problems);
        problems.find(|problem| problem.kind == ProblemKind::Certificate)
    }

    /// Whether the cluster lacks a quorum. While all nodes run, a node with a broken link may merely be cut off from the catalog's leader.
    #[must_use]
    pub fn lacks_quorum(&self) -> bool {
        let is_cut_off = self.problems().any(|(node, problem)| {
            node == self.answered_by
                && problem.kind == ProblemKind::BrokenLink
                && problem.relay.is_none()
        }) && self.nodes.iter().all(|node| !node.state.is_lost());
        self.quorum == Some(false) && !is_cut_off
    }
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct NodeView {
    /// The node's id.
    pub id: String,
    pub state: NodeState,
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
    /// Milliseconds since the responding node last heard from it. `None`: not since its start, or it is the responding node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub heard_ms: Option<u64>,
    /// The epoch of its map. `None`: unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
    /// The number of replicas that it holds.
    pub replicas: usize,
    /// The number of shards that it leads.
    pub leaders: usize,
    /// Whether it evicts keys when it is full. `None`: it has not said so since the start of the responding node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub evicts: Option<bool>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct ZoneView {
    /// Its name.
    pub zone: String,
    /// The number of shards that would lose their majority with it. Nodes that are down count as lost already.
    pub loss_stops_shards: u32,
    /// Whether the catalog would.
    pub loss_stops_catalog: bool,
    /// The time to each other zone and back, in microseconds. Zones are missing until they are measured.
    pub round_trips_us: BTreeMap<String, u64>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct ShardView {
    /// The shard's number.
    pub shard: u32,
    /// The smallest token.
    #[serde(with = "hexadecimal")]
    pub first_token: Token,
    /// The largest token, inclusive.
    #[serde(with = "hexadecimal")]
    pub last_token: Token,
    pub state: ShardState,
    /// Why the shard is closed, and the remedy. Empty otherwise.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The node that leads the shard, if it is known.
    pub leader: Option<String>,
    /// The latest known term of the shard's group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub term: Option<u64>,
    /// Whether the shard has fewer voters on available nodes than the replication factor.
    pub under_replicated: bool,
    pub replicas: Vec<ReplicaView>,
    /// The number of keys. `None`: unknown.
    pub keys: Option<u64>,
    /// The size of the keys and values in bytes. `None`: unknown.
    pub bytes: Option<u64>,
}

/// The Raft group of the catalog.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct CatalogView {
    /// The node that leads the catalog, if it is known.
    pub leader: Option<String>,
    /// The nodes that have a voting replica, which may be quarantined.
    pub voters: Vec<String>,
}

/// One replica of a shard.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct ReplicaView {
    /// The replica's id.
    pub id: u64,
    /// The node that holds it.
    pub node: String,
    pub role: ReplicaRole,
    /// Why the replica is quarantined or closed. Empty otherwise.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The number of committed entries that are not durable on the replica yet. `None`: unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit_lag: Option<u64>,
    /// The number of committed entries that the replica has not applied yet. `None`: unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub apply_lag: Option<u64>,
}

/// A change of the cluster's nodes or of the placement of its replicas that is under way.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct TaskView {
    /// `join`, `drain`, `remove`, `replicate` (the replication factor changed), `repair` or `balance`.
    pub kind: String,
    /// The node that joins, is drained or is removed. `None`: the task concerns the whole cluster.
    pub node: Option<String>,
    /// `moving`, `waiting`, `paused` or `done`.
    pub state: String,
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

/// The settings of the cluster that can be changed while it runs. A node reports all of them. A backup stores this document too, and may
/// lack the optional members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct ClusterSettingsView {
    /// The number of replicas that each shard should have.
    pub replication_factor: u32,
    /// `on` or `paused`.
    pub balancer: String,
    /// The maximum number of bytes per second that each node sends for moves. 0: automatic.
    pub move_bytes_per_second: u64,
    /// The maximum number of replicas that each node receives at the same time.
    pub moves_max: u32,
    /// How long a node may be down before other nodes rebuild its replicas. 0: for ever.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repair_after_ms: Option<u64>,
    /// The zones in which leaders should be, the best first. Empty: all are equal.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub leader_zones: Vec<String>,
    /// The interval between the heartbeats of a leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub heartbeat_ms: Option<u64>,
    /// How long a follower waits for its leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub election_timeout_ms: Option<u64>,
    /// How leaders confirm linearizable reads: `read_index` or `lease`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reads: Option<String>,
}

/// The condition of a node, as the responding node knows it.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct ConditionView {
    /// The node's id. That of a node that has left ends with `~` and its number.
    pub node: String,
    pub state: NodeState,
    /// Why the node is in this state, what follows from it, and the remedy if there is one.
    pub reason: String,
    /// The reason without its remedy. Empty if the reason has no remedy.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub evidence: String,
    /// What the operator can do. Empty whenever `evidence` is empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub remedy: String,
    /// Since when, in milliseconds of Unix time. `None`: unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_unix_ms: Option<u64>,
    /// What is wrong with its disk, its processor, its links, its certificates or its clock.
    pub problems: Vec<ProblemView>,
    /// Requests of clients that it receives. `None`: unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requests_per_second: Option<u64>,
    /// The free space of its disk. `None`: unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_free_bytes: Option<u64>,
}

impl ConditionView {
    /// A condition without time, problems and figures.
    #[must_use]
    pub fn new(node: &str, state: NodeState, reason: String) -> Self {
        Self { node: node.to_owned(), state, reason, ..Self::default() }
    }

    /// Adds a remedy, which also becomes the end of the reason.
    #[must_use]
    pub fn with_remedy(self, remedy: String) -> Self {
        Self { reason: format!("{}: {remedy}", self.reason), evidence: self.reason, remedy, ..self }
    }
}

/// A problem of a node that runs.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct ProblemView {
    pub kind: ProblemKind,
    /// The problem and its remedy, for people.
    pub detail: String,
    /// Whether the problem by itself makes the cluster `degraded`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub grave: bool,
    /// The other end of a bad link. `None` for other problems.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<String>,
    /// The node that carries the traffic of a bad link.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub relay: Option<String>,
}

/// A problem with quotas, which the doctor turns into a finding.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct QuotaWarning {
    /// The name of the doctor's check.
    pub check: String,
    /// The quota, if the warning concerns only one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota: Option<String>,
    /// The problem, and after a colon its remedy.
    pub detail: String,
}

impl QuotaWarning {
    /// The check whose finding may be intended. Only the doctor shows it.
    pub const COVERAGE: &str = "quota_coverage";

    /// A warning that concerns no single quota.
    #[must_use]
    pub fn new(check: &str, detail: String) -> Self {
        Self { check: check.into(), quota: None, detail }
    }
}

/// Figures of a storage engine with tables on disk.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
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

/// A recovery from a lost majority.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct RecoveryView {
    /// The recovery number, from 1.
    pub number: u32,
    /// When it was decided, in seconds since 1970.
    pub unix_seconds: u64,
    /// The nodes whose data it kept.
    pub survivors: Vec<String>,
    /// The nodes that it removed.
    pub lost_nodes: Vec<String>,
    /// Shards that may have lost their latest writes.
    pub rebuilt_shards: Vec<u32>,
    /// Shards that lost all keys.
    pub emptied_shards: Vec<u32>,
}

/// How far an upgrade is.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct UpgradeView {
    /// The active feature level.
    pub feature_level: u8,
    /// The highest level that the responding node supports.
    pub newest_feature_level: u8,
    /// The nodes that keep the level from rising until the upgrade is finished.
    pub held_by: Vec<String>,
    /// The nodes that run an earlier version, or do not run, while the level can still rise.
    pub waits_for: Vec<String>,
}

/// A token in JSON: a string of 16 hexadecimal digits.
pub mod hexadecimal {
    use ringfort_types::Token;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    #[must_use]
    pub fn text(token: Token) -> String {
        format!("{:016x}", token.0)
    }

    /// # Errors
    /// Those of the serializer.
    pub fn serialize<S: Serializer>(token: &Token, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&text(*token))
    }

    /// # Errors
    /// The value is not a hexadecimal number.
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Token, D::Error> {
        u64::from_str_radix(&String::deserialize(from)?, 16).map(Token).map_err(D::Error::custom)
    }
}
