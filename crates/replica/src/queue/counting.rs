//! Keeps the [count of delayed messages](crate::delays) of a stream true: reads advance it in bounded steps, and commands adjust it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::page::{Key, Tree};
use super::{Queue, SEARCH_MAX};
use crate::delays::DelayCount;
use crate::layout;
use crate::machine::MachineError;
use crate::messages::{self, Parked};

/// No delayed message has this place or a later one.
const END: Key = (Parked::DEAD, 0);
/// If groups have cancelled many messages, each message needs a search in their schedules. These groups then share so many leaves of a step.
const SEARCHED_LEAVES: usize = 8;
/// So many entries of a schedule, and so many searches in one, take about as long as the read of a small record.
const ENTRIES_PER_WORK: u64 = 128;
const SEARCHES_PER_WORK: u64 = 4;

/// The steps of reads. All groups are loaded.
impl Queue<'_> {
    /// Brings a count closer to the present. Returns whether it has exactly the messages whose delay has not ended.
    pub(super) fn advance_count(
        &mut self,
        count: &mut DelayCount,
        work: &mut u64,
    ) -> Result<bool, MachineError> {
        let from = (self.at.now.0 + 1, 0);
        let starts = (0..self.groups.len()).map(|group| self.counted_start(group));
        let starts = BTreeSet::from_iter(starts.chain([0]));
        let empty = DelayCount {
            generation: self.stream.generation,
            places: from..from,
            from_id: BTreeMap::from_iter(starts.iter().map(|start| (*start, 0))),
            ..DelayCount::default()
        };
        count.from_id.retain(|start, _| starts.contains(start));
        let known = count.places.start;
        if count.generation != empty.generation
            || count.from_id.len() < starts.len()
            || count.places.end <= from
        {
            *count = empty;
        } else if known < from {
            count.places.start = self.count_run(count, known..from, -1, work)?;
        } else if from < known {
            // The time stamp of another leader has set the clock back.
            let is_whole = self.count_run(count, from..known, 1, work)? == known;
            count.places.start = from;
            count.searched.clear();
            if !is_whole {
                *count = empty;
            }
        }
        if count.places.start == from && count.places.end < END {
            let rest = count.places.end..END;
            count.places.end = self.count_run(count, rest, 1, work)?;
        }
        Ok(count.places == (from..END))
    }

    /// The number of a group's messages in a count.
    pub(super) fn delayed_of(&self, group: usize, count: &DelayCount) -> u64 {
        let stored = count.from_id.get(&self.counted_start(group)).copied().unwrap_or(0);
        stored.saturating_sub(count.cancelled.get(&self.groups[group].name).copied().unwrap_or(0))
    }

    /// Passes some due messages that are not meant for a group. Returns whether [`Self::first_ready`] is meant for the group now.
    pub(super) fn advance_search(
        &mut self,
        group: usize,
        count: &mut DelayCount,
        work: &mut u64,
    ) -> Result<bool, MachineError> {
        let Some((place, id)) = self.first_ready(group, count)? else { return Ok(true) };
        if self.is_owed(group, id)? {
            return Ok(true);
        }
        let (entries, end) = self.run(place..count.places.start, work)?;
        let cancelled = self.cancelled_among(group, &entries, work)?;
        let start = self.record(group).rules().start;
        let foreign = entries.iter().take_while(|(_, id)| *id < start || cancelled.contains(id));
        let passed = foreign.count();
        if let Some((_, id)) = entries[..passed].last() {
            count.searched.insert(self.groups[group].name.to_vec().into(), *id);
        }
        Ok(passed < entries.len() || end == count.places.start)
    }

    /// The first message whose delay has ended, and which neither the group's claims nor the search have passed.
    pub(super) fn first_ready(
        &mut self,
        group: usize,
        count: &DelayCount,
    ) -> Result<Option<(Key, u64)>, MachineError> {
        let mut from = (0, self.record(group).turn + 1);
        // A turn changes the place of a message, but not the order of the messages.
        if let Some(&id) = count.searched.get(&self.groups[group].name)
            && let Some(delay) = self.parked(None, id)?
        {
            let (major, minor) = delay.place(id);
            from = from.max((major, minor + 1));
        }
        Ok(self.scheduled(None, from)?.filter(|(place, _)| *place < count.places.start))
    }

    /// Groups that start before the oldest message share the count of all messages.
    fn counted_start(&self, group: usize) -> u64 {
        let start = self.record(group).rules().start;
        if start > self.stream.first { start } else { 0 }
    }

    /// Adds or subtracts the first messages in a range of places. Returns the place that it has reached.
    fn count_run(
        &mut self,
        count: &mut DelayCount,
        places: Range<Key>,
        sign: i64,
        work: &mut u64,
    ) -> Result<Key, MachineError> {
        let (entries, end) = self.run(places, work)?;
        for (_, id) in &entries {
            count.add(*id, sign);
        }
        for group in 0..self.groups.len() {
            for _ in self.cancelled_among(group, &entries, work)? {
                count.add_cancelled(&self.groups[group].name, sign);
            }
        }
        Ok(end)
    }

    fn run(
        &mut self,
        places: Range<Key>,
        work: &mut u64,
    ) -> Result<(Vec<(Key, u64)>, Key), MachineError> {
        let searched = self.groups.iter().filter(|it| it.record.cancelled > SEARCH_MAX as u64);
        let leaves_max = SEARCHED_LEAVES.checked_div(searched.count()).unwrap_or(usize::MAX).max(1);
        let (mut pages, trees) = self.trees(None);
        let (entries, end) = pages.run(trees.schedule.as_ref(), places, leaves_max)?;
        *work += entries.len() as u64 / ENTRIES_PER_WORK;
        Ok((entries, end))
    }

    /// The ids of those entries of the stream's schedule that a group has cancelled.
    fn cancelled_among(
        &mut self,
        group: usize,
        entries: &[(Key, u64)],
        work: &mut u64,
    ) -> Result<BTreeSet<u64>, MachineError> {
        if self.record(group).cancelled == 0 {
            return Ok(BTreeSet::new());
        }
        let mut ids = BTreeSet::from_iter(entries.iter().map(|(_, id)| *id));
        let (mut next_mark, mut searches, mut result) = (0, 0, Ok(()));
        ids.retain(|&id| {
            if next_mark < id {
                searches += 1;
                match self.scheduled(Some(group), (0, id)) {
                    Ok(Some(((0, mark), _))) => next_mark = mark,
                    Ok(_) => next_mark = u64::MAX,
                    // A preview goes on, so that it finds all pages that it lacks.
                    Err(error) => result = Err(error),
                }
            }
            next_mark == id
        });
        *work += searches / SEARCHES_PER_WORK;
        result.map(|()| ids)
    }
}

