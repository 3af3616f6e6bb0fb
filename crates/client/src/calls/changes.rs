//! Changes of the cluster: their progress, the settings, and the requests for them.

use std::collections::BTreeMap;

use http::{HeaderValue, Method};
use ringfort_retry::RetrySafety;
use ringfort_types::request::{ChangeOptions, ChangeOutcome, ClusterChange, SettingsUpdate};
use ringfort_types::{NodeId, ShardId};
use serde::{Deserialize, Serialize};

use crate::client::{Client, is_success};
use crate::cluster::Cluster;
use crate::condition::NodeCondition;
use crate::encoding::answer::Answer;
use crate::encoding::call::Call;
use crate::encoding::wire;
use crate::endpoint::Endpoint;
use crate::error::Error;

/// The state of the cluster with the tasks that are under way and the settings that can be changed.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ClusterOverview {
    /// The nodes, shards and warnings.
    #[serde(flatten)]
    pub cluster: Cluster,
    /// The zones, by name. Empty if all nodes are in one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub zones: Vec<ClusterZone>,
    /// What the cluster is doing with its nodes, the most important task first. Empty also if the server is too old to report tasks.
    pub tasks: Vec<ClusterTask>,
    /// The settings. `None`: the server is too old to report them.
    pub settings: Option<ClusterSettings>,
    /// The condition of each member, then of the latest nodes that have left. Empty if the server is too old to report them.
    pub conditions: Vec<NodeCondition>,
    /// The storage engines of the nodes, by node id. Nodes that have not reported theirs are missing.
    pub engines: BTreeMap<String, String>,
    /// Figures of the storage engine of the responding node. `None`: the engine has no tables on disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tables: Option<EngineTables>,
    /// Recoveries from a lost majority, the oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub recoveries: Vec<ClusterRecovery>,
    /// How far an upgrade is. `None`: the server is too old to report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<ClusterUpgrade>,
    /// The schedule of backups and how they went, as in `GET /v1/backup/schedule`. `None`: there has been neither.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backups: Option<serde_json::Value>,
    /// Its part in a mirror, as in `GET /v1/mirror`. `None`: it has never had one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mirror: Option<serde_json::Value>,
    /// The nodes whose replica of the catalog is quarantined. `None`: the server is too old to report them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub catalog_quarantined_on: Option<Vec<String>>,
    /// The prefix that an unfinished restore has closed, with unprintable bytes escaped. `None`: the responding node knows of no such restore.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restoring_prefix: Option<String>,
}

/// One zone of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ClusterZone {
    /// Its name.
    pub zone: String,
    /// The number of shards that would lose their majority with it. Nodes that are down count as lost already.
    pub loss_stops_shards: u32,
    /// Whether the catalog would.
    pub loss_stops_catalog: bool,
    /// The time to each other zone and back, in microseconds. Zones are missing until they are measured.
    pub round_trips_us: BTreeMap<String, u64>,
}

/// The feature level of a cluster, and why it does not rise.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ClusterUpgrade {
    /// The active feature level. Versions that lack it cannot return.
    pub feature_level: u32,
    /// The highest level that the responding node supports.
    pub newest_feature_level: u32,
    /// The nodes that keep the level from rising until [`Client::finish_upgrade`].
    pub held_by: Vec<String>,
    /// The nodes that run an earlier version, or do not run, while the level can still rise.
    pub waits_for: Vec<String>,
}

/// A recovery from a lost majority, by `ringfort cluster recover`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ClusterRecovery {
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

/// Figures of a storage engine with tables on disk, since its start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct EngineTables {
    /// Bytes of changes that are not in tables yet.
    pub buffer_bytes: u64,
    /// Bytes of cached records and blocks.
    pub cache_bytes: u64,
    /// Blocks found in the cache.
    pub cache_hits: u64,
    /// Blocks read from the disk.
    pub cache_misses: u64,
    /// Size of the tables in bytes.
    pub bytes: u64,
    /// Files by level, from the newest data on.
    pub files: Vec<u64>,
    /// Completed compactions.
    pub compactions: u64,
}

/// A change of the cluster's nodes or of the placement of its replicas that is under way.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ClusterTask {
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
    /// What the task waits for, as one sentence. Empty: nothing.
    pub cause: String,
    /// What the operator can do about it, as one sentence. Empty: nothing needs to be done.
    pub remedy: String,
}

