//! The responses of the cluster routes. Their parts are in [`status`](crate::status).

use ringfort_request::status::{ReadyCheck, Report, ShardView};
use serde::{Deserialize, Serialize};

/// The state of the cluster, as one node knows it. `backups` and `mirror` are the JSON of `GET /v1/backup/schedule` and `GET /v1/mirror`.
pub type Cluster = Report<serde_json::Value, serde_json::Value>;

/// The shard and the replicas that serve a key.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Route {
    /// The epoch of the map.
    pub epoch: u64,
    /// The key, if it is valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The key in base64, if it is not valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_b64: Option<String>,
    /// The key's token: 16 hexadecimal digits.
    pub token: String,
    /// The shard of the token.
    #[serde(flatten)]
    pub shard: ShardView,
}

/// Whether a node can serve.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Readiness {
    /// Whether the node can serve. The check `disk` has no influence on this: a node with a full disk remains in service.
    pub ready: bool,
    /// The checks.
    pub checks: Vec<ReadyCheck<String>>,
}

impl Readiness {
    /// Combines the HTTP status with the checks in the body, if there are any.
    pub(crate) fn parse(ready: bool, body: &[u8]) -> Self {
        let parsed: Self = serde_json::from_slice(body).unwrap_or_default();
        Self { ready, ..parsed }
    }
}
