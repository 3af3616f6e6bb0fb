//! Decides how much each shard of this worker evicts from each cache, and gives the hands their turns.
//!
//! A cache with a hash tag has one shard, which evicts the whole excess. In any other cache, each shard *offers* its oldest keys, and the
//! oldest offers take the excess. All workers divide the excess in the same way, and each executes the parts of its own shards.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringfort_replica::{CacheProgress, Demand, Pressure};
use ringfort_types::{Monotonic, ShardId};

use super::account::Account;
use super::ledger::Ledger;
use super::reports::REPEAT_MAX;
use super::turn::Turn;
use crate::worker::Replicas;

/// How often the hands of a nearly full cache renew their offers while nothing has to be evicted.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// A cache far above its limit shrinks in steps this far apart. Without the reports of the others, each worker would evict too much.
const SHRINK_INTERVAL: Duration = Duration::from_millis(200);
/// A change of an offer's age by more than this is reported at once.
const AGE_TOLERANCE: Duration = Duration::from_micros(100);

/// A cache in one shard. The cache is named by the position of its account.
type Place = (usize, ShardId);

#[derive(Clone, Copy, Debug, Default)]
struct Task {
    wanted_bytes: u64,
    /// The number of ticks for which an eviction has waited to share an entry.
    ticks: u32,
}

#[derive(Debug, Default)]
pub(super) struct Evictions {
    tasks: BTreeMap<Place, Task>,
    /// The next turn begins after this place.
    last: Place,
}

impl Evictions {
    #[inline]
    pub(super) fn is_idle(&self) -> bool {
        self.tasks.is_empty()
    }

    /// Gives a hand a turn.
    pub(super) fn wake(&mut self, place: Place) {
        self.tasks.entry(place).or_default();
    }

    pub(super) fn handle_tick(
        &mut self,
        now: Monotonic,
        ledger: &mut Ledger,
        own: (&BTreeSet<ShardId>, &Replicas),
    ) {
        self.tasks.values_mut().for_each(|task| task.ticks = task.ticks.saturating_add(1));
        let caches = ledger.accounts.iter_mut().enumerate();
        for (position, account) in caches.filter(|(_, it)| it.quota.evicts() && it.is_crowded()) {
            let interval = match account.excess() {
                0 => IDLE_INTERVAL,
                _ if account.is_far_over() => SHRINK_INTERVAL,
                _ => Duration::ZERO,
            };
            if account.planned_at.is_none_or(|at| now.since(at) >= interval) {
                account.planned_at = Some(now);
                self.plan(now, (position, account), own);
            }
        }
    }

    fn plan(
        &mut self,
        now: Monotonic,
        (position, account): (usize, &Account),
        (led, replicas): (&BTreeSet<ShardId>, &Replicas),
    ) {
        let under_way = |shard| {
            let open = led.contains(&shard).then(|| replicas.of_shard(shard).ok())??;
            Some(open.replica.evicting_bytes(&account.quota.prefix))
        };
        for (shard, bytes) in divide(now, account, under_way) {
            self.tasks.entry((position, shard)).or_default().wanted_bytes = bytes;
        }
    }

    /// Lets the hands work. Returns whether another turn should follow at once.
    pub(super) fn poll(
        &mut self,
        turn: &mut Turn<'_>,
        ledger: &mut Ledger,
        led: &BTreeSet<ShardId>,
    ) -> bool {
        let (mut places, mut outdated) =
            (Vec::from_iter(self.tasks.keys().copied()), BTreeSet::new());
        let served = places.partition_point(|place| *place <= self.last);
        places.rotate_left(served);
        for place @ (position, shard) in places {
            let Some(mut task) = self.tasks.remove(&place).filter(|_| led.contains(&shard)) else {
                continue;
            };
            self.last = if turn.rows_left > 0 { place } else { self.last };
            let had_demand = task.wanted_bytes > 0;
            let Some(progress) = work(turn, ledger, place, &mut task) else { continue };
            let account = &mut ledger.accounts[position];
            // The shard got its part for an offer that no longer holds.
            if set_offer(turn.now, account, shard, progress)
                && had_demand
                && account.home.is_none()
                && !account.is_far_over()
            {
                outdated.insert(position);
            }
            if progress.is_busy || task.wanted_bytes > 0 {
                self.tasks.insert(place, task);
            }
        }
        for position in &outdated {
            self.plan(turn.now, (*position, &ledger.accounts[*position]), (led, turn.replicas));
        }
        !outdated.is_empty()
    }
}

