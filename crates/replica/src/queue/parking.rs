//! Parked messages. The group `None` stands for the stream itself, which parks the messages that are appended with a delay.

use bytes::Bytes;
use prost::Message;
use ringfort_request::{ChangeKind, JobFailure};

use super::page::Key;
use super::{OVERHEAD_BYTES, Queue};
use crate::layout;
use crate::machine::MachineError;
use crate::messages::{self, Parked, Pending};

impl Queue<'_> {
    pub(super) fn parked(
        &mut self,
        group: Option<usize>,
        id: u64,
    ) -> Result<Option<Parked>, MachineError> {
        if self.trees(group).1.schedule.is_none() {
            return Ok(None);
        }
        let stored = self.records.get(&self.parked_key(group, id))?;
        stored.map(|stored| messages::decode(&stored)).transpose()
    }

    /// Parks a message, or changes its record.
    pub(super) fn park(
        &mut self,
        group: Option<usize>,
        id: u64,
        parked: &Parked,
    ) -> Result<(), MachineError> {
        self.remove_parked(group, id)?;
        let (mut pages, trees) = self.trees(group);
        pages.insert(trees.schedule, parked.place(id), id)?;
        if group.is_none() {
            pages.include(trees.skipped, (id, id))?;
        }
        self.count_parked(group, parked, 1);
        self.adjust_count(group, id, parked, 1)?;
        self.records.await_time(parked.waits_until().unwrap_or_default());
        let (key, name) = (self.parked_key(group, id), self.group_name(group));
        self.stream.error_bytes += parked.error_bytes();
        self.records.count_added(key.len() as u64 + parked.error_bytes() + OVERHEAD_BYTES);
        self.records.put(key, parked.encode_to_vec().into(), Bytes::new());
        self.note(ChangeKind::Parked, id, parked.waits_until(), &|| parked.state(&name));
        Ok(())
    }

    /// Takes a message out of a group's schedule.
    pub(super) fn unpark(&mut self, group: usize, id: u64) -> Result<Option<Parked>, MachineError> {
        let parked = self.remove_parked(Some(group), id)?;
        if parked.is_some() {
            let name = self.group_name(Some(group));
            self.note(ChangeKind::Unparked, id, None, &|| Parked::default().state(&name));
        }
        Ok(parked)
    }

    /// Removes the record of a parked message without a note for backups.
    pub(super) fn remove_parked(
        &mut self,
        group: Option<usize>,
        id: u64,
    ) -> Result<Option<Parked>, MachineError> {
        let Some(parked) = self.parked(group, id)? else { return Ok(None) };
        let (mut pages, trees) = self.trees(group);
        pages.remove(trees.schedule, parked.place(id))?;
        self.count_parked(group, &parked, -1);
        self.adjust_count(group, id, &parked, -1)?;
        let key = self.parked_key(group, id);
        let stored_bytes = key.len() as u64 + parked.error_bytes();
        self.stream.error_bytes = self.stream.error_bytes.saturating_sub(parked.error_bytes());
        self.records.count_removed(stored_bytes + OVERHEAD_BYTES, stored_bytes);
        self.records.delete(key);
        Ok(Some(parked))
    }

    /// The place and the id of the first message of a schedule from a place on.
    pub(super) fn scheduled(
        &mut self,
        group: Option<usize>,
        from: Key,
    ) -> Result<Option<(Key, u64)>, MachineError> {
        let (mut pages, trees) = self.trees(group);
        pages.next(trees.schedule.as_ref(), from)
    }

    /// The waiting message of a schedule whose time has come first, with that time.
    pub(super) fn first_due(
        &mut self,
        group: Option<usize>,
    ) -> Result<Option<(u64, u64)>, MachineError> {
        let first = self.scheduled(group, (1, 0))?.map(|((due, _), id)| (due, id));
        // The earliest place has the time 1, even while the shard's time is 0.
        Ok(first.filter(|(due, _)| *due <= self.at.now.0.max(1)))
    }

    /// Parks a message whose delivery has failed: until `due`, or as a dead message.
    pub(super) fn give_back(
        &mut self,
        group: usize,
        failed: Pending,
        due: u64,
        failure: Option<JobFailure>,
    ) -> Result<(), MachineError> {
        if self.message(failed.id)?.is_none() {
            self.record_mut(group).miss();
            return Ok(());
        }
        let is_dead = self.record(group).rules().is_dead_after(failed.deliveries);
        let (Pending { id, claim, deliveries, .. }, failure) =
            (failed, failure.filter(|_| self.at.has_job_errors()));
        self.park(
            Some(group),
            id,
            &Parked { due, deliveries, is_dead, claim, failure, ..Parked::default() },
        )
    }

    /// Notes the wall clock by which the group's failures get their time. 0 stands for no clock.
    pub(super) fn set_clock(&mut self, group: usize, unix_ms: u64) {
        if unix_ms > 0 && self.at.has_job_errors() {
            self.record_mut(group).clock_offset = Some(unix_ms.wrapping_sub(self.at.now.0));
        }
    }

    pub(super) fn is_cancelled(&mut self, group: usize, id: u64) -> Result<bool, MachineError> {
        // The schedule answers for many messages with one page, so a preview finds all marks that a claim will need.
        Ok(self.record(group).cancelled > 0
            && self.scheduled(Some(group), (0, id))? == Some(((0, id), id)))
    }

    /// Removes the mark of a cancelled message. Returns whether the group had cancelled the message.
    pub(super) fn forget_cancellation(
        &mut self,
        group: usize,
        id: u64,
    ) -> Result<bool, MachineError> {
        let is_cancelled = self.is_cancelled(group, id)?;
        if is_cancelled {
            self.unpark(group, id)?;
        }
        Ok(is_cancelled)
    }

    /// Parks the pending messages whose lease has ended, if they are dead or have to wait for the group's backoff.
    pub(super) fn park_lapsed(&mut self, group: usize) -> Result<(), MachineError> {
        let (now, record) = (self.at.now.0, self.record_mut(group));
        let Some(rules) = record.settings else { return Ok(()) };
        let mut pending = std::mem::take(&mut record.pending);
        let lapsed = Vec::from_iter(pending.extract_if(.., |pending| {
            pending.due <= now
                && (record.returns_at(pending) > now || rules.is_dead_after(pending.deliveries))
        }));
        record.pending = pending;
        lapsed.into_iter().try_for_each(|failed| {
            let record = self.record(group);
            self.give_back(group, failed, record.returns_at(&failed), Some(record.lapse(&failed)))
        })
    }

    fn count_parked(&mut self, group: Option<usize>, parked: &Parked, change: i64) {
        let count = match group {
            None if parked.turn > 0 => return,
            None => &mut self.stream.delayed,
            Some(group) if parked.is_cancelled => &mut self.record_mut(group).cancelled,
            Some(group) if parked.is_dead => &mut self.record_mut(group).dead,
            Some(group) => &mut self.record_mut(group).waiting,
        };
        *count = count.saturating_add_signed(change);
    }

    fn group_name(&self, group: Option<usize>) -> Bytes {
        group.map_or_default(|group| self.groups[group].name.clone())
    }

    fn parked_key(&self, group: Option<usize>, id: u64) -> Bytes {
        layout::parked_key(self.stream.generation, id, &self.group_name(group), self.name)
    }
}
