//! The steps of consumers and operators, other than claims and removals.

use bytes::Bytes;
use ringfort_request::{
    ChangeKind, Consume, ConsumeStep, GroupSettings, MESSAGES_MAX, Messages, Receipt, Release,
};
use ringfort_types::FeatureLevel;
use ringfort_types::limits::VERSION_MAX;

use super::{Queue, SEARCH_MAX};
use crate::machine::MachineError;
use crate::messages::{Parked, Pending};

impl Queue<'_> {
    /// `None`: the stream has too many groups for another one.
    pub(crate) fn consume(&mut self, consume: &Consume) -> Result<Option<Messages>, MachineError> {
        // A leader with an outdated copy of the catalog gives its entries a lower level than the cluster has.
        self.stream.is_queue |= consume.level() >= FeatureLevel::QUEUES;
        let (name, exists) = (&consume.group, self.exists());
        let answer = match &consume.step {
            Some(ConsumeStep::Ack(ack)) => {
                self.with_each(name, &ack.receipts, Self::acknowledge)?
            }
            Some(ConsumeStep::Extend(extend)) => {
                self.with_each(name, &extend.receipts, |queue, group, receipt| {
                    queue.extend(group, receipt, extend.lease_ms)
                })?
            }
            Some(ConsumeStep::Release(release)) => {
                self.with_each(name, &release.receipts, |queue, group, receipt| {
                    queue.release(group, receipt, release)
                })?
            }
            Some(ConsumeStep::Retry(retry)) => self.with_each(name, &retry.ids, Self::retry)?,
            Some(ConsumeStep::Discard(discard)) => {
                self.with_each(name, &discard.ids, Self::discard)?
            }
            Some(ConsumeStep::Create(())) => {
                self.create();
                self.answer()
            }
            _ if !exists => Messages::default(),
            Some(ConsumeStep::Claim(claim)) => {
                let Some(group) = self.group_or_new(name)? else { return Ok(None) };
                self.claim(group, *claim)?
            }
            Some(ConsumeStep::Configure(settings)) => {
                let is_known = self.stream.groups.contains(name);
                let Some(group) = self.group_or_new(name)? else { return Ok(None) };
                self.configure(group, *settings, is_known)?;
                Messages { found: vec![is_known], ..self.answer() }
            }
            Some(ConsumeStep::RemoveFinished(removes)) => {
                self.set_retention(*removes);
                self.answer()
            }
            Some(ConsumeStep::Sweep(())) => {
                self.sweep(MESSAGES_MAX as usize)?;
                self.answer()
            }
            Some(ConsumeStep::Trim(trim)) => self.trim(*trim)?,
            None if name.is_empty() => {
                let more = self.delete_stream()?;
                return Ok(Some(Messages { found: vec![true], more, ..Messages::default() }));
            }
            None if !self.stream.groups.contains(name) => Messages::default(),
            None => {
                let more = self.delete_group(name)?;
                Messages {
                    found: vec![true],
                    more,
                    is_sweeping: self.answer().is_sweeping,
                    ..Messages::default()
                }
            }
        };
        // Consumers complete a sweep whose request was interrupted.
        self.sweep(SEARCH_MAX)?;
        Ok(Some(answer))
    }

    /// Runs a step for each receipt or id. The answer says for each whether it matched a message of the group.
    fn with_each<T: Copy>(
        &mut self,
        name: &Bytes,
        all: &[T],
        step: impl Fn(&mut Self, usize, T) -> Result<bool, MachineError>,
    ) -> Result<Messages, MachineError> {
        let found = match self.group(name)? {
            None => vec![false; all.len()],
            Some(group) => {
                all.iter().map(|each| step(self, group, *each)).collect::<Result<_, _>>()?
            }
        };
        Ok(Messages { found, ..Messages::default() })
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
        pending.insert(position, Pending { id, claim, due: 0, deliveries: parked.deliveries });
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
        lease_ms: u64,
    ) -> Result<bool, MachineError> {
        let record = self.record(group);
        if record.pending.len() >= MESSAGES_MAX as usize && record.position(receipt.id).is_none() {
            return Ok(false);
        }
        let Some(position) = self.delivery(group, receipt)? else { return Ok(false) };
        let due = self.at.after(lease_ms);
        let pending = &mut self.record_mut(group).pending[position];
        pending.due = pending.due.max(due);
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
        let backoff_ms = self.record(group).rules().backoff_after(failed.deliveries);
        let due =
            match release.delay_ms.unwrap_or(if release.is_unstarted { 0 } else { backoff_ms }) {
                0 => self.at.now.0,
                delay_ms => self.at.after(delay_ms),
            };
        self.give_back(group, Pending { claim: 0, ..failed }, due).map(|()| true)
    }

    fn retry(&mut self, group: usize, id: u64) -> Result<bool, MachineError> {
        if self.record(group).position(id).is_some() {
            self.park_lapsed(group)?;
        }
        if !self.parked(Some(group), id)?.is_some_and(|parked| parked.is_dead) {
            return Ok(false);
        }
        self.park(Some(group), id, Parked { due: self.at.now.0, ..Parked::default() })
            .map(|()| true)
    }

    fn discard(&mut self, group: usize, id: u64) -> Result<bool, MachineError> {
        if let Some(position) = self.record(group).position(id) {
            self.record_mut(group).pending.remove(position);
        } else if self.unpark(group, id)?.is_none() {
            return Ok(false);
        }
        self.remove_if_finished(id).map(|()| true)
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