/// The settings of the cluster that can be changed while it runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ClusterSettings {
    /// The number of replicas that each shard should have.
    pub replication_factor: u32,
    /// `on` or `paused`.
    pub balancer: String,
    /// The maximum number of bytes per second that each node sends for moves. 0: automatic.
    pub move_bytes_per_second: u64,
    /// The maximum number of replicas that each node receives at the same time.
    pub moves_max: u32,
    /// How long a node may be down before other nodes rebuild its replicas. 0: for ever. `None`: the server is too old to rebuild any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repair_after_ms: Option<u64>,
    /// The zones in which leaders should be, the best first. Empty: all are equal.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub leader_zones: Vec<String>,
    /// The interval between the heartbeats of a leader. `None`: a node of an earlier version has answered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub heartbeat_ms: Option<u64>,
    /// How long a follower waits for its leader. `None`: likewise.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub election_timeout_ms: Option<u64>,
}

impl Client {
    /// Returns the state of the cluster with its tasks and settings, and the endpoint of the node that responded.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn overview(&self) -> Result<(ClusterOverview, Endpoint), Error> {
        let call = Call::new(Method::GET, "/v1/cluster".into(), RetrySafety::Read);
        let answer = self.execute(&call, is_success).await?;
        let overview = self.decode(&call, &answer, |answer| wire::json(&answer.body))?;
        Ok((overview, answer.endpoint))
    }

    /// Returns the settings of the cluster that can be changed while it runs.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn settings(&self) -> Result<ClusterSettings, Error> {
        let call = Call::new(Method::GET, "/v1/cluster/settings".into(), RetrySafety::Read);
        let answer = self.execute(&call, is_success).await?;
        self.decode(&call, &answer, |answer| wire::json(&answer.body))
    }

    /// Changes the cluster. Returns when the change is recorded; [`Client::overview`] shows its progress. A dry run changes nothing and
    /// returns what the change would do. `options` is a [`ChangeOptions`], or a `bool` that asks for a dry run.
    ///
    /// # Errors
    /// See [`Error`]. The code `conflict` means that the state of the cluster forbids the change.
    pub async fn change_cluster(
        &self,
        change: &ClusterChange,
        options: impl Into<ChangeOptions>,
    ) -> Result<ChangeOutcome, Error> {
        let call = call_of(change, options.into());
        self.change_outcome(&call, &self.execute(&call, is_success).await?)
    }

    /// Changes settings, also those that [`ClusterChange::Set`] lacks. Otherwise as [`Client::change_cluster`].
    ///
    /// # Errors
    /// See [`Error`]. The code `conflict` means that the state of the cluster forbids the change.
    pub async fn change_settings(
        &self,
        update: &SettingsUpdate,
        options: impl Into<ChangeOptions>,
    ) -> Result<ChangeOutcome, Error> {
        Ok(self.update_settings(update, options).await?.0)
    }

    /// Changes settings like [`Client::change_settings`], and also returns all settings after the change. A dry run returns no settings.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn update_settings(
        &self,
        update: &SettingsUpdate,
        options: impl Into<ChangeOptions>,
    ) -> Result<(ChangeOutcome, Option<ClusterSettings>), Error> {
        let options = options.into();
        let call = call_of_settings(update, options);
        let answer = self.execute(&call, is_success).await?;
        let settings = serde_json::from_slice(&answer.body).ok().filter(|_| !options.dry_run);
        Ok((self.change_outcome(&call, &answer)?, settings))
    }

    /// Changes the zone or the capacity of a node. `None`: the value stays as it is. Otherwise as [`Client::change_cluster`].
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn change_node(
        &self,
        node: &NodeId,
        zone: Option<&str>,
        capacity: Option<f64>,
        options: impl Into<ChangeOptions>,
    ) -> Result<ChangeOutcome, Error> {
        let body = serde_json::json!({ "zone": zone, "capacity": capacity }).to_string();
        let call = call(Method::PATCH, path(node), Some(body), options.into());
        self.change_outcome(&call, &self.execute(&call, is_success).await?)
    }

    /// Cordons a node, so that it hands over its leaderships, or ends its cordon. Otherwise as [`Client::change_cluster`].
    ///
    /// # Errors
    /// See [`Error`]. The code `conflict` means that the upgrade to version 0.4.0 is not finished.
    pub async fn set_cordon(
        &self,
        node: &NodeId,
        is_cordoned: bool,
        dry_run: bool,
    ) -> Result<ChangeOutcome, Error> {
        let method = if is_cordoned { Method::POST } else { Method::DELETE };
        let call =
            call(method, path(node) + "/cordon", is_cordoned.then(|| "{}".into()), dry_run.into());
        self.change_outcome(&call, &self.execute(&call, is_success).await?)
    }

    /// Raises the feature level although nodes hold the upgrade. Afterwards no node can return to an earlier version. Otherwise as
    /// [`Client::change_cluster`].
    ///
    /// # Errors
    /// See [`Error`]. The code `conflict` means that a node runs an earlier version, or does not run.
    pub async fn finish_upgrade(&self, dry_run: bool) -> Result<ChangeOutcome, Error> {
        let call = call(
            Method::POST,
            "/v1/cluster/upgrade/finish".into(),
            Some("{}".into()),
            dry_run.into(),
        );
        self.change_outcome(&call, &self.execute(&call, is_success).await?)
    }

    pub(crate) fn change_outcome(
        &self,
        call: &Call,
        answer: &Answer,
    ) -> Result<ChangeOutcome, Error> {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Changed {
            detail: String,
            under_replicated: Vec<u32>,
        }

        let changed: Changed = self.decode(call, answer, |answer| wire::json(&answer.body))?;
        let under_replicated = changed.under_replicated.into_iter().map(ShardId).collect();
        Ok(ChangeOutcome { detail: changed.detail, under_replicated })
    }
}

