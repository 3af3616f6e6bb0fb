//! One worker: the shards that it owns, over one storage engine, and the requests under way on them.
//!
//! The host passes in requests, frames and completions, then calls [`Worker::poll`] once per turn. All commands enqueued for a shard become
//! one log entry, and all entries of the turn become one submission to the log. Committed entries are applied, and their requests answered.
//!
//! The state is divided into parts, each with a file of its own. The methods of `Worker` in a file work on that file's part first.
//!
//! | folder | content |
//! | --- | --- |
//! | [`requests`] | the requests of clients, from their arrival to their answers |
//! | [`admission`] | whether there is memory and disk space for a write |
//! | [`quotas`] | the usage of quotas, their limits, and evictions from caches |
//! | [`redis`] | the rounds of Redis programs, and long programs |
//! | [`replicas`] | the replicas, and their creation, repair and removal |
//! | [`leadership`] | announcements and transfers of leaderships |
//! | [`peers`] | frames, heartbeats, term checks and requests between nodes |
//! | [`maintenance`] | flushes, compactions, eviction, retention and surveys |
//!
//! [`turn`] and [`tick`] order the work of these parts, and [`submissions`] passes their writes to the log.

use std::collections::VecDeque;

use ringfort_disk::DiskError;
use ringfort_engine::{StorageEngine, StoreSize};
use ringfort_log::SourceId;
use ringfort_proto::ShardKeys;
use ringfort_retry::BudgetConfig;
use ringfort_types::{BootId, GroupId, Monotonic, NodeNumber, ReplicaId, ShardId};

use admission::{DiskAdmission, Gate};
use leadership::leads::Leaders;
pub use leadership::leads::ShardLead;
use leadership::transfers::Transfers;
use maintenance::flush::Flushes;
pub use maintenance::retention::HistoryLimits;
pub(crate) use maintenance::retention::trims;
pub(crate) use peers::access::PeerAccess;
use peers::forwarding::Forwarding;
use peers::term_checks::TermChecks;
use redis::Rounds;
pub use redis::{LongProgram, RoundStats};
pub(crate) use replicas::closed::{ClosedGroup, RESTORE, RESTORE_LOG, has_others, reason_of};
pub use replicas::lifecycle::LifecycleError;
pub(crate) use replicas::lifecycle::{ReopenedReplica, ReplicaSettings};
use replicas::placement::Placement;
use replicas::table::{Replicas, Slot};
use requests::answers::Waiter;
use requests::fetch::Fetches;
use requests::large::LargeWrites;
use requests::list::Listings;
pub(crate) use requests::list::shards_of_worker;
use requests::stale::StaleReads;
use requests::table::RequestTable;
pub(crate) use requests::transactions::{Arrived, TxnAccess, open_shards, replica_of};
pub use status::{Reach, WorkerView};
use submissions::Submissions;

use crate::batching::ProposalBatching;
use crate::clocks::Clocks;
use crate::downtime::SavedReadings;
use crate::forward::{ForwardConfig, Forwarder};
use crate::guard::NodeGuards;
use crate::heartbeats::Heartbeats;
use crate::limits::WorkerLimits;
use crate::outbox::Outbox;
use crate::pace::Pace;
use crate::snapshot_rate::SnapshotRateLimiter;
use crate::spills::Spills;

pub(crate) mod admission;
pub(crate) mod catalog;
mod leadership;
pub(crate) mod maintenance;
mod peers;
pub(crate) mod quotas;
mod redis;
mod replicas;
mod requests;
mod status;
mod submissions;
mod tick;
mod turn;

/// A shard without a leader for this many election timeouts has no quorum: the election after a silent leader takes about one and a half.
const LEADERLESS_TIMEOUTS: u32 = 3;
/// Answers that wait for one other node may take this fraction of the bytes that commands may take.
const ANSWERS_SHARE: usize = 4;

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

