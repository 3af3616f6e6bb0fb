//! One worker: the shards that it owns, over one storage engine, and the requests under way on them.
//!
//! The host passes in requests, frames and completions, then calls [`Worker::poll`] once per turn. All commands enqueued for a shard become
//! one log entry, and all entries of the turn become one submission to the log. Committed entries are applied, and their requests answered.
//!
//! The state is divided into parts, and `Worker` only connects them. No part imports `Worker`. A method of a part takes the other parts that
//! it needs as parameters. Where several methods need the same parts, a *view* borrows those parts, and its fields show which may change. These are
//! the main views:
//!
//! | view | purpose |
//! | --- | --- |
//! | [`Answers`] | delivers answers to their waiters |
//! | [`Stores`] | creates, flushes, closes and removes replicas |
//! | [`Gate`], [`Budgets`] | admit writes, and take the host's measurements |
//!
//! A method such as [`Worker::stores`] lends a view. A macro such as `stores!` does the same, and leaves the other parts free for the call.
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
//! [`turn`], [`tick`] and [`map`] order the work of these parts, and [`submissions`] passes their writes to the log.

use std::collections::VecDeque;

use ringfort_disk::DiskError;
use ringfort_engine::StorageEngine;
use ringfort_proto::ShardKeys;
use ringfort_retry::BudgetConfig;
use ringfort_types::{GroupId, Monotonic, ShardId};

use admission::{Budgets, DiskAdmission, Gate, gate};
use config::LEADERLESS_TIMEOUTS;
pub(crate) use config::shards_of_worker;
pub use config::{HistoryLimits, WorkerConfig};
use leadership::leads::Leaders;
pub use leadership::leads::ShardLead;
use leadership::shed::Shedding;
use leadership::spread::Spread;
use leadership::zones::Zones;
use maintenance::flush::Flushes;
use maintenance::queues::Surveys;
use maintenance::retention::Retention;
pub(crate) use names::{describe, name_of};
use peers::access::PeerAccess;
use peers::forwarding::Forwarding;
use peers::heartbeats::Coalescing;
use peers::term_checks::TermChecks;
pub use redis::LongProgram;
use redis::Rounds;
pub(crate) use replicas::closed::{ClosedGroup, RESTORE, RESTORE_LOG, has_others, reason_of};
use replicas::downtime::ShardClocks;
pub use replicas::lifecycle::LifecycleError;
use replicas::placement::Placement;
pub(crate) use replicas::settings::{ReopenedReplica, ReplicaSettings};
use replicas::spilling::Spilling;
pub use replicas::stores::Stores;
use replicas::stores::stores;
pub(crate) use replicas::table::Replicas;
use requests::answers::{Answers, answers};
use requests::fetch::{Fetches, Prefetch};
use requests::follows::{Following, Follows};
use requests::large::LargeWrites;
use requests::listings::Listings;
use requests::stale::StaleReads;
use requests::table::RequestTable;
use requests::transactions::Inbox;
pub(crate) use requests::transactions::{Arrived, TxnAccess};
pub use stats::{RoundStats, WorkerStats};
pub use status::{Reach, ShardSummary, WorkerView};
use submissions::Submissions;

use crate::batching::ProposalBatching;
use crate::clocks::Clocks;
use crate::downtime::SavedReadings;
use crate::forward::{ForwardConfig, Forwarder};
use crate::heartbeats::Heartbeats;
use crate::outbox::Outbox;
use crate::pace::Pace;
use crate::snapshot_rate::SnapshotRateLimiter;
use crate::spills::Spills;

pub(crate) mod admission;
pub(crate) mod catalog;
mod config;
mod leadership;
pub(crate) mod maintenance;
mod map;
mod names;
mod peers;
pub(crate) mod quotas;
mod redis;
mod replicas;
mod requests;
mod stats;
mod status;
mod submissions;
mod tick;
mod turn;

/// Answers that wait for one other node may take this fraction of the bytes that commands may take.
const ANSWERS_SHARE: usize = 4;

