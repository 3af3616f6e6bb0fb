//! Chooses the messages of a claim.

use ringfort_request::{Claim, Claimed, MESSAGES_MAX, Message};

use super::{Queue, SEARCH_MAX};
use crate::machine::MachineError;
use crate::messages::{ANSWER_BYTES, Parked, Pending};

/// How many delayed messages from before its group's start a claim passes before it prefers other messages, and at most.
const FOREIGN_FIRST: usize = 128;
const FOREIGN_MAX: usize = 1000;

/// A message that a claim has taken out of its state.
enum Taken {
    /// The lease of this delivery has ended.
    Lapsed(Pending),
    /// The id of a waiting message, and how often it was claimed.
    Waiting(u64, u64),
    /// The id of a message of the backlog.
    New(u64),
    /// A delayed message from before the group's start, or one that the group has cancelled.
    Foreign,
}

impl Queue<'_> {
    pub(super) fn claim(
        &mut self,
        group: usize,
        claim: Claim,
        unix_ms: u64,
    ) -> Result<Claimed, MachineError> {
        self.park_lapsed(group)?;
        self.set_clock(group, unix_ms);
        let (now, number, due) =
            (self.at.now, self.records.next_version(), self.at.after(claim.lease_ms));
        let pending = &self.record(group).pending;
        let mut room = (MESSAGES_MAX as usize).saturating_sub(pending.len());
        let lapsed = pending.iter().filter(|pending| pending.due <= now.0).copied();
        let mut lapsed = Vec::from_iter(lapsed.take(claim.limit as usize + SEARCH_MAX)).into_iter();
        let (stream, keeps_errors) = (self.state(), self.at.has_job_errors());
        let group_exists = self.at.has_group_updates();
        let mut answer = Claimed { stream, keeps_errors, group_exists, ..Claimed::default() };
        let (mut steps, mut foreign, mut bytes) = (claim.limit as usize + SEARCH_MAX, 0, 0);
        while steps > 0 && foreign < FOREIGN_MAX {
            if answer.items.len() >= claim.limit as usize
                || bytes >= ANSWER_BYTES
                || !self.records.may_read_more()
            {
                break;
            }
            let taken = if let Some(lapsed) = lapsed.next() {
                let record = self.record_mut(group);
                record.position(lapsed.id).map(|position| record.pending.remove(position));
                Taken::Lapsed(lapsed)
            } else if room > 0
                && let Some(taken) = self.take(group, foreign < FOREIGN_FIRST)?
            {
                room -= usize::from(!matches!(taken, Taken::Foreign));
                taken
            } else {
                break;
            };
            let (id, earlier) = match taken {
                Taken::Lapsed(Pending { id, deliveries, .. }) | Taken::Waiting(id, deliveries) => {
                    (id, deliveries)
                }
                Taken::New(id) => (id, 0),
                Taken::Foreign => {
                    foreign += 1;
                    continue;
                }
            };
            steps -= 1;
            let stored = self.message(id)?;
            let record = self.record_mut(group);
            if let Taken::New(_) = taken {
                // The removal of a message has counted it already, or `count_unnoticed` will.
                if stored.is_none() {
                    continue;
                }
                record.pass();
            }
            let Some((head, len)) = stored.filter(|(head, _)| !head.has_expired(now)) else {
                record.miss();
                answer.expired.extend(matches!(taken, Taken::Lapsed(_)).then_some(id));
                continue;
            };
            let (position, deliveries) =
                (record.pending.partition_point(|pending| pending.id < id), earlier + 1);
            let pending = Pending { id, claim: number, due, deliveries, has_timed_out: false };
            record.pending.insert(position, pending);
            let value = self.records.body(&self.stream.message_key(id, self.name), head.len())?;
            bytes += len;
            answer.items.push(Message {
                id,
                value,
                claim: number,
                deliveries,
                ..Message::default()
            });
        }
        if self.stream.is_queue {
            self.count_unnoticed(group)?;
            answer.group = Some(self.counts(group));
        }
        Ok(answer)
    }

    /// Takes waiting and new messages in turns, so that neither kind can hold up the other.
    fn take(&mut self, group: usize, may_skip: bool) -> Result<Option<Taken>, MachineError> {
        let waiting = self.first_due(Some(group))?;
        let record = self.record(group);
        if (waiting.is_none() || record.prefers_new && (may_skip || record.cancelled == 0))
            && let Some(new) = self.take_new(group, may_skip)?
        {
            self.record_mut(group).prefers_new &= matches!(new, Taken::Foreign);
            return Ok(Some(new));
        }
        let Some((due, id)) = waiting else { return Ok(None) };
        self.record_mut(group).prefers_new = true;
        let Some(parked) = self.unpark(group, id)? else {
            // A preview lacks the record, and goes on to find the next ones that it needs.
            let (mut pages, trees) = self.trees(Some(group));
            return pages.remove(trees.schedule, (due, id)).map(|()| Some(Taken::Waiting(id, 0)));
        };
        Ok(Some(Taken::Waiting(id, parked.deliveries)))
    }

    /// Takes the next message without a delay or the next one whose delay has ended, whichever was appended first.
    fn take_new(&mut self, group: usize, may_skip: bool) -> Result<Option<Taken>, MachineError> {
        let mut ready = self.next_turn(group)?;
        if ready.is_none()
            && let Some((due, id)) = self.first_due(None)?
        {
            self.stream.turns += 1;
            self.park(None, id, &Parked { due, turn: self.stream.turns, ..Parked::default() })?;
            ready = Some((self.stream.turns, id));
        }
        let plain = self.next_plain(group)?;
        if let Some((turn, id)) = ready {
            let is_foreign =
                id < self.record(group).rules().start || self.is_cancelled(group, id)?;
            if plain.is_none_or(|plain| id < plain && (may_skip || !is_foreign)) {
                self.record_mut(group).turn = turn;
                self.forget_cancellation(group, id)?;
                return Ok(Some(if is_foreign { Taken::Foreign } else { Taken::New(id) }));
            }
        }
        let record = self.record_mut(group);
        record.cursor = plain.unwrap_or(record.cursor);
        Ok(plain.map(Taken::New))
    }

    /// The next id after the group's cursor that may have a message without a delay.
    pub(super) fn next_plain(&mut self, group: usize) -> Result<Option<u64>, MachineError> {
        let (from, last) =
            ((self.record(group).cursor + 1).max(self.stream.first), self.stream.last);
        let (mut pages, trees) = self.trees(None);
        Ok(Some(pages.skip(trees.skipped.as_ref(), from)?).filter(|id| *id <= last))
    }

    /// The turn and the id of the next delayed message that another claim has already found ready.
    pub(super) fn next_turn(&mut self, group: usize) -> Result<Option<(u64, u64)>, MachineError> {
        let next = self.scheduled(None, (0, self.record(group).turn + 1))?;
        Ok(next.filter(|((due, _), _)| *due == 0).map(|((_, turn), id)| (turn, id)))
    }

    /// Counts as missed what has left the backlog unnoticed: before the stream was a queue, on a mirror, or in a backup. That shows when
    /// the backlog is empty, although the group has not passed every id.
    pub(super) fn count_unnoticed(&mut self, group: usize) -> Result<(), MachineError> {
        if !self.stream.is_queue || !self.at.is_serving {
            return Ok(());
        }
        let is_drained = self.next_plain(group)?.is_none()
            && self.scheduled(None, (0, self.record(group).turn + 1))?.is_none();
        let record = &mut self.groups[group].record;
        let counted = record.passed.unwrap_or(record.cursor);
        let passed = counted.max(if is_drained {
            self.stream.last
        } else {
            self.stream.last.saturating_sub(self.stream.count)
        });
        (record.passed, record.missed) = (Some(passed), record.missed + (passed - counted));
        Ok(())
    }
}
