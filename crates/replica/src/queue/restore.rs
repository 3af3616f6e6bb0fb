//! Applies the changes of a stream that a restore or a mirror brings.

use bytes::Bytes;
use prost::Message;
use ringfort_request::{
    Change, ChangeKind, GROUP_BYTES_MAX, GroupSettings, GroupState, ParkedState,
};
use ringfort_types::ShardTime;
use ringfort_types::limits::VERSION_MAX;

use super::Queue;
use crate::machine::MachineError;
use crate::messages::Parked;

/// How often a deletion is repeated, for messages that have expired only in the source.
const DELETIONS_MAX: usize = 1000;

impl Queue<'_> {
    /// The changes of a stream may come before its copy, so each one creates what it needs. `due` is the change's deadline.
    pub(crate) fn restore(
        &mut self,
        change: &Change,
        due: Option<ShardTime>,
    ) -> Result<(), MachineError> {
        use ChangeKind::{
            Appended, Group, GroupDeleted, MessageDeleted, QueueGroup, Retention, Stream,
            StreamDeleted, Unparked,
        };
        // Restored records arrive in any order, which a count cannot follow.
        self.delays = None;
        let (kind, id) = (change.kind(), change.version);
        self.stream.is_queue |= kind.is_of_queue();
        if !matches!(kind, MessageDeleted | GroupDeleted | StreamDeleted | Unparked) {
            self.create();
        }
        let group = || GroupState::decode(&change.value[..]).unwrap_or_default();
        let parked = || ParkedState::decode(&change.value[..]).unwrap_or_default();
        match kind {
            _ if !self.exists() => return Ok(()),
            Appended if id > 0 => self.restore_message(id, due, change.value.clone())?,
            Stream => {
                if !self.at.is_primary
                    && let Ok(generation) = change.value[..].try_into()
                {
                    self.stream.mirrored = Some(u64::from_le_bytes(generation));
                }
                self.add_hole(self.stream.last + 1..=id)?;
                self.stream.last = self.stream.last.max(id);
                self.note(kind, id, None, &Bytes::new);
            }
            MessageDeleted => {
                self.delete_message(id)?;
                if self.stream.first == id {
                    self.set_first(id + 1)?;
                }
            }
            Group | QueueGroup => self.restore_group(&group())?,
            ChangeKind::Parked => self.restore_parked(id, &parked(), due)?,
            Unparked => {
                if let Some(group) = self.group(&parked().group)? {
                    self.unpark(group, id)?;
                }
            }
            Retention => self.set_retention(id > 0),
            GroupDeleted => return self.repeat(|queue| queue.delete_group(&group().name)),
            // An entry of level 5 repeats the step only on a mirror.
            StreamDeleted if self.at.is_primary && !self.stream.is_queue => {
                return self.delete_stream().map(drop);
            }
            StreamDeleted => return self.repeat(Self::delete_stream),
            _ => {}
        }
        if self.stream.count == 0 {
            self.set_first(self.stream.last + 1)?;
        }
        Ok(())
    }

    fn repeat(
        &mut self,
        delete: impl Fn(&mut Self) -> Result<bool, MachineError>,
    ) -> Result<(), MachineError> {
        for _ in 0..DELETIONS_MAX {
            if !delete(self)? {
                break;
            }
        }
        Ok(())
    }

    /// Messages can arrive in any order, and more than once.
    fn restore_message(
        &mut self,
        id: u64,
        due: Option<ShardTime>,
        value: Bytes,
    ) -> Result<(), MachineError> {
        self.remove_message(id)?;
        let (first, last) = (self.stream.first, self.stream.last);
        // The range in which the holes are known grows to include the id.
        self.stream.first =
            if self.stream.count == 0 && !self.stream.is_queue { id } else { first.min(id) };
        self.stream.last = last.max(id);
        if id < first {
            self.add_hole(id + 1..=first - 1)?;
        }
        self.add_hole(last + 1..=id - 1)?;
        let (mut pages, trees) = self.trees(None);
        pages.exclude(trees.holes, id)?;
        pages.exclude(trees.skipped, id)?;
        self.add_message(id, due, value);
        Ok(())
    }

    fn restored_group(&mut self, name: &Bytes) -> Result<Option<usize>, MachineError> {
        let is_name = (1..=GROUP_BYTES_MAX).contains(&name.len());
        if is_name { self.group_or_new(name) } else { Ok(None) }
    }

    fn restore_group(&mut self, state: &GroupState) -> Result<(), MachineError> {
        let Some(group) = self.restored_group(&state.name)? else { return Ok(()) };
        let (claim, is_queue) = (self.records.next_version(), self.stream.is_queue);
        let settings = state.settings.map(|settings| GroupSettings {
            has_jitter: settings.has_jitter && self.at.has_job_errors(),
            ..settings
        });
        let record = self.record_mut(group);
        record.restore(state, claim);
        if is_queue {
            record.passed = state.passed.map(|passed| passed.min(VERSION_MAX));
            (record.missed, record.turn) =
                (state.missed.min(VERSION_MAX), state.turn.min(VERSION_MAX));
            record.settings = settings;
            self.stream.turns = self.stream.turns.max(state.turn.min(VERSION_MAX));
        }
        Ok(())
    }

    fn restore_parked(
        &mut self,
        id: u64,
        state: &ParkedState,
        due: Option<ShardTime>,
    ) -> Result<(), MachineError> {
        let due = due.unwrap_or(self.at.now).0;
        if !state.group.is_empty() {
            let Some(group) = self.restored_group(&state.group)? else { return Ok(()) };
            if self.at.is_primary && self.at.drops_expired_jobs() && self.message(id)?.is_none() {
                // The message has expired since the backup. Or it has not been copied yet, and then its state is copied after it.
                return Ok(());
            }
            let deliveries = state.deliveries.min(VERSION_MAX);
            let failure = state.failure.clone().filter(|_| self.at.has_job_errors());
            let (is_dead, is_cancelled) =
                (state.is_dead && !state.is_cancelled, state.is_cancelled);
            return self.park(
                Some(group),
                id,
                &Parked { due, deliveries, is_dead, failure, is_cancelled, ..Parked::default() },
            );
        }
        // If the message has not been copied yet, its delay will be copied after it.
        if self.message(id)?.is_none() {
            return Ok(());
        }
        let turn = state.turn.min(VERSION_MAX);
        self.stream.turns = self.stream.turns.max(turn);
        self.park(None, id, &Parked { due, turn, ..Parked::default() })
    }
}
