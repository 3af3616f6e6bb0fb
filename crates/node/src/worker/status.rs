//! The state of a worker as operators and metrics see it. Reads the other parts and owns nothing.

use std::collections::BTreeMap;

use ringfort_cluster::NodeRoom;
use ringfort_cluster::control::GroupReport;
use ringfort_engine::{EngineStats, StoreSize, TableError};
use ringfort_raft::Configuration;
use ringfort_replica::{Replica, Tally};
use ringfort_request::StreamInfo;
use ringfort_types::{Applied, GroupId, Index, Monotonic, NodeNumber, ReplicaId, ShardId};

use super::admission::Holdings;
use super::maintenance::queues::{LedQueues, led};
use super::maintenance::stream_space::{StreamSpace, space_of};
use super::replicas::table::Slot;
use super::{ShardLead, Worker, WorkerStats};
use crate::eviction::{EvictionSurvey, KEY_OVERHEAD_BYTES};
use crate::forward::ForwardStats;
use crate::pace::Pacing;

/// The state of a worker, for status, readiness, metrics and the checks of the simulator. It changes nothing.
pub struct WorkerView<'a>(&'a Worker);

/// A shard as a worker sees it.
#[derive(Clone, Debug)]
pub struct ShardSummary {
    pub shard: ShardId,
    /// The replica on this node.
    pub replica: ReplicaId,
    /// Whether this replica leads its group.
    pub leads: bool,
    /// Why the shard is closed; `None` if it is open.
    pub closed: Option<String>,
    /// Why the replica is to be replaced under a new id: it is damaged or had to stop, and its group has other members. `None` if it is
    /// healthy.
    pub quarantined: Option<String>,
    /// Number of live keys, and the bytes of those keys and their values.
    pub size: StoreSize,
    /// Everything in its store, including expiry, remembered answers and overhead.
    pub stored: StoreSize,
    /// The state of its Raft group and log, if it is open.
    pub status: Option<ringfort_replica::ReplicaStatus>,
}

impl Worker {
    /// What a host can read of this worker.
    #[must_use]
    pub fn view(&self) -> WorkerView<'_> {
        WorkerView(self)
    }
}

/// Counts shards by whether they can be read and written, on this node or another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reach {
    /// Shards with a leader.
    pub led: usize,
    /// Shards without a known leader although a majority of their nodes is up and takes entries.
    pub missed: usize,
    /// Shards without a majority.
    pub lost: usize,
    /// When all shards last had a leader.
    pub whole: Option<Monotonic>,
}

/// Whether a group has a leader, on this node or another. Leases do not count: reads may work without them, and a leader that its followers
/// cannot reach is soon deposed.
pub(super) fn is_led(replica: &Replica) -> bool {
    if replica.leads() {
        replica.raft().has_applied_to_current_term()
    } else {
        replica.raft().leader().leader.is_some()
    }
}