/// Returns the bytes that each of this worker's shards has to evict. `under_way` gives what such a shard is evicting already, and `None`
/// for other shards.
pub(super) fn divide(
    now: Monotonic,
    account: &Account,
    under_way: impl Fn(ShardId) -> Option<u64>,
) -> Vec<(ShardId, u64)> {
    let filled = account.shares().filter(|(_, share)| share.figures.keys > 0);
    let mut offers = Vec::from_iter(filled.map(|(shard, share)| (shard, share, under_way(shard))));
    // A shard that is silent, or that does not keep its promise, must not block the cache.
    let is_stuck = account.pressure(now) == Pressure::Stuck;
    offers.retain(|(_, share, own)| {
        own.is_some() || !is_stuck && now.since(share.offered_at) < 2 * REPEAT_MAX
    });
    offers.sort_by_cached_key(|(_, share, _)| Reverse(share.age(now)));
    let mut left =
        account.excess().saturating_sub(offers.iter().filter_map(|(.., own)| *own).sum());
    let parts = offers.into_iter().filter_map(|(shard, share, own)| {
        let part = left.min(share.offered_bytes);
        left -= part;
        own.map(|_| (shard, part))
    });
    parts.collect()
}

/// Lets one hand work. `None` means that its replica is closed, or takes no proposal at the moment.
fn work(
    turn: &mut Turn<'_>,
    ledger: &Ledger,
    (position, shard): Place,
    task: &mut Task,
) -> Option<CacheProgress> {
    let (account, now) = (&ledger.accounts[position], turn.now);
    turn.with_replica(shard, |replica, engine, rows_left| {
        // With other definitions than the shard's, the worker may have an outdated limit.
        if replica.state().quotas().version != ledger.definitions.version {
            task.wanted_bytes = 0;
            return Ok(CacheProgress::default());
        }
        let excess = account.excess().saturating_sub(replica.evicting_bytes(&account.quota.prefix));
        let is_shared = account.home.is_none();
        let pressure = account.pressure(now).max(if is_shared || task.ticks > 1 {
            Pressure::Due
        } else {
            Pressure::Low
        });
        let bytes = if is_shared { excess.min(task.wanted_bytes) } else { excess };
        let demand =
            Demand { bytes, pressure, ends_with_lap: is_shared && pressure < Pressure::Stuck };
        let progress = replica.upkeep().work_on_cache(engine, now, position, demand, rows_left)?;
        let ticks = if progress.wanted_bytes < bytes { 0 } else { task.ticks };
        *task = Task { wanted_bytes: progress.wanted_bytes, ticks };
        Ok(progress)
    })
}

/// Returns whether the offer has begun, has ended, or has got another cutoff.
fn set_offer(
    now: Monotonic,
    account: &mut Account,
    shard: ShardId,
    progress: CacheProgress,
) -> bool {
    let Some(share) = account.share_mut(shard) else { return false };
    // A hand without a cutoff claims the oldest keys, so that other shards do not evict young keys while it samples.
    let age =
        progress.offer.and_then(|it| it.cutoff).map_or(Duration::MAX, |cutoff| now.since(cutoff));
    let bytes = progress.offer.map_or(0, |it| it.bytes);
    let has_changed =
        share.age(now).abs_diff(age) > AGE_TOLERANCE || (bytes == 0) != (share.offered_bytes == 0);
    (share.offered_bytes, share.offered_age, share.offered_at) = (bytes, age, now);
    if has_changed {
        account.mark_unreported(shard, u64::MAX);
    }
    has_changed
}
