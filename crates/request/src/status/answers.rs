//! The small answers of the routes below `/v1/cluster`, and the checks of `/readyz`.

use ringfort_types::ShardId;
use ringfort_types::request::ChangeOutcome;
use serde::{Deserialize, Serialize};

use super::report::NodeView;

/// The document of `GET /v1/cluster/nodes`.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct NodesDocument {
    /// The epoch of the map.
    #[serde(default)]
    pub epoch: u64,
    pub nodes: Vec<NodeView>,
}

/// What the shard map says of its cluster's part in a mirror.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default)]
pub struct Standing {
    pub peer_cluster_id: Option<String>,
    /// 0: this cluster does not serve.
    pub serving_generation: u64,
}

/// A cluster that knows of no mirror is the first primary.
impl Default for Standing {
    fn default() -> Self {
        Self { peer_cluster_id: None, serving_generation: 1 }
    }
}

/// The answer to `POST /v1/cluster/init`.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Formed {
    pub cluster_id: String,
}

/// The answer to a change of the cluster: a [`ChangeOutcome`] in JSON.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct ChangeDocument {
    /// The path that shows the progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub watch: Option<String>,
    pub detail: String,
    pub under_replicated: Vec<u32>,
}

impl From<&ChangeOutcome> for ChangeDocument {
    fn from(outcome: &ChangeOutcome) -> Self {
        let under_replicated = outcome.under_replicated.iter().map(|shard| shard.0).collect();
        Self { watch: None, detail: outcome.detail.clone(), under_replicated }
    }
}

impl From<ChangeDocument> for ChangeOutcome {
    fn from(ChangeDocument { detail, under_replicated, .. }: ChangeDocument) -> Self {
        Self { detail, under_replicated: under_replicated.into_iter().map(ShardId).collect() }
    }
}

/// One check of a node's readiness. A server has constant names, and a client reads them into a `String`.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct ReadyCheck<Name = &'static str> {
    /// The name: `replayed`, `joined`, `routes`, …
    pub name: Name,
    /// Whether the check passed.
    pub ok: bool,
    /// The explanation for people.
    pub detail: String,
}

impl ReadyCheck {
    /// The check of the disk. A node with a full disk refuses puts and serves everything else.
    pub const DISK: &'static str = "disk";
    /// The check of the memory. The same holds for full memory.
    pub const MEMORY: &'static str = "memory";

    /// Whether a failure of this check makes the node unready. A full disk or full memory does not: other nodes would forward the same puts
    /// to it, and its reads and deletes would fail as well.
    #[must_use]
    pub fn decides(&self) -> bool {
        ![Self::DISK, Self::MEMORY].contains(&self.name)
    }
}
