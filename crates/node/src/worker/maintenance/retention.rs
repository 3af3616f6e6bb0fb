//! Decides how much history each shard keeps, and has leaders trim it.
//!
//! The replicas of a worker share one budget: the largest histories are cut to the same size. While a node of a shard lacks room for as much
//! again, or for a refused put that would fit without the history, the budget is halved each second. So history goes before keys are
//! evicted or refused. Otherwise, what long Redis programs have added lately does not count.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfort_replica::Replica;
use ringfort_types::{GroupId, Monotonic};

use crate::worker::Stores;
use crate::worker::admission::Shard;

const SURVEY_EVERY: Duration = Duration::from_millis(200);
/// The time between two changes of the budget, and before a command that has had no effect is repeated.
const PAUSE: Duration = Duration::from_secs(1);
/// Lack of room leaves this much, so that watchers who keep up see deletes.
const SQUEEZED_BYTES_MIN: u64 = 1 << 20;
/// History takes at most this fraction of the memory, if that holds the data.
const MEMORY_SHARE: u64 = 8;

#[derive(Debug, Default)]
pub(in crate::worker) struct Retention {
    due: Monotonic,
    /// How often the budget is halved, and when that was last decided.
    halvings: u32,
    decided: Monotonic,
    /// The groups that were asked to trim, each with its floor and the time.
    asked: BTreeMap<GroupId, (u64, Monotonic)>,
    fetches: BTreeMap<GroupId, u8>,
    /// The number of trims that this worker has asked for.
    pub(in crate::worker) trims: u64,
    /// The size that each history may reach, whatever the sizes of the other histories.
    pub(in crate::worker) share_bytes: u64,
    /// The size that a history can reach before it is trimmed, if all histories go on growing as they have.
    pub(in crate::worker) reach_bytes: u64,
    /// The size to which the largest histories would be cut if a node lacked room now.
    pub(in crate::worker) halved_bytes_max: u64,
}

impl Retention {
    /// Has leaders trim the histories that are too large, if a survey is due.
    pub(in crate::worker) fn handle_tick(&mut self, now: Monotonic, stores: &mut Stores<'_>) {
        if now < self.due {
            return;
        }
        let size_of = |group: &GroupId| {
            Some((stores.replicas.get(*group).ok()?.replica.state().history_bytes(), *group))
                .filter(|(bytes, _)| *bytes > 0)
        };
        let mut sizes: Vec<_> = stores.replicas.groups().iter().filter_map(size_of).collect();
        let (budget, squeezed) = self.budgets(now, stores, &sizes);
        self.share_bytes = budget / stores.replicas.groups().len().max(1) as u64;
        sizes.sort_unstable();
        self.halved_bytes_max = level(sizes.iter().map(|(bytes, _)| *bytes), squeezed);
        let has_room = self.halvings == 0;
        let spared = |replica: &Replica| {
            if has_room { replica.state().spared_history_bytes(now) } else { 0 }
        };
        for (bytes, group) in &mut sizes {
            *bytes -= stores.replicas.get(*group).map_or(0, |open| spared(&open.replica));
        }
        sizes.sort_unstable();
        let bytes_max = level(sizes.iter().map(|(bytes, _)| *bytes), budget);
        self.reach_bytes = reach(sizes.iter().map(|(bytes, _)| *bytes), budget);
        // A shard that is far too large needs several commands.
        let is_urgent =
            sizes.last().is_some_and(|(bytes, _)| *bytes > bytes_max.saturating_add(bytes_max / 4));
        self.due = if is_urgent { now } else { now + SURVEY_EVERY };
        self.asked.retain(|_, (_, at)| now.since(*at) < PAUSE);
        if stores.disk.is_exhausted() {
            return;
        }
        for (_, group) in sizes {
            let (asked, age_max) = (&mut self.asked, stores.config.history.age_max);
            let fetches = self.fetches.entry(group).or_default();
            let trimmed = stores.replicas.update(group, |open, engine| {
                let floor = open.replica.state().history_floor();
                let is_under_way = asked.get(&group).is_some_and(|(before, _)| *before == floor)
                    && !open.replica.proposals().is_trim_refused();
                (!is_under_way).then(|| {
                    // A trim goes an eighth below its limit.
                    let bytes_max = bytes_max.saturating_add(spared(&open.replica) * 8 / 7);
                    let mut upkeep = open.replica.upkeep();
                    (floor, upkeep.trim_history(engine, now, bytes_max, age_max, fetches))
                })
            });
            match trimmed.ok().flatten() {
                Some((floor, Ok(true))) => {
                    asked.insert(group, (floor, now));
                    self.trims += 1;
                    stores.replicas.mark_dirty(group);
                }
                Some((_, Err(error))) => drop(stores.close(group, &error)),
                Some((_, Ok(false))) | None => {}
            }
        }
    }