/// Why a worker cannot continue: the process must end.
#[derive(Debug, thiserror::Error)]
pub enum WorkerError {
    /// A sync of the engine failed.
    #[error("an engine's disk failed; nothing more may be acknowledged")]
    Disk(#[from] DiskError),
}

/// One worker.
pub struct Worker {
    pub(crate) config: WorkerConfig,
    pub(crate) replicas: Replicas,
    requests: RequestTable,
    large: LargeWrites,
    fetches: Fetches,
    stale: StaleReads,
    listings: Listings,
    follows: Follows,
    transactions: Inbox,
    pub(crate) redis: Rounds,
    pub(crate) quotas: quotas::QuotaState,
    /// Requests forwarded to other nodes.
    forwarder: Forwarder<Option<Forwarding>>,
    pub(crate) placement: Placement,
    leaders: Leaders,
    spread: Spread,
    shedding: Shedding,
    zones: Zones,
    heartbeats: Heartbeats,
    term_checks: TermChecks,
    pub(crate) disk: DiskAdmission,
    batching: ProposalBatching,
    pub(crate) pace: Pace,
    submissions: Submissions,
    pub(crate) flushes: Flushes,
    retention: Retention,
    surveys: Surveys,
    snapshot_rate: SnapshotRateLimiter,
    spills: Spills,
    /// Messages to other nodes.
    pub(crate) outbox: Outbox,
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
            follows: Follows::default(),
            transactions: Inbox::default(),
            placement: Placement::default(),
            leaders: Leaders::default(),
            spread: Spread::default(),
            shedding: Shedding::default(),
            zones: Zones::default(),
            heartbeats: Heartbeats::default(),
            term_checks: TermChecks::default(),
            disk: DiskAdmission::default(),
            batching: ProposalBatching::default(),
            pace: Pace::default(),
            submissions: Submissions::new(now, config.source, config.limits.bulk_write_bytes),
            flushes: Flushes::default(),
            retention: Retention::default(),
            surveys: Surveys::default(),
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

    /// Lends the parts that create, close and remove replicas.
    #[inline]
    pub fn stores(&mut self) -> Stores<'_> {
        stores!(self)
    }

    /// Lends the parts that deliver answers.
    #[inline]
    fn answers(&mut self) -> Answers<'_> {
        answers!(self)
    }

    /// Lends the parts that follow the host's measurements.
    pub fn budgets(&mut self) -> Budgets<'_> {
        let Self { config, replicas, disk, flushes, redis, now, .. } = self;
        Budgets { config, replicas, disk, flushes, redis, now: *now }
    }

    /// Lends coalesced heartbeats the parts that they need.
    fn coalescing(&mut self) -> Coalescing<'_> {
        let Self { config, placement, disk, heartbeats, replicas, outbox, stats, .. } = self;
        Coalescing { config, placement, disk, heartbeats, replicas, outbox, stats }
    }

    /// Lends spills the parts that they need.
    fn spilling(&mut self) -> Spilling<'_> {
        let Self { config, disk, spills, replicas, messages, stats, now, .. } = self;
        Spilling { config, disk, spills, replicas, messages, stats, now: *now }
    }

    /// Lends the parts that count downtime.
    #[inline]
    pub(crate) fn shard_clocks(&mut self) -> ShardClocks<'_> {
        let Self { config, submissions, replicas, stale, outbox, messages, stats, now, .. } = self;
        ShardClocks { config, submissions, replicas, stale, outbox, messages, stats, now: *now }
    }

    /// Lends the parts that fetch what a request reads.
    fn prefetch(&mut self) -> Prefetch<'_> {
        let Self { config, forwarder, leaders, quotas, shard_keys, replicas, fetches, .. } = self;
        Prefetch { config, forwarder, leaders, quotas, shard_keys, replicas, fetches }
    }

    /// Lends waiting reads the parts that they need.
    fn following(&mut self) -> Following<'_> {
        let stores = stores!(self);
        let Self { retention, pace, forwarder, leaders, follows, .. } = self;
        Following { retention, pace, forwarder, leaders, follows, stores }
    }

    /// Lends the coordinator the parts that transactions need.
    #[inline]
    pub(crate) fn txn_access(&mut self) -> TxnAccess<'_> {
        TxnAccess {
            inbox: &mut self.transactions,
            routes: self.forwarder.routes(),
            replicas: &mut self.replicas,
            answers: answers!(self),
        }
    }

    /// Lends the coordinator the parts that lead to other nodes.
    pub(crate) fn peer_access(&mut self) -> PeerAccess<'_> {
        PeerAccess { forwarder: &mut self.forwarder, outbox: &mut self.outbox }
    }

    /// Lends admission the parts that it needs.
    #[inline]
    fn gate(&mut self, now: Monotonic, group: GroupId) -> Gate<'_> {
        gate!(self, now, group)
    }

    /// Whether this node's disk counts as full.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.disk.is_full(self.now)
    }

    /// The shards of this worker that may have keys with a prefix, whether or not this node leads them.
    #[must_use]
    pub fn shards_of(&self, prefix: &[u8]) -> Vec<ShardId> {
        let (own, workers) = (self.config.source.0.into(), self.config.workers.into());
        shards_of_worker(own, workers, self.config.shards, prefix)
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
