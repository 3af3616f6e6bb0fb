//! Removes messages, groups and streams: by expiry, retention, trimming and deletes.

use std::ops::RangeInclusive;

use bytes::Bytes;
use ringfort_request::{ChangeKind, MESSAGES_MAX, Trim, Trimmed};

use super::{OVERHEAD_BYTES, Queue, SEARCH_MAX};
use crate::layout;
use crate::machine::MachineError;
use crate::messages::{Group, Stream};

impl Queue<'_> {
    /// Removes a message whose deadline has passed.
    pub(crate) fn expire(&mut self, id: u64) -> Result<(), MachineError> {
        if !self.exists() {
            return Ok(());
        }
        // A mirror has its own timer for the message. It must lose the message no later than it learns that a group has missed it.
        if self.count_as_missed(id)? {
            self.delete_message(id)?
        } else {
            self.remove_message(id)?
        };
        if self.stream.count == 0 {
            self.set_first(self.stream.last + 1)?;
        }
        for _ in 0..SEARCH_MAX {
            let Some(first) = self.stored_after(0)? else { break };
            if self.message(first)?.is_some() {
                break;
            }
            self.set_first(first + 1)?;
        }
        Ok(())
    }

    /// Removes at most 1,000 of the oldest messages.
    pub(super) fn trim(&mut self, Trim { before, keep }: Trim) -> Result<Trimmed, MachineError> {
        let (count, mut steps) = (self.stream.count, 0..self.removals_max());
        let is_unfinished = loop {
            let Some(id) =
                self.stored_after(0)?.filter(|id| *id < before && self.stream.count > keep)
            else {
                break false;
            };
            if steps.next().is_none() {
                break true;
            }
            self.count_as_missed(id)?;
            self.delete_message(id)?;
            self.set_first(id + 1)?;
        };
        Ok(Trimmed { stream: self.state(), count: count - self.stream.count, is_unfinished })
    }

    /// Deletes the first messages, and with the last one the stream. Returns whether more are left.
    pub(super) fn delete_stream(&mut self) -> Result<bool, MachineError> {
        self.trim(Trim { before: u64::MAX, keep: 0 })?;
        if self.stream.count > 0 || self.empty_schedules(None)? {
            return Ok(true);
        }
        self.set_first(self.stream.last + 1)?;
        self.note(ChangeKind::StreamDeleted, 0, None, &Bytes::new);
        self.records.delete(layout::stream_key(self.name));
        self.records.count_removed(self.name.len() as u64 + OVERHEAD_BYTES, 0);
        for group in &self.stream.groups {
            self.records.delete(layout::group_key(self.stream.generation, group));
        }
        (self.stream, self.groups) = (Stream::default(), Vec::new());
        Ok(false)
    }

    /// Deletes the first parked messages of a group, and with the last one the group. Returns whether more are left.
    pub(super) fn delete_group(&mut self, name: &Bytes) -> Result<bool, MachineError> {
        if let Some(group) = self.group(name)?
            && self.empty_schedules(Some(group))?
        {
            return Ok(true);
        }
        self.stream.groups.retain(|known| known != name);
        self.groups.retain(|open| open.name != name);
        self.stream.swept = 0;
        self.records.delete(layout::group_key(self.stream.generation, name));
        self.note(ChangeKind::GroupDeleted, 0, None, &|| Group::default().state(name));
        Ok(false)
    }

    /// Drops at most 1,000 parked messages of one group or of all. Returns whether more are left.
    fn empty_schedules(&mut self, only: Option<usize>) -> Result<bool, MachineError> {
        let groups = match only {
            _ if !self.stream.is_queue => 0..0,
            Some(group) => group..group + 1,
            None => self.all_groups()?,
        };
        let mut steps = 0..MESSAGES_MAX;
        // A preview cannot drop a message whose record is still on disk. It passes that message, and must not ask for a repetition.
        let mut has_dropped_all = true;
        for group in groups {
            let mut from = (0, 0);
            while let Some(((major, minor), id)) = self.scheduled(Some(group), from)? {
                if steps.next().is_none() {
                    return Ok(has_dropped_all);
                }
                from = (major, minor.saturating_add(1));
                has_dropped_all &= self.unpark(group, id)?.is_some();
                // The group remains if its delete is interrupted. A cancelled message must not return then, so the group starts after it.
                let record = self.record_mut(group);
                if major == 0 {
                    let settings = record.settings.get_or_insert_default();
                    settings.start = settings.start.max(id + 1);
                } else {
                    record.miss();
                }
            }
        }
        Ok(false)
    }

    /// Searches at most so many further messages for those that every group has finished, if the stream removes such messages.
    pub(super) fn sweep(&mut self, messages_max: usize) -> Result<(), MachineError> {
        if !self.stream.removes_finished {
            return Ok(());
        }
        for _ in 0..messages_max {
            let next =
                self.stored_after(self.stream.swept)?.filter(|_| !self.stream.groups.is_empty());
            self.stream.swept = next.unwrap_or(self.stream.last);
            let Some(id) = next else { break };
            self.remove_if_finished(id)?;
        }
        Ok(())
    }

    pub(super) fn remove_if_finished(&mut self, id: u64) -> Result<(), MachineError> {
        self.remove_unless_owed(id, None).map(drop)
    }

    /// Applies the retention to a message, as if the group `cancelling` had finished it. Returns whether the message is gone.
    pub(super) fn remove_unless_owed(
        &mut self,
        id: u64,
        cancelling: Option<usize>,
    ) -> Result<bool, MachineError> {
        if !self.stream.removes_finished {
            return Ok(false);
        }
        let delay = self.parked(None, id)?;
        for group in self.all_groups()? {
            if cancelling == Some(group) || self.is_cancelled(group, id)? {
                continue;
            }
            let record = self.record(group);
            if record.is_before(id, delay.as_ref())
                || record.position(id).is_some()
                || self.parked(Some(group), id)?.is_some()
            {
                return Ok(false);
            }
        }
        if !self.delete_message(id)? {
            // The message may have expired before the stream was a queue.
            self.add_hole(id..=id)?;
        }
        self.all_groups()?.try_for_each(|group| self.forget_cancellation(group, id).map(drop))?;
        Ok(true)
    }

    /// Tells the groups that a message is about to be removed. Returns whether that has changed one of them.
    ///
    /// A pending message can still be acknowledged, so it is counted only if its delivery fails.
    fn count_as_missed(&mut self, id: u64) -> Result<bool, MachineError> {
        if !self.stream.is_queue || !self.at.is_serving || self.message(id)?.is_none() {
            return Ok(false);
        }
        let (delay, mut has_changed) = (self.parked(None, id)?, false);
        for group in self.all_groups()? {
            if self.forget_cancellation(group, id)? {
                has_changed = true;
                continue;
            }
            let record = self.record(group);
            if let Some(position) =
                record.position(id).filter(|at| self.has_died(group, &record.pending[*at]))
            {
                self.record_mut(group).pending.remove(position);
            } else if record.is_before(id, delay.as_ref()) {
                self.record_mut(group).pass();
            } else if self.unpark(group, id)?.is_none() {
                continue;
            }
            self.record_mut(group).miss();
            has_changed = true;
        }
        Ok(has_changed)
    }

    /// Removes a message with a note for backups. Returns whether the message existed.
    pub(super) fn delete_message(&mut self, id: u64) -> Result<bool, MachineError> {
        let existed = self.remove_message(id)?;
        if existed {
            self.note(ChangeKind::MessageDeleted, id, None, &Bytes::new);
        }
        Ok(existed)
    }

    /// Returns whether the message existed.
    pub(super) fn remove_message(&mut self, id: u64) -> Result<bool, MachineError> {
        let Some((head, len)) = self.message(id)? else { return Ok(false) };
        let key = self.stream.message_key(id, self.name);
        if let Some(due) = head.due {
            self.records.delete(layout::forget_key(due, &key));
        }
        self.stream.count = self.stream.count.saturating_sub(1);
        self.stream.bytes = self.stream.bytes.saturating_sub(len as u64);
        let stored_bytes = (key.len() + len) as u64;
        self.records.count_removed(stored_bytes + OVERHEAD_BYTES, stored_bytes);
        self.records.delete(key);
        self.remove_parked(None, id)?;
        self.add_hole(id..=id).map(|()| true)
    }

    /// Records that a range of ids has no messages.
    pub(super) fn add_hole(&mut self, ids: RangeInclusive<u64>) -> Result<(), MachineError> {
        let (first, last) = ids.into_inner();
        if !self.stream.is_queue || first > last || last < self.stream.first {
            return Ok(());
        }
        if first <= self.stream.first {
            return self.set_first(last + 1);
        }
        let (mut pages, trees) = self.trees(None);
        pages.include(trees.holes, (first, last))?;
        pages.include(trees.skipped, (first, last))
    }

    /// Records that no id below `first` has a message.
    pub(super) fn set_first(&mut self, first: u64) -> Result<(), MachineError> {
        let first = if self.stream.is_queue { first.max(self.stream.first) } else { first };
        let (mut pages, trees) = self.trees(None);
        let first = pages.skip(trees.holes.as_ref(), first)?;
        pages.drop_before(trees.holes, first)?;
        pages.drop_before(trees.skipped, first)?;
        self.stream.first = first;
        Ok(())
    }
}