    /// The bytes for all histories of a worker, which have these sizes: now, and after a lack of room.
    fn budgets(
        &mut self,
        now: Monotonic,
        stores: &Stores<'_>,
        sizes: &[(u64, GroupId)],
    ) -> (u64, u64) {
        let memory = Some(stores.disk.memory.limit())
            .filter(|limit| *limit > 0 && stores.disk.memory.holds_data());
        let whole = stores
            .config
            .history
            .bytes_max
            .min(memory.map_or(u64::MAX, |limit| limit / MEMORY_SHARE))
            / u64::from(stores.config.workers);
        let least = whole.min(SQUEEZED_BYTES_MIN);
        let total: u64 = sizes.iter().map(|(bytes, _)| bytes).sum();
        // A lack of room halves the budget until the budget is below the present size.
        let squeezing = (whole / total.max(1)).max(1).ilog2() + 1;
        if now.since(self.decided) >= PAUSE {
            let refused = stores.disk.peers.needed(now).max(stores.disk.memory.peers.needed(now));
            // All workers share the room that this worker frees.
            let freed = total.saturating_sub(least) / u64::from(stores.config.workers);
            let lacks_room = |(_, group): &(u64, GroupId)| {
                let shard = Shard::of(stores.config, stores.disk, stores.replicas, *group);
                shard.lacks_room(total)
                    || shard.lacks_room(refused) && !shard.lacks_room(refused.saturating_sub(freed))
            };
            let halvings = match total > least && sizes.iter().any(lacks_room) {
                true => squeezing,
                false => self.halvings.saturating_sub(1),
            };
            (self.halvings, self.decided) = (halvings, now);
        }
        let after = |halvings| whole.unbounded_shr(halvings).max(least);
        (after(self.halvings), after(squeezing))
    }
}

/// The size to which the largest of some ascending sizes have to be cut, so that their sum is within a budget.
fn level(sizes: impl ExactSizeIterator<Item = u64>, mut budget: u64) -> u64 {
    for (others, size) in (1..=sizes.len() as u64).rev().zip(sizes) {
        if size > budget / others {
            return budget / others;
        }
        budget -= size;
    }
    u64::MAX
}

/// The size that a history can reach before it is cut, if the histories have these ascending sizes.
fn reach(sizes: impl ExactSizeIterator<Item = u64> + Clone, budget: u64) -> u64 {
    let (total, largest) = (sizes.clone().sum::<u64>(), sizes.clone().max().unwrap_or(0));
    let Some(free) = budget.checked_sub(total) else { return level(sizes, budget) };
    // Either all histories grow in proportion, or one of them takes the free part before the next survey.
    let grown = u128::from(largest) * u128::from(budget) / u128::from(total.max(1));
    u64::try_from(grown).unwrap_or(budget).max(free)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_reach_of_a_history_is_known_before_the_budget_is_used_up() {
        let reach = |sizes: &[u64]| super::reach(sizes.iter().copied(), 1000);
        assert_eq!([reach(&[]), reach(&[900]), reach(&[1; 4])], [1000, 1000, 996]);
        assert_eq!([reach(&[240; 4]), reach(&[300; 4])], [250, 250]);
    }

    #[test]
    fn small_histories_are_spared() {
        let level = |budget| super::level([1, 10, 100, 200].into_iter(), budget);
        assert_eq!([311, 310, 111, 8, 0].map(level), [u64::MAX, 199, 50, 2, 0]);
    }
}
