//! The settings of a worker, and which shards belong to the worker.

use std::time::Duration;

use ringfort_log::SourceId;
use ringfort_request::Request;
use ringfort_types::{
    BootId, GroupId, Key, NamespaceId, NodeNumber, ShardId, shard_of_token, token_of_prefix,
};

use crate::guard::NodeGuards;
use crate::limits::WorkerLimits;

/// A shard without a leader for this many election timeouts has no quorum: the election after a silent leader takes about one and a half.
pub(super) const LEADERLESS_TIMEOUTS: u32 = 3;

/// Settings of a worker.
#[derive(Clone, Copy, Debug)]
pub struct WorkerConfig {
    /// This worker, as a source of submissions to the log.
    pub source: SourceId,
    pub node: NodeNumber,
    /// Number of workers of the node. Shard `s` belongs to worker `s % workers`.
    pub workers: u16,
    /// Identifies this start of the node.
    pub boot: BootId,
    /// Number of shards of the cluster.
    pub shards: u32,
    /// Most requests under way; further ones are refused as `overloaded`.
    pub requests_max: usize,
    /// Most bytes of remembered answers per shard; further writes with an idempotency key are refused as `overloaded`.
    pub retry_bytes_max: u64,
    /// Most bytes of commands that are queued, or proposed and not yet applied; further ones are refused as `overloaded`. Commands count
    /// until they are applied, even if their clients have gone, as with a stalled disk.
    pub unapplied_bytes_max: usize,
    /// Most bytes of values in the answer to one batch.
    pub answer_bytes_max: usize,
    /// An entry that has reached this size, in bytes, takes no further command.
    pub payload_bytes_target: usize,
    /// While no more commands than this are under way, commands are proposed at once instead of being batched.
    pub batching_min: usize,
    /// Rate limit for the snapshots that this worker sends, in bytes per second on average; zero: no limit.
    pub snapshot_bytes_per_second: u64,
    /// How much history the shards keep.
    pub history: HistoryLimits,
    /// Limits on the work of one step.
    pub limits: WorkerLimits,
    /// The node's safety checks that are enabled. Only tests disable a check.
    pub guards: NodeGuards,
}

impl WorkerConfig {
    /// The shard that a key belongs to.
    pub(crate) fn shard_of(&self, key: &Key) -> ShardId {
        shard_of_token(key.token(NamespaceId::default()), self.shards)
    }

    /// The shard of a request. `None`: the request may concern several shards, or has no operation.
    pub(in crate::worker) fn shard_of_request(&self, request: &Request) -> Option<ShardId> {
        let key = match request {
            Request::Get(get) => &get.key,
            Request::Write(write) => write.operation.key(),
            Request::Atomic(batch) => batch.operations.first()?.key(),
            request => return request.named_shard(),
        };
        Some(self.shard_of(key))
    }

    /// Whether a group belongs to this worker.
    pub(in crate::worker) fn owns(&self, group: GroupId) -> bool {
        (group.shard().unwrap_or_default().0 % u32::from(self.workers)) == u32::from(self.source.0)
    }
}

/// How much history a node keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryLimits {
    /// Older changes are removed, and a prefix without a reader for this long is recorded no more.
    pub age_max: Duration,
    /// The maximum size of the history of all replicas of the node together, in bytes.
    pub bytes_max: u64,
}

impl Default for HistoryLimits {
    fn default() -> Self {
        Self { age_max: Duration::from_secs(3600), bytes_max: 256 << 20 }
    }
}

/// The shards of a cluster that belong to one of a node's workers and may have keys with a prefix.
#[must_use]
pub(crate) fn shards_of_worker(
    worker: u32,
    workers: u32,
    shards: u32,
    prefix: &[u8],
) -> Vec<ShardId> {
    match token_of_prefix(NamespaceId::default(), prefix) {
        None => (worker..shards).step_by(workers as usize).map(ShardId).collect(),
        Some(token) => {
            let shard = shard_of_token(token, shards);
            (shard.0 % workers == worker).then_some(shard).into_iter().collect()
        }
    }
}
