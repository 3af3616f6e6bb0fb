//! Owns the Redis requests of a worker until they are answered: the queues, the rounds in the log, and the long programs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_redis::Leader;
use ringfort_redis::long::is_kill;
use ringfort_replica::Replica;
use ringfort_request::quota::Quotas;
use ringfort_request::redis::{Ending, RedisAnswer, RedisRequest, RedisWait};
use ringfort_request::{Cause, Code, Refusal, RequestResult};
use ringfort_types::{ClusterId, GroupId, Monotonic, Outcome, SessionId, ShardTime};

use super::bounds::ABANDONED_AFTER;
use super::counting;
use super::long::{LongPrograms, owner_of};
use super::queue::{Pause, Queue, Waiting};
use super::room::Exemptions;
use super::waits::Waits;
use super::write_back;
use crate::guard::NodeGuard;
use crate::limits::WorkerLimits;
use crate::pending::Kind;
use crate::worker::admission::{DiskAdmission, Gate, Queued, unqueued};
use crate::worker::quotas::Ledger;
use crate::worker::requests::waiter::Waiter;
use crate::worker::{LongProgram, Replicas, WorkerConfig};

/// The requests that wait for one locked database, or for the cache of one database, may take this fraction of the worker's limits.
const LOCKED_SHARE: usize = 16;

/// A round that is in the log.
pub(super) struct Proposed {
    pub(super) group: GroupId,
    pub(super) requests: Vec<(Box<Waiting>, RedisAnswer)>,
    /// The keys for which blocked commands may have to be woken.
    pub(super) keys: Vec<Bytes>,
}

pub(crate) struct Rounds {
    pub(super) queues: BTreeMap<GroupId, Queue>,
    /// A turn begins with this group, which an earlier turn did not reach.
    pub(super) first: GroupId,
    pub(super) proposed: BTreeMap<u64, Proposed>,
    /// When the first round that is being delayed has to run.
    pub(in crate::worker) delayed_until: Option<Monotonic>,
    pub(super) waits: Waits,
    /// The groups that may have pages to sweep or fields that expire. Each tick gives them a round, even without requests.
    pub(in crate::worker) unswept: BTreeSet<GroupId>,
    /// The groups that lack memory for answers, and since when.
    pub(in crate::worker) short_of_answers: BTreeMap<GroupId, Monotonic>,
    pub(in crate::worker) counting: counting::Counting,
    pub(super) leader: Leader,
    /// Tells the clocks of this cluster's shards from those of other clusters.
    pub(super) clock_id: u64,
    pub(super) long: LongPrograms,
    pub(super) exemptions: Exemptions,
    /// The work since the last turn began.
    pub(super) work: Duration,
    /// The work of slow rounds and slices since the last tick.
    pub(super) long_work: Duration,
    /// Whether a turn has work to do.
    pub(in crate::worker) due: bool,
    /// The requests that are not answered, in all and for each database.
    pub(in crate::worker) queued: Queued,
    pub(super) by_database: BTreeMap<u32, Queued>,
}

impl Rounds {
    pub(in crate::worker) fn new(seed: u64, limits: &WorkerLimits) -> Self {
        let mut leader = Leader::new(seed);
        (leader.page_bytes, leader.limits) = (limits.redis_page_bytes, limits.redis_programs);
        Self {
            queues: BTreeMap::new(),
            first: GroupId::CATALOG,
            proposed: BTreeMap::new(),
            delayed_until: None,
            waits: Waits::default(),
            unswept: BTreeSet::new(),
            short_of_answers: BTreeMap::new(),
            counting: counting::Counting::new(limits.redis_listed_keys_max),
            leader,
            clock_id: 0,
            long: LongPrograms::new(limits.redis_reply_idle_max),
            exemptions: Exemptions::default(),
            work: Duration::ZERO,
            long_work: Duration::ZERO,
            due: false,
            queued: Queued::default(),
            by_database: BTreeMap::new(),
        }
    }

    /// Sets the memory that the worker can still use, which limits that of scripts and long programs.
    pub(in crate::worker) fn set_free_bytes(&mut self, bytes: u64, workers: u64) {
        self.leader.free_bytes = bytes;
        self.long.set_free_bytes(bytes, workers);
    }

