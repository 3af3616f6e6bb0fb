//! Owns the Redis requests of a worker until they are answered: the queues, the rounds in the log, and the long programs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_redis::Leader;
use ringfort_replica::Replica;
use ringfort_request::quota::Quotas;
use ringfort_request::redis::RedisAnswer;
use ringfort_types::{GroupId, Monotonic, SessionId, ShardTime};

use super::bounds::ABANDONED_AFTER;
use super::counting;
use super::long::LongPrograms;
use super::queue::{Pause, Queue, Waiting};
use super::room::Exemptions;
use super::waits::Waits;
use crate::limits::WorkerLimits;
use crate::worker::admission::Queued;
use crate::worker::quotas::Ledger;

/// A round that is in the log.
pub(super) struct Proposed {
    pub(super) group: GroupId,
    pub(super) requests: Vec<(Waiting, RedisAnswer)>,
    /// The keys for which blocked commands may have to be woken.
    pub(super) keys: Vec<Bytes>,
}

pub(in crate::worker) struct Rounds {
    pub(super) queues: BTreeMap<GroupId, Queue>,
    /// A turn begins with this group, which an earlier turn did not reach.
    pub(super) first: GroupId,
    pub(super) proposed: BTreeMap<u64, Proposed>,
    pub(super) waits: Waits,
    /// The groups that may have pages to sweep. Each tick gives them a round, even without requests.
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
}

/// The requests whose answers a shard discards, because it has lacked memory for answers `since` a time.
pub(super) fn abandoned_answers(
    replica: &Replica,
    now: Monotonic,
    since: Monotonic,
) -> impl Iterator<Item = (SessionId, u64)> {
    let age_ms = u64::try_from(ABANDONED_AFTER.as_millis()).unwrap_or(u64::MAX);
    let time = ShardTime(replica.shard_time(now).0.saturating_sub(age_ms));
    (now.since(since) >= ABANDONED_AFTER)
        .then(|| replica.large_answers_since(time))
        .into_iter()
        .flatten()
}