/// What commands do for a count. They load no group for it, because the count must have no influence on the stored state.
impl Queue<'_> {
    /// Has the changes of this command adjust a count.
    pub(crate) fn lend_count(&mut self, count: Option<DelayCount>) {
        self.delays = count.filter(|count| count.generation == self.stream.generation);
    }

    /// Returns the lent count, unless it is no longer worth keeping.
    pub(crate) fn return_count(&mut self) -> Option<DelayCount> {
        let count = self.delays.take()?;
        let mut count = self.worth_keeping(count)?;
        count.searched.retain(|group, _| self.stream.groups.contains(group));
        // A group that starts at the end has no messages yet, so it needs no new count.
        let starts = self.groups.iter().map(|group| group.record.rules().start);
        for start in starts.filter(|start| *start > self.stream.last) {
            count.from_id.insert(start, 0);
        }
        Some(count)
    }

    /// A schedule of one page is counted in one step.
    pub(super) fn worth_keeping(&self, count: DelayCount) -> Option<DelayCount> {
        self.stream.schedule.as_ref().is_some_and(Tree::has_pages).then_some(count)
    }

    /// Adjusts the lent count for a record that is parked or removed. A cancellation counts while both its mark and its message exist.
    pub(super) fn adjust_count(
        &mut self,
        group: Option<usize>,
        id: u64,
        parked: &Parked,
        change: i64,
    ) -> Result<(), MachineError> {
        let Some(mut count) = self.delays.take() else { return Ok(()) };
        match group {
            None if count.places.contains(&parked.place(id)) => {
                count.add(id, change);
                // A message that is added is new, and has no marks.
                for group in Vec::from_iter(count.cancelled.keys().filter(|_| change < 0).cloned())
                {
                    let key = layout::parked_key(self.stream.generation, id, &group, self.name);
                    let mark = self.records.get(&key)?.unwrap_or_default();
                    if messages::decode::<Parked>(&mark)?.is_cancelled {
                        count.add_cancelled(&group, change);
                    }
                }
            }
            // The append was stamped before the latest read, so it may lie among the messages that a search has passed.
            None if change > 0 && parked.turn == 0 && parked.place(id) < count.places.start => {
                count.searched.clear();
            }
            Some(group) if parked.is_cancelled => {
                let place = self.parked(None, id)?.map(|delay| delay.place(id));
                if place.is_some_and(|place| count.places.contains(&place)) {
                    count.add_cancelled(&self.groups[group].name, change);
                }
            }
            _ => {}
        }
        self.delays = Some(count);
        Ok(())
    }
}
