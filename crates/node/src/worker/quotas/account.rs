//! The usage of one quota in all shards, as far as a worker knows it, and the rule by which that quota admits growth.

use std::collections::BTreeSet;
use std::time::Duration;

use ringfort_replica::Pressure;
use ringfort_request::quota::{FREE_SHARE, Quota, QuotaStatus, Unevictable};
use ringfort_request::{Refusal, UsageFigures};
use ringfort_types::{Key, Monotonic, ShardId};

/// One write may add at most this fraction of a cache, so that it cannot empty the cache.
const WRITE_SHARE: u64 = 8;
/// A cache is stuck when writes have waited this long.
const STUCK_AFTER: Duration = Duration::from_millis(500);
/// A cache is reported as blocked when it has stayed at its limit for this long without shrinking.
const BLOCKED_AFTER: Duration = Duration::from_secs(10);
/// A worker says for this long that it has evicted keys, in each of its reports.
const EVICTING_FOR: Duration = Duration::from_secs(60);
/// Such a report holds for two repetitions.
const EVICTING_HEARD_FOR: Duration = Duration::from_secs(10);
/// By how much Redis programs that work off a full quota may let the quota grow.
const DRAIN_BYTES_MAX: u64 = 8 << 20;
/// Half of that allowance is kept for programs that grow by at most this much, such as the claim of a job.
const SMALL_DRAIN_BYTES: u64 = 16 << 10;
/// No true figure of a shard is larger. The bound keeps sums from overflowing.
const FIGURE_MAX: u64 = 1 << 46;

/// Whether a quota has room for a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::worker) enum Verdict {
    Admit,
    /// Evictions or unfinished writes may soon leave room in the quota with this id.
    Wait(u64),
    Refuse(Refusal),
}

/// What is known about the quota in one shard.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Share {
    pub(super) figures: UsageFigures,
    /// The bytes that the shard offers for eviction. At the time `offered_at`, none of those keys had been used for `offered_age`.
    pub(super) offered_bytes: u64,
    pub(super) offered_age: Duration,
    pub(super) offered_at: Monotonic,
    pub(super) is_unreported: bool,
}

impl Share {
    pub(super) fn age(&self, now: Monotonic) -> Duration {
        self.offered_age.saturating_add(now.since(self.offered_at))
    }
}

#[derive(Debug, Default)]
pub(super) struct Account {
    pub(super) quota: Quota,
    /// Names the quota between workers.
    pub(super) id: u64,
    pub(super) home: Option<ShardId>,
    /// One share for each shard, or only that of the home.
    shares: Vec<Share>,
    /// The sums of the shares.
    pub(super) used: u64,
    keys: u64,
    /// The growth that this worker has admitted, and that has not been applied.
    pub(super) charged: u64,
    /// The keys with whose removal a charged command has paid for its growth.
    pub(super) spent: BTreeSet<Key>,
    /// The growth that was admitted beyond the limit, so that the quota can be worked off.
    drained: u64,
    /// The bytes that this worker has evicted, and those that it has admitted, since the cache exceeded its limit.
    overfull: (u64, u64),
    /// Since when writes have waited for evictions.
    blocked_since: Option<Monotonic>,
    /// Since when the cache has been at its limit without shrinking.
    full_since: Option<Monotonic>,
    pub(super) refused: u64,
    evicted_keys: u64,
    /// That number at the last tick that saw it grow, and the time of that tick.
    last_eviction: (u64, Option<Monotonic>),
    /// When another worker last reported that it evicts.
    pub(super) eviction_heard_at: Option<Monotonic>,
    /// The shards whose shares the next report has, the change of their bytes, and the time of the last report.
    pub(super) unreported: Vec<ShardId>,
    pub(super) unreported_bytes: u64,
    pub(super) reported_at: Monotonic,
    /// When evictions were last divided among the shards.
    pub(super) planned_at: Option<Monotonic>,
}

impl Account {
    pub(super) fn new(quota: &Quota, shards: u32) -> Self {
        let (home, id) = (quota.home(shards), xxhash_rust::xxh3::xxh3_64(&quota.prefix));
        let shares = vec![Share::default(); home.map_or(shards as usize, |_| 1)];
        Self { quota: quota.clone(), id, home, shares, ..Self::default() }
    }

