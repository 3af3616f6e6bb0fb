//! What a host can read of a worker.

use ringfort_cluster::control::GroupReport;
use ringfort_engine::{EngineStats, TableError};
use ringfort_raft::{Configuration, Status};
use ringfort_replica::Tally;
use ringfort_request::StreamInfo;
use ringfort_types::{Applied, GroupId, Index, Monotonic, NodeNumber, ReplicaId, ShardId};

use crate::forward::ForwardStats;
use crate::worker::admission::Holdings;
use crate::worker::maintenance::queues::{self, LedQueues, StreamSpace};
use crate::worker::{Reach, ShardLead, ShardSummary, Worker, WorkerStats, open_shards, replica_of};

/// The state of a worker, for status, readiness, metrics and the checks of the simulator. It changes nothing.
pub struct WorkerView<'a>(pub(crate) &'a Worker);

impl<'a> WorkerView<'a> {
    /// Number of requests under way.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.0.pending()
    }

    /// The locks of transactions in the shards that it leads.
    #[must_use]
    pub fn locks(&self, now: Monotonic) -> Vec<(ShardId, ringfort_replica::HeldLock)> {
        let led = open_shards(self.0).filter(|(_, replica)| replica.leads());
        led.flat_map(|(shard, replica)| {
            replica.locks(now, std::time::Duration::ZERO).map(move |lock| (shard, lock))
        })
        .collect()
    }

    /// The long Redis programs that hold a database in the shards that this worker leads.
    #[must_use]
    pub fn long_programs(&self, now: Monotonic) -> Vec<crate::LongProgram> {
        self.0.long_programs(now)
    }

    /// The records of long Redis programs in all its replicas.
    #[must_use]
    pub fn program_records(&self) -> Vec<crate::ProgramRecord> {
        open_shards(self.0).flat_map(|(_, replica)| replica.programs().values().cloned()).collect()
    }

    /// The quotas of the cluster, with their usage in all shards.
    #[must_use]
    pub fn quotas(&self) -> ringfort_request::quota::QuotasStatus {
        self.0.quotas.status()
    }

    /// For each quota of an open replica, its counter and the result of a recount. Reads the whole store.
    #[must_use]
    pub fn recount(&self, shard: ShardId) -> Option<Vec<(Tally, Tally)>> {
        crate::worker::quotas::recount(self.0, shard)
    }

    /// For each stream of an open replica, what a read shows and the result of a recount. Reads all streams.
    #[must_use]
    pub fn recount_streams(
        &self,
        shard: ShardId,
        now: Monotonic,
    ) -> Option<Vec<(StreamInfo, StreamInfo)>> {
        queues::recount(self.0, shard, now)
    }

    /// The range that a restore has closed in one of its replicas.
    #[must_use]
    pub fn restoring(&self) -> Option<bytes::Bytes> {
        open_shards(self.0).find_map(|(_, replica)| replica.restoring().cloned())
    }

    /// Whether this worker leads the first shard of a cluster that has ever been a mirror, or has had a mirror.
    #[must_use]
    pub fn runs_mirror(&self) -> bool {
        replica_of(self.0, ShardId(0)).is_some_and(|first| first.leads() && first.knows_mirror())
    }

    /// Whether one of its replicas has ever had a part in a mirror. `None`: it has no replica.
    #[must_use]
    pub fn knows_mirror(&self) -> Option<bool> {
        open_shards(self.0).map(|(_, replica)| replica.knows_mirror()).max()
    }

    /// The free capacity of each running node for which it is known. Only the first worker knows the figures of other nodes.
    #[must_use]
    pub fn rooms(&self) -> std::collections::BTreeMap<NodeNumber, ringfort_cluster::NodeRoom> {
        self.0.rooms_of_running_nodes()
    }

    /// The total size of the history in this worker's open replicas, in bytes.
    #[must_use]
    pub fn history_bytes(&self) -> u64 {
        open_shards(self.0).map(|(_, replica)| replica.history_bytes()).sum()
    }

    /// The streams and consumer groups of the shards that it leads.
    #[must_use]
    pub fn led_queues(&self, now: Monotonic) -> LedQueues {
        queues::led(self.0, now)
    }

    /// How much of the data of its replicas is in streams.
    #[must_use]
    pub fn stream_space(&self) -> StreamSpace {
        queues::space(self.0)
    }

    /// How often this worker has asked a shard to trim its history.
    #[must_use]
    pub fn history_trims(&self) -> u64 {
        crate::worker::trims(self.0)
    }

    /// Whether one of its replicas has a lock, or the record of a commit.
    #[must_use]
    pub fn has_transactions(&self) -> bool {
        open_shards(self.0).any(|(_, replica)| replica.has_transactions())
    }

    /// Counters since the start.
    #[must_use]
    pub fn stats(&self) -> WorkerStats {
        self.0.stats()
    }

    /// Counters and current values of the storage engine.
    #[must_use]
    pub fn engine_stats(&self) -> EngineStats {
        self.0.engine_stats()
    }

    /// Counters of forwarded requests since the start.
    #[must_use]
    pub fn forward_stats(&self) -> ForwardStats {
        self.0.forward_stats()
    }

    /// How its background work holds back.
    #[must_use]
    pub fn pacing(&self) -> crate::Pacing {
        self.0.pacing()
    }

    /// Keys that were evicted from shards while this worker led them.
    #[must_use]
    pub fn keys_evicted(&self) -> u64 {
        self.0.eviction().keys_evicted
    }

    /// Whether another node is set to evict. `None`: it has announced nothing since the start of this one.
    #[must_use]
    pub fn peer_evicts(&self, node: NodeNumber) -> Option<bool> {
        self.0.eviction().peer_evicts(node)
    }

    /// The state of each shard that has a replica here.
    #[must_use]
    pub fn shards(&self) -> Vec<ShardSummary> {
        self.0.shards()
    }

    /// The leader of each shard of this worker, as far as it is known.
    #[must_use]
    pub fn leaders(&self, now: Monotonic) -> Vec<ShardLead> {
        self.0.leaders(now)
    }

    /// The sizes of the shards.
    #[must_use]
    pub fn holdings(&self) -> Holdings {
        self.0.holdings()
    }

    /// Whether every open group has caught up as far as it can by itself.
    #[must_use]
    pub fn is_replayed(&self, now: Monotonic) -> bool {
        self.0.is_replayed(now)
    }

    /// Counts the open shards by whether they have a leader. `is_up` says whether another node can be reached.
    #[must_use]
    pub fn reach(&self, is_up: impl Fn(NodeNumber) -> bool) -> Reach {
        self.0.reach(is_up)
    }

    /// Whether the host should measure the disk before the regular time.
    #[must_use]
    pub fn wants_measurement(&self) -> bool {
        self.0.wants_measurement()
    }

    /// Nodes whose disks count as full, including this one.
    #[must_use]
    pub fn full_nodes(&self) -> Vec<NodeNumber> {
        self.0.full_nodes()
    }

    /// Other nodes that have announced that their memory is full.
    #[must_use]
    pub fn nodes_without_memory(&self) -> Vec<NodeNumber> {
        self.0.nodes_without_memory()
    }

    /// The shards that this worker leads and whose memory for idempotency keys is nearly or completely full.
    #[must_use]
    pub fn short_of_idempotency_memory(&self) -> Vec<ShardId> {
        self.0.short_of_idempotency_memory()
    }

    /// The first group whose last compaction has failed, with the reason.
    #[must_use]
    pub fn failed_compaction(&self) -> Option<(GroupId, &'a TableError)> {
        self.0.failed_compaction()
    }

    /// The Raft state of an open group.
    #[must_use]
    pub fn group_status(&self, group: GroupId) -> Option<Status> {
        self.0.group_status(group)
    }

    /// The newest committed configuration of an open group, with its index.
    #[must_use]
    pub fn committed_configuration(&self, group: GroupId) -> Option<(Index, &'a Configuration)> {
        self.0.committed_configuration(group)
    }

    /// The last entry that an open group has applied, and a hash of its state. Reads the whole store.
    #[must_use]
    pub fn applied_state(&self, group: GroupId) -> Option<(Applied, u128)> {
        self.0.applied_state(group)
    }

    /// What the worker reports to the catalog about each group.
    #[must_use]
    pub fn reports(&self) -> Vec<(GroupId, Option<GroupReport>)> {
        self.0.reports()
    }

    /// The replicas that are to be replaced, with the reasons.
    pub fn quarantined(&self) -> impl Iterator<Item = (GroupId, ReplicaId, String)> + use<'a> {
        self.0.quarantined()
    }
}
