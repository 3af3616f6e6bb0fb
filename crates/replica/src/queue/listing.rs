//! Lists the messages that a group has in one state, a page at a time.

use ringfort_request::{GroupCursor, GroupListing, GroupPage, JobState, MESSAGES_MAX, Message};

use super::Queue;
use super::page::Key;
use crate::machine::MachineError;
use crate::messages::{Parked, Pending};

/// The most messages that a page passes without listing them.
const PASSED_MAX: usize = 1000;
/// In the backlog, the first part of the places of the messages without a delay. These messages follow the delayed ones.
const PLAIN: u64 = u64::MAX;

/// The next place of a listing, and the message at that place if the listing includes it. `None` is the end of the listing.
type Next = Option<(Key, Option<Message>)>;

impl Queue<'_> {
    pub(crate) fn list(
        &mut self,
        state: JobState,
        page: &GroupPage,
        limit: u32,
    ) -> Result<GroupListing, MachineError> {
        let mut listing = GroupListing { stream: self.state(), ..GroupListing::default() };
        let Some(group) = self.group(&page.group)? else { return Ok(listing) };
        listing.group = Some(self.counts(group));
        let (mut after, mut passed) = ((page.after_time, page.after), 0);
        if state == JobState::Backlog && (1..PLAIN).contains(&after.0) {
            // The claims of other groups give turns to delayed messages, which changes their places but not their order.
            after = self.parked(None, after.1)?.map_or((0, 0), |delay| delay.place(after.1));
        }
        loop {
            let from = (after.0, after.1.saturating_add(1));
            let next = match state {
                JobState::Backlog => self.next_of_backlog(group, from)?,
                JobState::Delayed => self.next_delayed(group, from.max((self.at.now.0 + 1, 0)))?,
                JobState::Pending => self.next_leased(group, from.1..u64::MAX, false),
                JobState::Waiting => self.next_waiting(group, from.max((1, 0)))?,
                JobState::Dead => self.next_dead(group, from.1)?,
            };
            let Some((place, item)) = next else { return Ok(listing) };
            let is_full =
                item.is_some() && listing.items.len() >= limit.clamp(1, MESSAGES_MAX) as usize;
            if is_full || passed >= PASSED_MAX {
                listing.next = Some(GroupCursor { time: after.0, id: after.1 });
                return Ok(listing);
            }
            (after, passed) = (place, passed + usize::from(item.is_none()));
            listing.items.extend(item);
        }
    }

    /// Whether a delayed message is meant for the group.
    pub(super) fn is_owed(&mut self, group: usize, id: u64) -> Result<bool, MachineError> {
        Ok(id >= self.record(group).rules().start && !self.is_cancelled(group, id)?)
    }

    fn next_of_backlog(&mut self, group: usize, from: Key) -> Result<Next, MachineError> {
        let delayed = self.next_delayed(group, from.max((0, self.record(group).turn + 1)))?;
        if delayed.as_ref().is_some_and(|((due, _), _)| *due <= self.at.now.0) {
            return Ok(delayed);
        }
        let Some(first) = self.next_plain(group)? else { return Ok(None) };
        let (mut pages, trees) = self.trees(None);
        let id = pages.skip(trees.skipped.as_ref(), from.max((PLAIN, first)).1)?;
        if id > self.stream.last {
            return Ok(None);
        }
        Ok(Some(((PLAIN, id), self.message(id)?.map(|_| Message { id, ..Message::default() }))))
    }

    fn next_delayed(&mut self, group: usize, from: Key) -> Result<Next, MachineError> {
        let Some((place, id)) = self.scheduled(None, from)? else { return Ok(None) };
        let is_owed = self.is_owed(group, id)?;
        let item = Message { id, delay_ms: self.time_until(place.0), ..Message::default() };
        Ok(Some((place, is_owed.then_some(item))))
    }

    /// The first message in the group's record whose id is in `ids`. A message has died there if the lease of its last delivery has ended.
    fn next_leased(&self, group: usize, ids: std::ops::Range<u64>, has_died: bool) -> Next {
        let record = self.record(group);
        let later =
            &record.pending[record.pending.partition_point(|pending| pending.id < ids.start)..];
        let mut within = later.iter().take_while(|pending| pending.id < ids.end);
        let pending = within.find(|pending| self.has_died(group, pending) == has_died)?;
        Some(((0, pending.id), Some(self.leased(group, pending))))
    }

    /// A message in the group's record, as a listing shows it.
    pub(super) fn leased(&self, group: usize, pending: &Pending) -> Message {
        let has_failure = self.has_died(group, pending) && self.at.has_job_errors();
        Message {
            id: pending.id,
            deliveries: pending.deliveries,
            lease_ms: self.time_until(pending.due),
            failure: has_failure.then(|| self.record(group).lapse(pending)),
            ..Message::default()
        }
    }

    fn next_waiting(&mut self, group: usize, from: Key) -> Result<Next, MachineError> {
        let next = self.scheduled(Some(group), from)?.filter(|(place, _)| place.0 < Parked::DEAD);
        let Some((place, id)) = next else { return Ok(None) };
        let item = Message { delay_ms: self.time_until(place.0), ..self.failed(group, id)? };
        Ok(Some((place, Some(item))))
    }

    fn next_dead(&mut self, group: usize, from: u64) -> Result<Next, MachineError> {
        let parked = self.scheduled(Some(group), (Parked::DEAD, from))?.map(|(_, id)| id);
        match (self.next_leased(group, from..parked.unwrap_or(u64::MAX), true), parked) {
            (None, Some(id)) => Ok(Some(((0, id), Some(self.failed(group, id)?)))),
            (leased, _) => Ok(leased),
        }
    }

    fn failed(&mut self, group: usize, id: u64) -> Result<Message, MachineError> {
        let Parked { deliveries, failure, .. } = self.parked(Some(group), id)?.unwrap_or_default();
        Ok(Message { id, deliveries, failure, ..Message::default() })
    }

    /// What is left of a lease or a delay, without the millisecond that keeps it from ending early.
    pub(super) fn time_until(&self, due: u64) -> u64 {
        due.saturating_sub(self.at.now.0).saturating_sub(1)
    }
}
