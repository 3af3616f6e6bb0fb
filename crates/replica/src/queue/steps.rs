//! The steps of consumers and operators, other than claims and removals.

use bytes::Bytes;
use ringfort_request::{
    ChangeKind, Configured, Consume, ConsumeStep, DeadSettled, Extend, GroupSettings, JobEnd,
    JobFailure, MESSAGES_MAX, Matched, Message, MessageState, Receipt, Release, SettleDead,
    StreamAnswer, StreamDeleted,
};
use ringfort_types::FeatureLevel;
use ringfort_types::limits::VERSION_MAX;

use super::{Queue, SEARCH_MAX};
use crate::machine::MachineError;
use crate::messages::{Parked, Pending};

/// The lowest level by which a step is applied. A stored entry can have a lower level than its step needs, because its leader had an
/// outdated copy of the catalog.
fn implied_level(consume: &Consume) -> FeatureLevel {
    match &consume.step {
        None | Some(ConsumeStep::Claim(_) | ConsumeStep::Ack(_)) => FeatureLevel::OPERATIONS,
        Some(
            ConsumeStep::SettleDead(_)
            | ConsumeStep::Extend(Extend { has_timed_out: true, .. })
            | ConsumeStep::Configure(GroupSettings { has_jitter: true, .. }),
        ) => FeatureLevel::JOB_ERRORS,
        Some(ConsumeStep::Release(release)) if !release.error.is_empty() => {
            FeatureLevel::JOB_ERRORS
        }
        Some(_) => consume.level().unwrap_or(FeatureLevel::QUEUES),
    }
}