    pub(super) fn shares(&self) -> impl Iterator<Item = (ShardId, &Share)> {
        (self.home.unwrap_or_default().0..).map(ShardId).zip(&self.shares)
    }

    pub(super) fn share_mut(&mut self, shard: ShardId) -> Option<&mut Share> {
        self.shares.get_mut(shard.0.checked_sub(self.home.unwrap_or_default().0)? as usize)
    }

    /// Takes the figures of a shard unless newer ones are known. Returns by how many bytes they differ.
    pub(super) fn update(&mut self, shard: ShardId, new: UsageFigures) -> u64 {
        let Some(share) = self.share_mut(shard).filter(|it| it.figures.index <= new.index) else {
            return 0;
        };
        let new = UsageFigures {
            bytes: new.bytes.min(FIGURE_MAX),
            keys: new.keys.min(FIGURE_MAX),
            stream_bytes: new.stream_bytes.min(FIGURE_MAX),
            ..new
        };
        let old = std::mem::replace(&mut share.figures, new);
        (self.used, self.keys) =
            (self.used - old.bytes + new.bytes, self.keys - old.keys + new.keys);
        if self.used < self.limit() {
            (self.drained, self.overfull, self.blocked_since) = (0, (0, 0), None);
        }
        self.full_since.take_if(|_| new.bytes < old.bytes);
        old.bytes.abs_diff(new.bytes)
    }

    pub(super) fn handle_tick(&mut self, now: Monotonic) {
        let is_full = self.quota.evicts() && self.used >= self.limit();
        self.full_since = is_full.then(|| self.full_since.unwrap_or(now));
        if self.evicted_keys > self.last_eviction.0 {
            self.last_eviction = (self.evicted_keys, Some(now));
        }
    }

    /// Whether this worker has evicted keys recently.
    pub(super) fn is_evicting(&self, now: Monotonic) -> bool {
        self.last_eviction.1.is_some_and(|at| now.since(at) < EVICTING_FOR)
    }

    pub(super) fn handle_evicted(&mut self, keys: u64, bytes: u64) {
        (self.evicted_keys, self.blocked_since) = (self.evicted_keys + keys, None);
        self.overfull.0 =
            (self.overfull.0 + bytes).min(2 * self.overfull.1 + self.limit() / WRITE_SHARE);
    }

    /// Has the share of a shard reported. The larger its change, the sooner that happens.
    pub(super) fn mark_unreported(&mut self, shard: ShardId, change: u64) {
        self.unreported_bytes = self.unreported_bytes.saturating_add(change);
        if self.share_mut(shard).is_some_and(|it| !std::mem::replace(&mut it.is_unreported, true)) {
            self.unreported.push(shard);
        }
    }

    #[inline]
    pub(super) fn limit(&self) -> u64 {
        self.quota.enforced_limit().unwrap_or(u64::MAX)
    }

    /// Whether the limit is near enough to look for keys to evict, and to report promptly.
    pub(super) fn is_crowded(&self) -> bool {
        self.used >= self.limit() / 4 * 3
    }

    /// Whether the usage exceeds the limit by more than writes explain, as after a restore or with a lowered limit.
    pub(super) fn is_far_over(&self) -> bool {
        self.used.saturating_sub(self.limit()) > self.limit() / 4
    }

    /// The bytes that have to be evicted.
    pub(super) fn excess(&self) -> u64 {
        self.used.saturating_sub(self.limit() - self.limit() / FREE_SHARE)
    }

    pub(super) fn pressure(&self, now: Monotonic) -> Pressure {
        match self.blocked_since {
            _ if self.excess() < self.limit() / FREE_SHARE / 2 => Pressure::Low,
            Some(since) if now.since(since) >= STUCK_AFTER => Pressure::Stuck,
            _ => Pressure::High,
        }
    }

    /// Whether this is a cache that admits no growth until keys are evicted.
    ///
    /// A cache above its limit admits half as much as it evicts. So writes go on while the cache shrinks to a lowered limit.
    pub(super) fn awaits_eviction(&self) -> bool {
        self.quota.evicts()
            && self.keys > 0
            && self.used + self.charged >= self.limit()
            && self.overfull.0 <= 2 * self.overfull.1
    }