/// Why a worker cannot continue: the process must end.
#[derive(Debug, thiserror::Error)]
pub enum WorkerError {
    /// A sync of the engine failed.
    #[error("an engine's disk failed; nothing more may be acknowledged")]
    Disk(#[from] DiskError),
}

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

/// Counters of a worker since its start.
#[derive(Clone, Copy, Debug, Default)]
pub struct WorkerStats {
    /// Entries submitted to the log.
    pub entries: u64,
    /// Commands answered.
    pub commands: u64,
    /// Flushes that succeeded.
    pub flushes: u64,
    pub flushes_failed: u64,
    /// Bytes written by successful flushes.
    pub flush_bytes: u64,
    /// Snapshots from other replicas that were installed.
    pub snapshots_installed: u64,
    /// Snapshots from other replicas that were refused because their bytes were damaged.
    pub snapshots_refused: u64,
    /// Requests refused by admission.
    pub refused: u64,
    /// Requests that timed out.
    pub timeouts: u64,
    /// Parts of other nodes' frames that could not be decoded.
    pub frames_malformed: u64,
    /// Messages that did not come from the node of their sender's replica.
    pub frames_foreign: u64,
    /// Frames that were full before the end of a turn.
    pub frames_split: u64,
    /// Writes that waited for large ones under way, or for room.
    pub writes_put_off: u64,
    /// Appends that were sent over the connection for snapshots, because they are large or follow a large one.
    pub appends_apart: u64,
    /// Appends and snapshot chunks that were dropped because too many bytes waited for their node.
    pub appends_given_up: u64,
    /// Ticks that left some quiesced groups to be woken by the next one.
    pub wakes_put_off: u64,
    /// Turns that reached their limit of applied bytes and left some groups to the next turn.
    pub groups_put_off: u64,
    /// Turns that left a listing unfinished.
    pub listings_put_off: u64,
    /// Snapshot chunks sent ahead of the rate limit, because the log might otherwise have been compacted before the snapshot was complete.
    pub chunks_urgent: u64,
    /// Appends whose entries had left the memory, and came from a spill.
    pub spilled_reads: u64,
    /// Spills that were given up while a peer needed them.
    pub spills_abandoned: u64,
    /// The longest downtime that a leader on this worker has counted.
    pub downtime_max: std::time::Duration,
    /// The rounds of Redis programs.
    pub rounds: RoundStats,
    /// The Raft counters of replicas that are closed or were removed, so that sums over all replicas never fall.
    pub departed: ringfort_raft::Counters,
}

/// One worker.
pub struct Worker {
    pub(crate) config: WorkerConfig,
    replicas: Replicas,
    requests: RequestTable,
    large: LargeWrites,
    fetches: Fetches,
    pub(crate) stale: StaleReads,
    listings: Listings,
    redis: Rounds,
    pub(crate) quotas: quotas::QuotaState,
    /// Requests forwarded to other nodes.
    forwarder: Forwarder<Option<Forwarding>>,
    placement: Placement,
    leaders: Leaders,
    heartbeats: Heartbeats,
    term_checks: TermChecks,
    pub(crate) disk: DiskAdmission,
    batching: ProposalBatching,
    pub(crate) pace: Pace,
    submissions: Submissions,
    flushes: Flushes,
    snapshot_rate: SnapshotRateLimiter,
    spills: Spills,
    /// Messages to other nodes.
    outbox: Outbox,
    shard_keys: ShardKeys,
    messages: VecDeque<String>,
    stats: WorkerStats,
    /// The latest time that the host passed in.
    now: Monotonic,
}

impl Worker {
    /// A worker without replicas.
    #[must_use]
    pub(crate) fn new(
        now: Monotonic,
        config: WorkerConfig,
        settings: ReplicaSettings,
        engine: Box<dyn StorageEngine>,
        clocks: (Clocks, SavedReadings),
    ) -> Self {
        let redis_seed = settings.seed ^ u64::from(config.source.0).rotate_left(41);
        Self {
            config,
            forwarder: Forwarder::new(now, forward_config(&config, &settings)),
            redis: Rounds::new(redis_seed, &config.limits),
            replicas: Replicas::new(config.shards, settings, engine, clocks),
            quotas: quotas::QuotaState::default(),
            requests: RequestTable::new(),
            large: LargeWrites::default(),
            fetches: Fetches::default(),
            shard_keys: ShardKeys::new(config.shards),
            stale: StaleReads::default(),
            listings: Listings::default(),
            placement: Placement::default(),
            leaders: Leaders::default(),
            heartbeats: Heartbeats::default(),
            term_checks: TermChecks::default(),
            disk: DiskAdmission::default(),
            batching: ProposalBatching::default(),
            pace: Pace::default(),
            submissions: Submissions::new(now, config.source, config.limits.bulk_write_bytes),
            flushes: Flushes::default(),
            snapshot_rate: SnapshotRateLimiter::new(config.snapshot_bytes_per_second),
            spills: Spills::default(),
            outbox: Outbox::new(config.limits, config.unapplied_bytes_max / ANSWERS_SHARE),
            messages: VecDeque::new(),
            stats: WorkerStats::default(),
            now,
        }
    }

    /// The engine, for opening stores at start and for measuring its write stalls.
    pub(crate) fn engine_mut(&mut self) -> &mut dyn StorageEngine {
        self.replicas.engine.as_mut()
    }

    /// What a host can read of this worker.
    #[must_use]
    pub fn view(&self) -> WorkerView<'_> {
        WorkerView(self)
    }

    /// Lends admission the parts that it needs.
    #[inline]
    fn gate(&mut self, now: Monotonic, group: GroupId) -> Gate<'_> {
        let Self { config, replicas, placement, disk, quotas, stats, .. } = self;
        Gate { now, group, config, replicas, placement, disk, quotas, stats }
    }

    /// Lends the transfers of leaderships the parts that they need.
    fn transfers(&mut self) -> Transfers<'_> {
        let Self { config, placement, forwarder, disk, redis, replicas, leaders, now, .. } = self;
        let (routes, now) = (forwarder.routes(), *now);
        Transfers { config, placement, routes, disk, redis, replicas, leaders, now }
    }

    /// Adds a group that is not served.
    pub(crate) fn add_closed_group(&mut self, group: GroupId, closed: ClosedGroup) {
        self.replicas.set(group, Slot::Closed(closed));
    }
}

fn forward_config(config: &WorkerConfig, settings: &ReplicaSettings) -> ForwardConfig {
    ForwardConfig {
        node: config.node,
        worker: config.source.0,
        requests_max: config.requests_max,
        bytes_max: config.unapplied_bytes_max,
        budget: BudgetConfig {
            // All requests to a node fail together when it goes down.
            burst: u32::try_from(config.requests_max).unwrap_or(u32::MAX),
            ..BudgetConfig::default()
        },
        leaderless_max: settings.raft.election_timeout * LEADERLESS_TIMEOUTS,
        seed: settings.seed ^ u64::from(config.source.0).rotate_left(17),
    }
}

/// The name of a group in messages.
pub(crate) fn name_of(group: GroupId) -> String {
    group.shard().map_or_else(|| "the catalog".to_owned(), |shard| format!("shard {shard}"))
}

pub(crate) fn describe(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(": ");
        text.push_str(&cause.to_string());
        source = cause.source();
    }
    text
}