pub(crate) fn call_of(change: &ClusterChange, options: ChangeOptions) -> Call {
    let (method, target, body) = match change {
        ClusterChange::Drain { node } => (Method::POST, path(node) + "/drain", Some("{}".into())),
        ClusterChange::CancelDrain { node } => (Method::DELETE, path(node) + "/drain", None),
        ClusterChange::Remove { node } => (Method::DELETE, path(node), None),
        ClusterChange::Set(settings) => return call_of_settings(&settings.clone().into(), options),
    };
    call(method, target, body, options)
}

fn path(node: &NodeId) -> String {
    format!("/v1/cluster/nodes/{}", wire::encode_segment(node.as_str().as_bytes()))
}

pub(crate) fn call_of_settings(update: &SettingsUpdate, options: ChangeOptions) -> Call {
    call(Method::PATCH, "/v1/cluster/settings".into(), Some(body_of(update)), options)
}

/// Repeating a change has no further effect, so it is safe to retry.
fn call(method: Method, mut target: String, body: Option<String>, options: ChangeOptions) -> Call {
    target += match (options.dry_run, options.accept_zone_risk) {
        (false, false) => "",
        (false, true) => "?accept_zone_risk=true",
        (true, false) => "?dry_run=true",
        (true, true) => "?dry_run=true&accept_zone_risk=true",
    };
    let safety = if options.dry_run { RetrySafety::Read } else { RetrySafety::Idempotent };
    let mut call = Call::new(method, target, safety);
    // The server repeats the change until the leader of the catalog has answered, so it must know the deadline.
    call.bounded = true;
    if let Some(body) = body {
        call = call.header(http::header::CONTENT_TYPE, HeaderValue::from_static(wire::JSON));
        call.body = body.into();
    }
    call
}

fn body_of(update: &SettingsUpdate) -> String {
    let settings = &update.placement;
    let balancer = settings.balancer_paused.map(|paused| if paused { "paused" } else { "on" });
    let members = [
        ("replication_factor", settings.replication_factor.map(serde_json::Value::from)),
        ("balancer", balancer.map(serde_json::Value::from)),
        ("move_bytes_per_second", settings.move_bytes_per_second.map(serde_json::Value::from)),
        ("moves_max", settings.moves_max.map(serde_json::Value::from)),
        ("repair_after_ms", update.repair_after_ms.map(serde_json::Value::from)),
        ("leader_zones", update.leader_zones.clone().map(serde_json::Value::from)),
        ("heartbeat_ms", update.heartbeat_ms.map(serde_json::Value::from)),
        ("election_timeout_ms", update.election_timeout_ms.map(serde_json::Value::from)),
    ];
    let given = members.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
    serde_json::Value::Object(given.collect()).to_string()
}
