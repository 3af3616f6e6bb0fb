//! Answers reads about groups.
//!
//! A lease ends without a command. So a report counts a pending message as what the next claim will make of it, if that is a dead message.

use bytes::Bytes;
use ringfort_request::{Claimable, GroupInfo, MESSAGES_MAX, StreamInfo, StreamState};

use super::{OpenGroup, Queue};
use crate::delays::DelayCount;
use crate::machine::MachineError;
use crate::messages::{Group, Pending};

/// One bounded step of the read of a stream's figures.
pub(crate) struct InfoStep {
    /// `None`: the delayed messages need a further step.
    pub(crate) info: Option<StreamInfo>,
    /// The count that the next step or read continues. A small schedule needs none.
    pub(crate) count: Option<DelayCount>,
    /// What the counting has cost, in reads of small records.
    pub(crate) work: u64,
}

impl Queue<'_> {
    /// Continues a count, and returns the state of the stream and of all its groups once that count is complete.
    pub(crate) fn info_step(
        &mut self,
        known: Option<&DelayCount>,
    ) -> Result<InfoStep, MachineError> {
        let (mut count, mut work) = (known.cloned().unwrap_or_default(), 0);
        let info = self.info(&mut count, &mut work)?;
        Ok(InfoStep { info, count: self.worth_keeping(count), work })
    }

    fn info(
        &mut self,
        count: &mut DelayCount,
        work: &mut u64,
    ) -> Result<Option<StreamInfo>, MachineError> {
        let all = self.all_groups()?;
        if !self.advance_count(count, work)? {
            return Ok(None);
        }
        let delayed = count.from_id.get(&0).copied().unwrap_or(0);
        let mut answer =
            StreamInfo { stream: StreamState { delayed, ..self.state() }, groups: Vec::new() };
        for group in all {
            let mut info = self.counts(group);
            info.delayed = self.delayed_of(group, count).min(info.backlog);
            let mut ready = None;
            if info.backlog > info.delayed {
                if !self.advance_search(group, count, work)? {
                    return Ok(None);
                }
                ready = self.first_ready(group, count)?.map(|(_, id)| id);
            }
            let since = self.waiting_since(group, ready)?;
            info.oldest_waiting_ms = since.map_or(0, |since| self.at.now.0.saturating_sub(since));
            answer.groups.push(info);
        }
        Ok(Some(answer))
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

    /// The state of a group, without the age of its oldest message. Its delayed messages are estimated, and no API shows them.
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

    /// The earliest time from which one of the group's unfinished messages could be delivered. `ready` is its first message whose delay has ended.
    fn waiting_since(
        &mut self,
        group: usize,
        ready: Option<u64>,
    ) -> Result<Option<u64>, MachineError> {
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
        let delayed = match ready {
            Some(id) => self.parked(None, id)?.map(|delay| delay.due),
            None => None,
        };
        let waiting = self.first_due(Some(group))?.map(|(due, _)| due);
        Ok([lapsed, plain, delayed, waiting].into_iter().flatten().min())
    }
}
