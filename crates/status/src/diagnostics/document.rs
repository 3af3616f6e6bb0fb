//! The document of `GET /v1/diagnostics`. As in the [cluster's document](crate::ClusterReport), the types are the JSON.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{KeyName, QueuesView, RequestRecord, TrafficView};
use crate::failed_check::FailedCheck;
use crate::resources::Resources;
use crate::text::escape;

/// What one node or router says about itself.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct DiagnosticsReport {
    /// The node's id, or `router`. Empty while a node starts.
    pub node: String,
    /// `node` or `router`.
    pub role: String,
    /// The version of its executable.
    pub version: String,
    /// The source revision of its executable.
    pub revision: String,
    /// The checks of `/readyz` that fail, each with its reason.
    pub not_ready: Vec<FailedCheck>,
    /// Its disk, memory and certificates.
    pub resources: Resources,
    /// Why traces are lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trace_warning: Option<String>,
    pub settings: BTreeMap<String, serde_json::Value>,
    /// The operations that its clients asked for. A router leaves counting to the nodes.
    pub traffic: TrafficView,
    /// Its slowest and its failed requests.
    pub requests: RequestsView,
    /// The locks of transactions in the shards that it leads.
    pub locks: LocksView,
    /// The streams and consumer groups that matter most in the shards that it leads.
    pub queues: QueuesView,
    /// The seconds since it last accepted each old password, by the password's serial number.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub old_passwords_idle_seconds: BTreeMap<u64, u64>,
    /// With `full=true`: the latest lines of its log.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub log: Vec<String>,
    /// With `full=true`, for a caller who may read them: its metrics.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub metrics: String,
}

impl DiagnosticsReport {
    /// Removes the keys that may not be shown. Their shards stay, and the hashes of those that are busy.
    pub fn keep_keys(&mut self, may_show: impl Fn(&[u8]) -> bool) {
        let requests = self.requests.slowest.iter_mut().chain(&mut self.requests.failed);
        let of_traffic = self.traffic.keys.iter_mut().map(|traffic| &mut traffic.name);
        let locked = self.locks.oldest.iter_mut().flat_map(|lock| &mut lock.keys);
        let locked = locked.chain(self.locks.redis_programs.iter_mut().map(|it| &mut it.name));
        for name in requests.map(|request| &mut request.name).chain(of_traffic).chain(locked) {
            if !name.bytes().is_some_and(|key| may_show(&key)) {
                *name = KeyName::default();
            }
        }
        self.queues.keep_names(&may_show);
        self.traffic.keys.retain(|key| key.is_busy() || key.name != KeyName::default());
    }
}

/// The requests of the last ten minutes that are remembered.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct RequestsView {
    /// The slowest first.
    pub slowest: Vec<RequestRecord>,
    /// The latest first.
    pub failed: Vec<RequestRecord>,
}

impl RequestsView {
    /// Sorts both lists, and keeps this many of each.
    pub fn keep(&mut self, count: usize) {
        self.slowest.sort_by_key(|request| std::cmp::Reverse(request.duration_us));
        self.failed.sort_by_key(|request| std::cmp::Reverse(request.began_unix_us));
        self.slowest.truncate(count);
        self.failed.truncate(count);
    }
}

/// Locks of transactions, each that of one transaction in one shard, and of long Redis programs.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct LocksView {
    /// The number of locks of transactions.
    pub count: u64,
    /// At most 100, the oldest first.
    pub oldest: Vec<LockView>,
    /// At most one for each database.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub redis_programs: Vec<ProgramView>,
}

impl LocksView {
    /// Adds other locks.
    pub fn add(&mut self, other: Self) {
        self.count += other.count;
        self.oldest.extend(other.oldest);
        self.oldest.sort_by_key(|lock| std::cmp::Reverse(lock.age_ms));
        self.oldest.truncate(100);
        self.redis_programs.extend(other.redis_programs);
    }
}

/// A long Redis program that holds its database.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct ProgramView {
    pub database: u32,
    /// The time since the database was locked.
    pub age_ms: u64,
    /// Whether the program's writes are being applied.
    pub committed: bool,
    /// The name of the command, `exec` for a block, or `unknown` after an election.
    pub command: String,
    /// The SHA-1 that `EVALSHA` names.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub script: Option<String>,
    /// The first key that the program names.
    #[serde(flatten)]
    pub name: KeyName,
}

/// The keys that a transaction has locked in a shard.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct LockView {
    /// Identifies the attempt of the transaction.
    pub txn: String,
    /// The shard of the keys.
    pub shard: u32,
    /// The shard that decides the transaction.
    pub home: u32,
    /// The time since the keys were locked.
    pub age_ms: u64,
    /// The number of keys.
    pub key_count: u64,
    /// The first ten.
    pub keys: Vec<KeyName>,
}

impl LockView {
    /// The keys that the user may read, and the number of the others.
    #[must_use]
    pub fn named_keys(&self) -> String {
        let names = self.keys.iter().filter_map(|key| Some(escape(&key.bytes()?, false)));
        let mut names: Vec<_> = names.collect();
        let rest = self.key_count.saturating_sub(names.len() as u64);
        names.extend((rest > 0).then(|| format!("({rest} not shown)")));
        names.join(" ")
    }
}
