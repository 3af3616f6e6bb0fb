//! What a host can read of a worker. The figures that need the worker's private parts are in `worker/status.rs`.

use ringfort_replica::Tally;
use ringfort_request::StreamInfo;
use ringfort_types::{GroupId, Monotonic, NodeNumber, ShardId};

use crate::worker::WorkerView;
use crate::worker::maintenance::queues::{self, LedQueues};
use crate::worker::maintenance::stream_space::{StreamSpace, space_of};

impl WorkerView<'_> {
    /// The locks of transactions in the shards that it leads.
    #[must_use]
    pub fn locks(&self, now: Monotonic) -> Vec<(ShardId, ringfort_replica::HeldLock)> {
        let led = self.0.replicas.open_shards().filter(|(_, replica)| replica.leads());
        led.flat_map(|(shard, replica)| {
            replica.locks(now, std::time::Duration::ZERO).map(move |lock| (shard, lock))
        })
        .collect()
    }

    /// The long Redis programs that hold a database in the shards that this worker leads.
    #[must_use]
    pub fn long_programs(&self, now: Monotonic) -> Vec<crate::LongProgram> {
        self.0.redis.long_programs(now, &self.0.replicas)
    }

    /// The records of long Redis programs in all its replicas.
    #[must_use]
    pub fn program_records(&self) -> Vec<crate::ProgramRecord> {
        self.0
            .replicas
            .open_shards()
            .flat_map(|(_, replica)| replica.programs().values().cloned())
            .collect()
    }

    /// The quotas of the cluster, with their usage in all shards.
    #[must_use]
    pub fn quotas(&self) -> ringfort_request::quota::QuotasStatus {
        self.0.quotas.status()
    }

    /// For each quota of an open replica, its counter and the result of a recount. Reads the whole store.
    #[must_use]
    pub fn recount(&self, shard: ShardId) -> Option<Vec<(Tally, Tally)>> {
        let replica = self.0.replicas.replica(GroupId::of_shard(shard))?;
        replica.recount(self.0.replicas.engine.as_ref()).ok()
    }

    /// For each stream of an open replica, what a read shows and the result of a recount. Reads all streams.
    #[must_use]
    pub fn recount_streams(
        &self,
        shard: ShardId,
        now: Monotonic,
    ) -> Option<Vec<(StreamInfo, StreamInfo)>> {
        let replica = self.0.replicas.replica(GroupId::of_shard(shard))?;
        replica.recount_streams(self.0.replicas.engine.as_ref(), now).ok()
    }

    /// The range that a restore has closed in one of its replicas.
    #[must_use]
    pub fn restoring(&self) -> Option<bytes::Bytes> {
        self.0.replicas.open_shards().find_map(|(_, replica)| replica.restoring().cloned())
    }

    /// Whether this worker leads the first shard of a cluster that has ever been a mirror, or has had a mirror.
    #[must_use]
    pub fn runs_mirror(&self) -> bool {
        self.0
            .replicas
            .replica(GroupId::of_shard(ShardId(0)))
            .is_some_and(|first| first.leads() && first.knows_mirror())
    }

    /// Whether one of its replicas has ever had a part in a mirror. `None`: it has no replica.
    #[must_use]
    pub fn knows_mirror(&self) -> Option<bool> {
        self.0.replicas.open_shards().map(|(_, replica)| replica.knows_mirror()).max()
    }

    /// The total size of the history in this worker's open replicas, in bytes.
    #[must_use]
    pub fn history_bytes(&self) -> u64 {
        self.0.replicas.open_shards().map(|(_, replica)| replica.history_bytes()).sum()
    }

    /// The streams and consumer groups of the shards that it leads.
    #[must_use]
    pub fn led_queues(&self, now: Monotonic) -> LedQueues {
        queues::led(&self.0.replicas, now)
    }

    /// How much of the data of its replicas is in streams.
    #[must_use]
    pub fn stream_space(&self) -> StreamSpace {
        space_of(&self.0.replicas)
    }

    /// How often this worker has asked a shard to trim its history.
    #[must_use]
    pub fn history_trims(&self) -> u64 {
        self.0.retention.trims
    }

    /// Whether one of its replicas has a lock, or the record of a commit.
    #[must_use]
    pub fn has_transactions(&self) -> bool {
        self.0.replicas.open_shards().any(|(_, replica)| replica.has_transactions())
    }

    /// Keys that were evicted from shards while this worker led them.
    #[must_use]
    pub fn keys_evicted(&self) -> u64 {
        self.0.disk.eviction.keys_evicted
    }

    /// Whether another node is set to evict. `None`: it has announced nothing since the start of this one.
    #[must_use]
    pub fn peer_evicts(&self, node: NodeNumber) -> Option<bool> {
        self.0.disk.eviction.peer_evicts(node)
    }
}