    /// Sets the part of the node's reserve that the worker's long programs may take.
    pub(in crate::worker) fn set_reserve_bytes(&mut self, bytes: u64) {
        (self.leader.reserve_bytes, self.long.reserve_bytes) = (bytes, bytes);
    }

    pub(in crate::worker) fn set_quotas(&mut self, quotas: Arc<Quotas>) {
        self.leader.quotas = quotas;
    }

    /// Resumes the requests of a group whose quotas may have room again.
    pub(in crate::worker) fn handle_usage_changed(&mut self, group: GroupId, ledger: &Ledger) {
        if let Some(queue) = self.queues.get_mut(&group) {
            queue.resume(|pause| matches!(pause, Pause::Quota(id) if !ledger.awaits_eviction(id)));
        }
    }

    /// A group that this worker leads has long programs in its applied state.
    pub(in crate::worker) fn handle_programs(&mut self, group: GroupId) {
        self.due |= self.long.add_group(group);
    }

    /// Whether a transfer of a group's leadership would restart a long program, or cut off a reply.
    pub(in crate::worker) fn pins(&self, group: GroupId) -> bool {
        self.long.pins(group)
    }

    /// The engine has read something for a group.
    pub(in crate::worker) fn handle_fetched(&mut self, group: GroupId) {
        if let Some(queue) = self.queues.get_mut(&group) {
            queue.resume(|pause| pause == Pause::Fetch);
        }
        if self.unswept.contains(&group) {
            self.queues.entry(group).or_default().sweeps = true;
        }
    }

    /// Refuses a request if too many requests wait already.
    #[inline]
    pub(super) fn admit(&self, gate: &mut Gate<'_>, request: &RedisRequest) -> Option<Refusal> {
        let replica = gate.replicas.replica(gate.group)?;
        let kind = if request.is_write() { Kind::Write } else { Kind::Read };
        let exceeds_share = || {
            let own = self.by_database.get(&request.database);
            own.is_some_and(|own| own.exceeds_share(LOCKED_SHARE, gate.config))
        };
        let mut queued = self.queued;
        if let Some(lock) = replica.state().locked_databases().get(&request.database) {
            if lock.owner == owner_of(request) || is_kill(request) {
                // These requests end the wait of all others, so they get twice the limits.
                queued = Queued { requests: queued.requests / 2, bytes: queued.bytes / 2 };
            } else if request.piece.is_none() && exceeds_share() {
                return Some(unqueued(kind, Refusal::of(Cause::DatabaseBusy)));
            }
        } else if kind == Kind::Write
            && exceeds_share()
            && gate.quotas.ledger.full_cache_in(request.database).is_some()
        {
            return Some(gate.stats.overloaded(kind));
        }
        gate.admit_arrival(kind, queued).err()
    }

    /// Lets a blocked command wait at a shard that this node leads.
    pub(in crate::worker) fn wait(
        &mut self,
        now: Monotonic,
        config: &WorkerConfig,
        group: GroupId,
        wait: &RedisWait,
        until: Monotonic,
        waiter: impl FnOnce() -> Waiter,
    ) -> Option<RequestResult> {
        let waits = &mut self.waits;
        if waits.is_full(wait.names.len()) {
            return Some(Err(Refusal::new(
                Code::Overloaded,
                "too many commands wait on this worker",
            )));
        }
        let keys = waits.insert(now, group, wait, until, waiter());
        // An element may have arrived since the command found none.
        if config.guards.has(NodeGuard::WaitsLookAtTheirKeys) {
            waits.handle_changed(keys);
        }
        self.due = true;
        None
    }

