//! Answers reads about groups.
//!
//! A lease ends without a command. So a report counts a pending message as what the next claim will make of it, if that is a dead message.

use bytes::Bytes;
use ringfort_request::{Claimable, GroupInfo, MESSAGES_MAX, StreamInfo};

use super::{OpenGroup, Queue};
use crate::machine::MachineError;
use crate::messages::{Group, Pending};

impl Queue<'_> {
    /// The state of the stream and of all its groups.
    pub(crate) fn info(&mut self) -> Result<StreamInfo, MachineError> {
        let mut answer = StreamInfo { stream: self.state(), groups: Vec::new() };
        for group in self.all_groups()? {
            let since = self.waiting_since(group)?;
            let oldest_waiting_ms = since.map_or(0, |since| self.at.now.0.saturating_sub(since));
            answer.groups.push(GroupInfo { oldest_waiting_ms, ..self.counts(group) });
        }
        let cancelled = self.groups.iter().map(|group| group.record.cancelled).min();
        answer.stream.delayed = answer.stream.delayed.saturating_sub(cancelled.unwrap_or(0));
        Ok(answer)
    }

    /// The state of a group that need not exist yet, and whether a claim has something to do.
    pub(crate) fn claimable(&mut self, name: &Bytes) -> Result<Claimable, MachineError> {
        let known = self.group(name)?;
        // Retention waits only for groups that exist, so a consumer has to create its group before any message arrives.
        let must_create = known.is_none() && self.stream.removes_finished;
        let group = known.unwrap_or_else(|| {
            self.groups.push(OpenGroup {
                name: name.clone(),
                record: Group::default(),
                is_changed: false,
            });
            self.groups.len() - 1
        });
        let pending = &self.record(group).pending;
        let has_work = must_create
            || pending.iter().any(|pending| pending.due <= self.at.now.0)
            || pending.len() < MESSAGES_MAX as usize
                && (self.next_plain(group)?.is_some()
                    || self.first_due(Some(group))?.is_some()
                    || self.next_turn(group)?.is_some()
                    || self.first_due(None)?.is_some());
        let group_exists = known.is_some() && self.at.has_group_updates();
        Ok(Claimable {
            stream: self.state(),
            group: Some(self.counts(group)),
            has_work,
            group_exists,
        })
    }

    /// The state of a group, without the age of its oldest message.
    pub(super) fn counts(&self, group: usize) -> GroupInfo {
        let (record, stream) = (self.record(group), &self.stream);
        let died =
            record.pending.iter().filter(|pending| self.has_died(group, pending)).count() as u64;
        let passed = record.passed.unwrap_or(record.cursor.max(stream.first.saturating_sub(1)));
        let backlog = stream.last.saturating_sub(passed).min(stream.count);
        GroupInfo {
            name: self.groups[group].name.clone(),
            pending: record.pending.len() as u64 - died,
            backlog,
            delayed: stream.delayed.saturating_sub(record.cancelled).min(backlog),
            has_jitter: record.rules().has_jitter,
            waiting: record.waiting,
            dead: record.dead + died,
            missed: record.missed,
            oldest_waiting_ms: 0,
            max_deliveries: record.rules().max_deliveries,
            backoff_ms: record.rules().backoff_ms,
        }
    }

    /// Whether the lease of a message's last delivery has ended.
    pub(super) fn has_died(&self, group: usize, pending: &Pending) -> bool {
        pending.due <= self.at.now.0 && self.record(group).rules().is_dead_after(pending.deliveries)
    }

    /// The earliest time from which one of the group's unfinished messages could be delivered.
    fn waiting_since(&mut self, group: usize) -> Result<Option<u64>, MachineError> {
        let record = self.record(group);
        // A restored lease has no time.
        let alive = record
            .pending
            .iter()
            .filter(|pending| pending.due > 0 && !self.has_died(group, pending));
        let lapsed = alive.map(|pending| record.returns_at(pending)).min();
        let plain = match self.next_plain(group)? {
            Some(id) => self.message(id)?.and_then(|(head, _)| head.appended).map(|time| time.0),
            None => None,
        };
        let delayed =
            if self.counts(group).backlog == 0 { None } else { self.first_delay_end(group)? };
        let waiting = self.first_due(Some(group))?.map(|(due, _)| due);
        Ok([lapsed, plain, delayed, waiting].into_iter().flatten().min())
    }
}