    /// Whether this much growth fits without any doubt.
    #[inline]
    pub(super) fn has_room(&self, growth: u64) -> bool {
        self.has_room_after(0, growth)
    }

    #[inline]
    pub(super) fn has_room_after(&self, freed: u64, growth: u64) -> bool {
        (self.used + self.charged + growth).saturating_sub(freed) <= self.limit()
            && !self.is_too_large(growth)
    }

    pub(super) fn is_too_large(&self, growth: u64) -> bool {
        self.quota.evicts() && growth > self.limit() / WRITE_SHARE
    }

    /// `is_draining` says whether the write is a Redis program that works off the quota's data.
    pub(super) fn judge(&mut self, now: Monotonic, growth: u64, is_draining: bool) -> Verdict {
        let allowance = DRAIN_BYTES_MAX / if growth > SMALL_DRAIN_BYTES { 2 } else { 1 };
        if growth == 0 || self.has_room(growth) {
            Verdict::Admit
        } else if self.is_too_large(growth) {
            Verdict::Refuse(self.refusal(growth))
        } else if self.awaits_eviction() {
            self.blocked_since = self.blocked_since.or((self.used >= self.limit()).then_some(now));
            Verdict::Wait(self.id)
        } else if self.quota.evicts() && self.keys > 0
            || is_draining && self.drained + growth <= allowance
        {
            Verdict::Admit
        } else if self.used + growth <= self.limit() {
            Verdict::Wait(self.id)
        } else {
            Verdict::Refuse(self.refusal(growth))
        }
    }

    /// Counts an admitted write that replaces `old` bytes by `new` bytes, and returns its growth.
    pub(super) fn charge(&mut self, old: u64, new: u64) -> u64 {
        let growth = new.saturating_sub(old);
        self.charged += growth;
        if self.used + self.charged > self.limit() {
            self.drained = (self.drained + new).saturating_sub(old);
            self.overfull.1 += growth;
        }
        growth
    }

    pub(super) fn refusal(&self, growth: u64) -> Refusal {
        let (used, limit) = (self.used, self.limit());
        let remedy = match &self.quota {
            _ if self.is_too_large(growth) => {
                "one write may add at most an eighth of a cache, so write less at once or raise the limit"
            }
            quota if quota.is_cache && quota.is_paused => {
                "the cache is paused and evicts nothing, so resume it"
            }
            quota if quota.is_cache && self.keys == 0 => {
                "a cache does not evict streams, so remove messages or raise the limit"
            }
            quota if quota.is_cache => {
                "the cache is still shrinking to its limit, so try again or raise the limit"
            }
            _ => "delete data, or raise the limit",
        };
        self.quota.refusal(&format!(
            "uses {used} of {limit} bytes, and the write needs {growth} more; {remedy} with `ringfort quota set`"
        ))
    }

    fn stream_bytes(&self) -> u64 {
        // A leader of version 0.4.0 does not report its streams, but they are all that a shard without keys has.
        let of_shard = |it: &UsageFigures| if it.keys == 0 { it.bytes } else { it.stream_bytes };
        self.shares.iter().map(|share| of_shard(&share.figures)).sum()
    }

    fn blocked_by(&self, now: Monotonic) -> Option<Unevictable> {
        if self.quota.evicts() && self.stream_bytes() > self.limit() - self.limit() / WRITE_SHARE {
            return Some(Unevictable::Streams);
        }
        self.full_since.filter(|it| now.since(*it) >= BLOCKED_AFTER).map(|_| Unevictable::HeldKeys)
    }

    /// `is_silent` says whether the reports of a shard have stopped.
    pub(super) fn status(
        &self,
        now: Monotonic,
        is_silent: impl Fn(ShardId) -> bool,
    ) -> QuotaStatus {
        QuotaStatus {
            quota: self.quota.clone(),
            used_bytes: self.used,
            stream_bytes: self.stream_bytes(),
            keys: self.keys,
            is_counted: self.shares.iter().all(|share| share.figures.is_counted),
            is_stale: self.shares().any(|(shard, _)| is_silent(shard)),
            blocked_by: self.blocked_by(now),
            is_evicting: self.is_evicting(now)
                || self.eviction_heard_at.is_some_and(|at| now.since(at) < EVICTING_HEARD_FOR),
            refused: self.refused,
            evicted_keys: self.evicted_keys,
        }
    }
}