    /// The result of a request whose time has passed.
    pub(super) fn late_result(
        &self,
        now: Monotonic,
        config: &WorkerConfig,
        replicas: &Replicas,
        ledger: &mut Ledger,
        waiting: &Waiting,
    ) -> RequestResult {
        let holder = self
            .long
            .describe(now, replicas)
            .into_iter()
            .find(|it| it.database == waiting.request.database);
        // A committed flush always ends, and no client can stop it, so its database is not reported as busy.
        let awaits_flush =
            waiting.request.may_be_long && holder.as_ref().is_some_and(|it| it.is_flushing);
        if awaits_flush
            || waiting.is_running && config.guards.has(NodeGuard::LongProgramsAreInDoubt)
        {
            return Ok(
                RedisAnswer { ending: Some(Ending::Running(())), ..RedisAnswer::default() }.into()
            );
        }
        if holder.is_none()
            && let Some(quota) = waiting.awaited_quota
        {
            return Err(ledger.give_up(quota));
        }
        let detail = "the request's time passed while it waited for a lock, the disk, or its turn";
        let refusal = holder.map_or(Refusal::new(Code::Timeout, detail), |holder| {
            Refusal::of(Cause::DatabaseBusy).with_detail(holder.to_string())
        });
        Err(refusal.with_outcome(Outcome::NotApplied))
    }

    /// Advances the time, and returns the requests whose time has passed. `is_flushing`: a flush is under way on a full disk.
    pub(super) fn handle_tick(
        &mut self,
        now: Monotonic,
        config: &WorkerConfig,
        replicas: &Replicas,
        disk: &DiskAdmission,
        is_flushing: bool,
    ) -> VecDeque<Box<Waiting>> {
        self.exemptions.replies.handle_tick(now, is_flushing);
        let late =
            VecDeque::from_iter(self.queues.values_mut().flat_map(|queue| queue.handle_tick(now)));
        self.exemptions.handle_tick(config, replicas, disk);
        self.unswept.retain(|group| {
            let Ok(open) = replicas.get(*group) else { return false };
            if open.replica.may_sweep() {
                self.queues.entry(*group).or_default().sweeps = true;
            }
            open.replica.has_to_sweep()
        });
        let led = |database| {
            let group = write_back::group_of(database, config);
            Some((
                group,
                replicas
                    .replica(group)
                    .filter(|it| it.leads() && it.state().not_primary().is_none())?,
            ))
        };
        self.leader.handle_tick(|database| led(database).is_some());
        for (group, replica) in
            self.leader.trees.due(|_| true).iter().filter_map(|(tree, _)| led(tree.database))
        {
            self.queues.entry(group).or_default().sweeps |= replica.may_change_pages();
        }
        self.short_of_answers.retain(|group, since| {
            let Ok(open) = replicas.get(*group) else { return false };
            if abandoned_answers(&open.replica, now, *since).next().is_some() {
                self.queues.entry(*group).or_default().sweeps = true;
            }
            open.replica.lacks_memory_for_answers(config.retry_bytes_max)
        });
        self.due |= self.long.handle_tick(now) || !self.queues.is_empty();
        self.due |= self.counting.handle_tick();
        late
    }

    pub(crate) fn set_cluster(&mut self, cluster: ClusterId) {
        self.clock_id = u64::try_from(cluster.0 % u128::from(u64::MAX)).unwrap_or(0);
    }

    pub(in crate::worker) fn long_programs(
        &self,
        now: Monotonic,
        replicas: &Replicas,
    ) -> Vec<LongProgram> {
        self.long.describe(now, replicas)
    }

    /// How long the slow rounds and slices since the last call may have taken. On a busy machine, that is a multiple of their work.
    pub(crate) fn take_pause(&mut self) -> Duration {
        3 * std::mem::take(&mut self.long_work)
    }
}

/// The requests whose answers a shard discards, because it has lacked memory for answers `since` a time.
pub(super) fn abandoned_answers(
    replica: &Replica,
    now: Monotonic,
    since: Monotonic,
) -> impl Iterator<Item = (SessionId, u64)> {
    let age_ms = u64::try_from(ABANDONED_AFTER.as_millis()).unwrap_or(u64::MAX);
    let time = ShardTime(replica.state().shard_time(now).0.saturating_sub(age_ms));
    (now.since(since) >= ABANDONED_AFTER)
        .then(|| replica.state().large_answers_since(time))
        .into_iter()
        .flatten()
}