impl<'a> WorkerView<'a> {
    /// Number of requests under way.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.0.requests.pending.len() + self.0.redis.queued.requests
    }

    /// Counters since the start.
    #[must_use]
    pub fn stats(&self) -> WorkerStats {
        let (frames_split, appends_apart) = (self.0.outbox.split, self.0.outbox.apart);
        WorkerStats { frames_split, appends_apart, ..self.0.stats }
    }

    /// Counters and current values of the storage engine.
    #[must_use]
    pub fn engine_stats(&self) -> EngineStats {
        self.0.replicas.engine.stats()
    }

    /// The state of every shard of this worker.
    #[must_use]
    pub fn shards(&self) -> Vec<ShardSummary> {
        self.0.replicas.groups().iter().filter_map(|group| self.summary(group.shard()?)).collect()
    }

    /// The sizes of this worker's shards.
    #[must_use]
    pub fn holdings(&self) -> Holdings {
        let mut holdings = Holdings::default();
        for group in self.0.replicas.groups().iter().filter(|group| group.shard().is_some()) {
            let in_log = match self.0.replicas.slot(*group) {
                Some(Slot::Open(open)) => open.replica.log_size().total(),
                Some(Slot::Closed(_)) => 0,
                Some(Slot::Creating { .. } | Slot::Removing { .. }) | None => continue,
            };
            let stored = self.0.replicas.engine.size(*group).unwrap_or_default().bytes;
            holdings.stored += stored;
            let scratch = self.0.disk.scratch_for(self.0.replicas.engine.as_ref(), *group);
            holdings.scratch = holdings.scratch.max(scratch);
            holdings.unflushed += stored.min(in_log);
        }
        holdings
    }

    /// The shards that this worker leads and that have used seven eighths of their memory for idempotency keys.
    #[must_use]
    pub fn short_of_idempotency_memory(&self) -> Vec<ShardId> {
        let short_bytes = self.0.config.retry_bytes_max / 8 * 7;
        let is_short = |group: &&GroupId| {
            self.0.replicas.get(**group).is_ok_and(|open| {
                open.replica.leads() && open.replica.estimates().idempotency_bytes() >= short_bytes
            })
        };
        self.0.replicas.groups().iter().filter(is_short).filter_map(|group| group.shard()).collect()
    }

    /// Whether every open group of this worker has caught up as far as it can by itself. A group whose only voter is this node has to serve
    /// reads.
    #[must_use]
    pub fn is_replayed(&self, now: Monotonic) -> bool {
        self.0.replicas.slots().filter_map(|(_, slot)| slot).all(|slot| match slot {
            Slot::Open(open) => {
                let alone = open.replica.raft().configuration().is_alone(open.replica.id());
                !alone || open.replica.raft().can_read_now(now)
            }
            _ => true,
        })
    }

    /// Counts the open shards of this worker by whether they have a leader. `is_up` says whether another node can be reached.
    #[must_use]
    pub fn reach(&self, is_up: impl Fn(NodeNumber) -> bool) -> Reach {
        let mut reach = Reach { whole: self.0.leaders.all_led, ..Reach::default() };
        for group in self.0.replicas.groups().iter().filter(|group| group.shard().is_some()) {
            let Ok(open) = self.0.replicas.get(*group) else { continue };
            let configuration = open.replica.raft().configuration();
            let voters =
                configuration.members().into_iter().filter(|id| configuration.is_voter(*id));
            // A leader serves once a majority has an entry of its term, which a full log does not take.
            let (able, unable): (Vec<_>, Vec<_>) =
                voters.map(ReplicaId::node).partition(|node| match *node {
                    own if own == self.0.config.node => !self.0.disk.is_exhausted(),
                    other => is_up(other) && !self.0.disk.rooms.has_full_log(other),
                });
            let has_majority = able.len() > unable.len();
            let holds_up_leader = self.0.disk.is_exhausted() && !has_majority && {
                let applied = self.0.replicas.engine.applied(*group);
                applied.is_ok_and(|applied| applied.term < open.replica.raft().leader().term)
            };
            match is_led(&open.replica) && !holds_up_leader {
                true => reach.led += 1,
                false if has_majority => reach.missed += 1,
                false => reach.lost += 1,
            }
        }
        reach
    }

    /// The last entry that a group has applied, and a hash of its whole state; `None` if the group is closed or not here. Replicas with the
    /// same index must have the same term and hash.
    #[must_use]
    pub fn applied_state(&self, group: GroupId) -> Option<(Applied, u128)> {
        match self.0.replicas.slot(group)? {
            Slot::Open(open) => {
                open.replica.state().position_and_hash(self.0.replicas.engine.as_ref()).ok()
            }
            _ => None,
        }
    }

    /// The Raft state of a group, which may be the catalog; `None` if the group is closed or not here.
    #[must_use]
    pub fn group_status(&self, group: GroupId) -> Option<ringfort_raft::Status> {
        self.0.replicas.get(group).ok().map(|open| open.replica.status().raft)
    }

    /// Groups whose replica here is to be replaced under a new id, with that replica and the reason. Includes the catalog.
    pub fn quarantined(&self) -> impl Iterator<Item = (GroupId, ReplicaId, String)> + use<'a> {
        let replicas = &self.0.replicas;
        replicas.groups().iter().filter_map(|group| match replicas.slot(*group)? {
            Slot::Closed(closed) if closed.quarantined => {
                Some((*group, closed.replica, closed.reason.to_string()))
            }
            _ => None,
        })
    }

    /// The first group of this worker whose last compaction has failed, with the reason.
    #[must_use]
    pub fn failed_compaction(&self) -> Option<(GroupId, &'a TableError)> {
        self.0.replicas.failed_compaction()
    }

    /// How this worker's background work holds back.
    #[must_use]
    pub fn pacing(&self) -> Pacing {
        let restraint = self.0.pace.restraint(self.0.now).0;
        Pacing { restraint, waiting_rewrites: self.0.flushes.rewrites.len() }
    }

    /// Counters of forwarded requests since the start.
    #[must_use]
    pub fn forward_stats(&self) -> ForwardStats {
        self.0.forwarder.stats()
    }

    /// The newest configuration of a group that its replica here knows, committed or not; `None` if the group is not open.
    #[must_use]
    pub fn configuration(&self, group: GroupId) -> Option<&'a Configuration> {
        self.0.replicas.get(group).ok().map(|open| open.replica.raft().configuration())
    }

    /// The newest committed configuration of a group that its replica here knows, with its index; `None` if the group is not open.
    /// Decisions about members may rest on it.
    #[must_use]
    pub fn committed_configuration(&self, group: GroupId) -> Option<(Index, &'a Configuration)> {
        self.0.replicas.get(group).ok().map(|open| open.replica.raft().committed_configuration())
    }

    /// Whether the host should measure the disk before the regular time.
    #[must_use]
    pub fn wants_measurement(&self) -> bool {
        self.0.disk.wants_measurement(&self.0.replicas)
    }

    /// Whether a submission is left after the host has polled all outputs. Such a submission waits until the shards' clocks are saved.
    #[must_use]
    pub fn holds_submission(&self) -> bool {
        self.0.submissions.next().is_some()
    }

    /// Nodes whose disks count as full, including this one.
    #[must_use]
    pub fn full_nodes(&self) -> Vec<NodeNumber> {
        self.0.disk.full_nodes(self.0.now, self.0.config.node)
    }

    /// Other nodes that have announced that their memory is full.
    #[must_use]
    pub fn nodes_without_memory(&self) -> Vec<NodeNumber> {
        self.0.disk.memory.peers.full(self.0.now).collect()
    }

    /// The free capacity of each running node for which it is known. Only the first worker knows the figures of other nodes.
    #[must_use]
    pub fn rooms(&self) -> BTreeMap<NodeNumber, NodeRoom> {
        let mut rooms = self.0.disk.all_rooms(&self.0.config);
        rooms.retain(|node, _| !self.0.disk.peers.is_silent(*node));
        rooms
    }

    /// The leader of each shard of this worker, as far as it is known.
    #[must_use]
    pub fn leaders(&self, now: Monotonic) -> Vec<ShardLead> {
        self.0.leaders.all(now, &self.0.config, &self.0.replicas, self.0.forwarder.routes())
    }

    /// What the worker reports to the catalog about each group.
    #[must_use]
    pub fn reports(&self) -> Vec<(GroupId, Option<GroupReport>)> {
        let Worker { replicas, config, spills, .. } = self.0;
        let report = |group: &GroupId| (*group, replicas.report(*group, config.node, spills));
        replicas.groups().iter().map(report).collect()
    }

    /// What this worker knows that decides how much the node evicts.
    #[must_use]
    pub fn eviction_survey(&self, now: Monotonic) -> EvictionSurvey {
        let Worker { replicas, disk, flushes, .. } = self.0;
        let mut survey = EvictionSurvey {
            wanted: disk.eviction.wanted(now),
            is_writing: !flushes.checkpoints.is_idle() || replicas.engine.is_compacting(),
            ..EvictionSurvey::default()
        };
        for group in replicas.groups() {
            let Ok(open) = replicas.get(*group) else { continue };
            let state = open.replica.state();
            let (size, unswept) = (state.size(), state.unswept_bytes());
            let data = size.bytes - unswept + size.keys * KEY_OVERHEAD_BYTES;
            let packed = replicas.engine.footprint(*group).map_or(data, |footprint| {
                footprint.with_overhead(KEY_OVERHEAD_BYTES).saturating_sub(unswept).min(data)
            });
            survey.data += data;
            survey.saved += data - packed;
            survey.evictable += if state.has_deadlines() { packed } else { 0 };
            survey.unswept += unswept;
        }
        survey
    }

    /// The locks of transactions in the shards that it leads.
    #[must_use]
    pub fn locks(&self, now: Monotonic) -> Vec<(ShardId, ringfort_replica::HeldLock)> {
        let shards = self.0.replicas.open_shards().filter(|(_, replica)| replica.leads());
        shards
            .flat_map(|(shard, replica)| {
                replica.state().locks(now, std::time::Duration::ZERO).map(move |lock| (shard, lock))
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
            .flat_map(|(_, replica)| replica.state().programs().values().cloned())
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
        replica.state().recount(self.0.replicas.engine.as_ref()).ok()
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
        self.0.replicas.open_shards().find_map(|(_, replica)| replica.state().restoring().cloned())
    }

    /// Whether this worker leads the first shard of a cluster that has ever been a mirror, or has had a mirror.
    #[must_use]
    pub fn runs_mirror(&self) -> bool {
        self.0
            .replicas
            .replica(GroupId::of_shard(ShardId(0)))
            .is_some_and(|first| first.leads() && first.state().knows_mirror())
    }

    /// Whether one of its replicas has ever had a part in a mirror. `None`: it has no replica.
    #[must_use]
    pub fn knows_mirror(&self) -> Option<bool> {
        self.0.replicas.open_shards().map(|(_, replica)| replica.state().knows_mirror()).max()
    }

    /// The total size of the history in this worker's open replicas, in bytes.
    #[must_use]
    pub fn history_bytes(&self) -> u64 {
        self.0.replicas.open_shards().map(|(_, replica)| replica.state().history_bytes()).sum()
    }

    /// The streams and consumer groups of the shards that it leads.
    #[must_use]
    pub fn led_queues(&self, now: Monotonic) -> LedQueues {
        led(&self.0.replicas, now)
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
        self.0.replicas.open_shards().any(|(_, replica)| replica.state().has_transactions())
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

    fn summary(&self, shard: ShardId) -> Option<ShardSummary> {
        let stored = self.0.replicas.engine.size(GroupId::of_shard(shard)).unwrap_or_default();
        Some(match self.0.replicas.slot(GroupId::of_shard(shard))? {
            Slot::Open(open) => ShardSummary {
                shard,
                replica: open.replica.id(),
                leads: open.replica.leads(),
                closed: None,
                quarantined: None,
                size: open.replica.state().size(),
                stored,
                status: Some(open.replica.status()),
            },
            Slot::Closed(closed) => ShardSummary {
                shard,
                replica: closed.replica,
                leads: false,
                closed: Some(closed.reason.to_string()),
                quarantined: closed.quarantined.then(|| closed.reason.to_string()),
                size: StoreSize::default(),
                stored,
                status: None,
            },
            Slot::Creating { .. } | Slot::Removing { .. } => return None,
        })
    }
}