impl Queue<'_> {
    /// `None`: the stream has too many groups for another one.
    pub(crate) fn consume(
        &mut self,
        consume: &Consume,
    ) -> Result<Option<StreamAnswer>, MachineError> {
        let level = implied_level(consume);
        self.stream.is_queue |= level >= FeatureLevel::QUEUES;
        self.at.level = self.at.level.max(level);
        let (name, exists) = (&consume.group, self.exists());
        let answer = match &consume.step {
            Some(ConsumeStep::Ack(ack)) => {
                self.with_each(consume, &ack.receipts, Self::acknowledge)?.into()
            }
            Some(ConsumeStep::Extend(extend)) => self
                .with_each(consume, &extend.receipts, |queue, group, receipt| {
                    queue.extend(group, receipt, extend)
                })?
                .into(),
            Some(ConsumeStep::Release(release)) => self
                .with_each(consume, &release.receipts, |queue, group, receipt| {
                    queue.release(group, receipt, release)
                })?
                .into(),
            Some(ConsumeStep::Retry(retry)) => self.settle(consume, &retry.ids, true, None)?,
            Some(ConsumeStep::Discard(all)) => self.settle(consume, &all.ids, false, None)?,
            Some(ConsumeStep::SettleIf(settle)) if !self.has_generation(settle.generation) => {
                Matched { is_replaced: true, ..Matched::default() }.into()
            }
            Some(ConsumeStep::SettleIf(settle)) => {
                let expected = settle.state.map(|_| settle.state());
                self.settle(consume, &settle.ids, settle.is_retry, expected)?
            }
            Some(ConsumeStep::Create(())) => {
                self.create();
                self.state().into()
            }
            _ if !exists => self.state().into(),
            Some(ConsumeStep::ClaimExisting(_)) if !self.stream.groups.contains(name) => {
                self.state().into()
            }
            Some(ConsumeStep::Claim(claim) | ConsumeStep::ClaimExisting(claim)) => {
                let Some(group) = self.group_or_new(name)? else { return Ok(None) };
                self.claim(group, *claim, consume.unix_ms)?.into()
            }
            Some(ConsumeStep::Configure(settings)) => {
                let is_known = self.stream.groups.contains(name);
                let Some(group) = self.group_or_new(name)? else { return Ok(None) };
                self.configure(group, *settings, is_known)?;
                Configured { stream: self.state(), is_created: !is_known, settings: None }.into()
            }
            Some(ConsumeStep::Update(update)) => {
                let is_known = self.stream.groups.contains(name);
                let Some(group) = self.group_or_new(name)? else { return Ok(None) };
                self.configure(group, update.applied_to(self.record(group).rules()), is_known)?;
                let settings = Some(self.record(group).rules());
                Configured { stream: self.state(), is_created: !is_known, settings }.into()
            }
            Some(ConsumeStep::RemoveFinished(removes)) => {
                self.set_retention(*removes);
                self.state().into()
            }
            Some(ConsumeStep::Sweep(())) => {
                self.sweep(MESSAGES_MAX as usize)?;
                self.state().into()
            }
            Some(ConsumeStep::Trim(trim)) => self.trim(*trim)?.into(),
            Some(ConsumeStep::SettleDead(settle)) => self.settle_dead(name, *settle)?.into(),
            Some(ConsumeStep::DeleteIf(generation)) if !self.has_generation(*generation) => {
                let refused = StreamDeleted { is_replaced: true, ..StreamDeleted::default() };
                return Ok(Some(refused.into()));
            }
            None | Some(ConsumeStep::DeleteIf(_)) if name.is_empty() => {
                let is_unfinished = self.delete_stream()?;
                return Ok(Some(
                    StreamDeleted { existed: true, is_unfinished, ..StreamDeleted::default() }
                        .into(),
                ));
            }
            None | Some(ConsumeStep::DeleteIf(_)) if !self.stream.groups.contains(name) => {
                StreamDeleted::default().into()
            }
            None | Some(ConsumeStep::DeleteIf(_)) => {
                let is_unfinished = self.delete_group(name)?;
                let is_sweeping = self.state().is_sweeping;
                StreamDeleted { existed: true, is_unfinished, is_sweeping, is_replaced: false }
                    .into()
            }
        };
        // Consumers complete a sweep whose request was interrupted.
        self.sweep(SEARCH_MAX)?;
        Ok(Some(answer))
    }

    /// Runs a step for each receipt or id. The answer says for each whether it matched a message of the group.
    fn with_each<T: Copy>(
        &mut self,
        consume: &Consume,
        all: &[T],
        step: impl Fn(&mut Self, usize, T) -> Result<bool, MachineError>,
    ) -> Result<Matched, MachineError> {
        let found = match self.group(&consume.group)? {
            None => vec![false; all.len()],
            Some(group) => {
                self.set_clock(group, consume.unix_ms);
                all.iter().map(|each| step(self, group, *each)).collect::<Result<_, _>>()?
            }
        };
        Ok(Matched { found, ..Matched::default() })
    }

    /// Retries or discards each message that is in the expected state, and reports the states of the messages that stay as they are.
    fn settle(
        &mut self,
        consume: &Consume,
        ids: &[u64],
        is_retry: bool,
        expected: Option<MessageState>,
    ) -> Result<StreamAnswer, MachineError> {
        let mut answer = self.with_each(consume, ids, |queue, group, id| match expected {
            Some(expected) if !queue.look_up(group, id)?.state().meets(expected) => Ok(false),
            _ if is_retry => queue.retry(group, id),
            _ => queue.discard(group, id),
        })?;
        if self.at.names_states() {
            let group = self.group(&consume.group)?;
            for (&id, _) in ids.iter().zip(&answer.found).filter(|(_, found)| !**found) {
                let state = match group {
                    Some(group) => self.look_up(group, id)?.state,
                    None => MessageState::Absent.into(),
                };
                answer.refused.push(Message { id, state, ..Message::default() });
            }
        }
        Ok(answer.into())
    }

    /// 0 stands for any generation.
    fn has_generation(&self, generation: u64) -> bool {
        [0, self.state().generation].contains(&generation)
    }

    /// The position of the pending delivery that a receipt names. A message that was parked at the end of that lease becomes pending again.
    fn delivery(
        &mut self,
        group: usize,
        Receipt { id, claim }: Receipt,
    ) -> Result<Option<usize>, MachineError> {
        let record = self.record_mut(group);
        if let Some(position) = record.position(id) {
            return Ok((record.pending[position].claim == claim).then_some(position));
        }
        let Some(parked) =
            self.parked(Some(group), id)?.filter(|parked| claim > 0 && parked.claim == claim)
        else {
            return Ok(None);
        };
        self.unpark(group, id)?;
        let pending = &mut self.record_mut(group).pending;
        let position = pending.partition_point(|pending| pending.id < id);
        pending.insert(
            position,
            Pending { id, claim, deliveries: parked.deliveries, ..Pending::default() },
        );
        Ok(Some(position))
    }

    fn acknowledge(&mut self, group: usize, receipt: Receipt) -> Result<bool, MachineError> {
        let Some(position) = self.delivery(group, receipt)? else { return Ok(false) };
        self.record_mut(group).pending.remove(position);
        self.remove_if_finished(receipt.id).map(|()| true)
    }

    fn extend(
        &mut self,
        group: usize,
        receipt: Receipt,
        extend: &Extend,
    ) -> Result<bool, MachineError> {
        let record = self.record(group);
        if record.pending.len() >= MESSAGES_MAX as usize && record.position(receipt.id).is_none() {
            return Ok(false);
        }
        let Some(position) = self.delivery(group, receipt)? else { return Ok(false) };
        let due = self.at.after(extend.lease_ms);
        let pending = &mut self.record_mut(group).pending[position];
        pending.due = pending.due.max(due);
        pending.has_timed_out |= extend.has_timed_out;
        Ok(true)
    }

    fn release(
        &mut self,
        group: usize,
        receipt: Receipt,
        release: &Release,
    ) -> Result<bool, MachineError> {
        let Some(position) = self.delivery(group, receipt)? else { return Ok(false) };
        let mut failed = self.record_mut(group).pending.remove(position);
        failed.deliveries = failed.deliveries.saturating_sub(release.is_unstarted.into());
        let backoff_ms = self.record(group).backoff_ms(&failed);
        let due =
            match release.delay_ms.unwrap_or(if release.is_unstarted { 0 } else { backoff_ms }) {
                0 => self.at.now.0,
                delay_ms => self.at.after(delay_ms),
            };
        let failure = (!release.is_unstarted).then(|| JobFailure {
            end: JobEnd::Released.into(),
            error: release.error.clone(),
            unix_ms: self.record(group).unix_ms(self.at.now.0),
        });
        self.give_back(group, Pending { claim: 0, ..failed }, due, failure).map(|()| true)
    }

    fn retry(&mut self, group: usize, id: u64) -> Result<bool, MachineError> {
        if self.record(group).position(id).is_some() {
            self.park_lapsed(group)?;
        }
        if !self.parked(Some(group), id)?.is_some_and(|parked| parked.is_dead) {
            return Ok(false);
        }
        self.park(Some(group), id, &Parked { due: self.at.now.0, ..Parked::default() })
            .map(|()| true)
    }

    fn discard(&mut self, group: usize, id: u64) -> Result<bool, MachineError> {
        if let Some(position) = self.record(group).position(id) {
            self.record_mut(group).pending.remove(position);
        } else if self.is_cancelled(group, id)? {
            return Ok(false);
        } else if self.unpark(group, id)?.is_none() {
            return self.cancel(group, id);
        }
        self.remove_if_finished(id).map(|()| true)
    }

    /// Takes a message that was appended with a delay out of the group's backlog. Returns false for any other message.
    fn cancel(&mut self, group: usize, id: u64) -> Result<bool, MachineError> {
        let delay = self.parked(None, id)?.filter(|_| self.at.has_job_errors());
        if !delay.is_some_and(|delay| self.record(group).is_before(id, Some(&delay))) {
            return Ok(false);
        }
        self.record_mut(group).pass();
        if self.remove_unless_owed(id, Some(group))? {
            return Ok(true);
        }
        self.park(Some(group), id, &Parked { is_cancelled: true, ..Parked::default() })
            .map(|()| true)
    }

    fn settle_dead(
        &mut self,
        name: &Bytes,
        settle: SettleDead,
    ) -> Result<DeadSettled, MachineError> {
        let mut answer = DeadSettled { stream: self.state(), ..DeadSettled::default() };
        let is_same = self.has_generation(settle.generation);
        let Some(group) = self.group(name)?.filter(|_| is_same) else { return Ok(answer) };
        answer.number = Some(self.records.next_version());
        self.park_lapsed(group)?;
        let (mut after, step) =
            (settle.after, if settle.is_retry { Self::retry } else { Self::discard });
        for _ in 0..self.removals_max() {
            let next = self.scheduled(Some(group), (Parked::DEAD, after.saturating_add(1)))?;
            let Some((_, id)) = next.filter(|(_, id)| *id <= settle.last) else {
                return Ok(answer);
            };
            answer.count += u64::from(step(self, group, id)?);
            after = id;
        }
        Ok(DeadSettled { next: Some(after), ..answer })
    }

    fn configure(
        &mut self,
        group: usize,
        mut settings: GroupSettings,
        is_known: bool,
    ) -> Result<(), MachineError> {
        // Messages that were dead by the old settings stay dead.
        self.park_lapsed(group)?;
        let (last, turns) = (self.stream.last, self.stream.turns);
        let record = self.record_mut(group);
        settings.start = match settings.start {
            _ if is_known => record.rules().start,
            GroupSettings::END => last + 1,
            start => start.min(VERSION_MAX),
        };
        record.settings = Some(settings).filter(|settings| *settings != GroupSettings::default());
        if !is_known && settings.start > 0 {
            (record.cursor, record.passed) = (settings.start - 1, Some(settings.start - 1));
            record.turn = if settings.start > last { turns } else { 0 };
            if self.at.has_group_updates() && settings.start > self.stream.first {
                // Messages that are gone would otherwise count as backlog until the group has caught up.
                let (mut pages, trees) = self.trees(None);
                let gone = pages.count_from(trees.holes.as_ref(), settings.start)?;
                let record = self.record_mut(group);
                (record.passed, record.missed) = (Some(settings.start - 1 + gone), gone);
            }
            self.count_unnoticed(group)?;
        }
        if !is_known {
            // The first group may have finished messages from its start on.
            self.stream.swept = if self.stream.groups.len() == 1 { 0 } else { self.stream.swept };
        }
        Ok(())
    }

    pub(super) fn set_retention(&mut self, removes_finished: bool) {
        if self.stream.removes_finished != removes_finished {
            (self.stream.removes_finished, self.stream.swept) = (removes_finished, 0);
            self.note(ChangeKind::Retention, removes_finished.into(), None, &Bytes::new);
        }
    }
}
