//! Finds the state of a message by its id. That takes a few records for each group, whatever the length of the stream.

use ringfort_request::{Located, Message, MessageState};

use super::Queue;
use crate::machine::MachineError;
use crate::messages::Parked;

impl Queue<'_> {
    /// The state of a message in each group.
    pub(crate) fn locate(&mut self, id: u64) -> Result<Located, MachineError> {
        let is_stored = self.is_readable(id)?;
        let mut located = Located { stream: self.state(), is_stored, groups: Vec::new() };
        for group in self.all_groups()? {
            located.groups.push((self.groups[group].name.clone(), self.look_up(group, id)?));
        }
        Ok(located)
    }

    /// A message with its state in a group, and with the details that the listing of that state shows.
    pub(super) fn look_up(&mut self, group: usize, id: u64) -> Result<Message, MachineError> {
        let record = self.record(group);
        if let Some(position) = record.position(id) {
            let pending = &record.pending[position];
            let has_died = self.has_died(group, pending);
            let state = if has_died { MessageState::Dead } else { MessageState::Pending };
            return Ok(Message { state: state.into(), ..self.leased(group, pending) });
        }
        let parked = self.parked(Some(group), id)?;
        let is_cancelled = parked.as_ref().is_some_and(|parked| parked.is_cancelled);
        let (state, due, Parked { deliveries, failure, .. }) = match parked {
            Some(parked) if parked.is_dead => (MessageState::Dead, 0, parked),
            Some(parked) if !is_cancelled => (MessageState::Waiting, parked.due, parked),
            _ => {
                let (state, due) = self.outside_deliveries(group, id, is_cancelled)?;
                (state, due, Parked::default())
            }
        };
        let (state, delay_ms) = (state.into(), self.time_until(due));
        Ok(Message { id, state, deliveries, failure, delay_ms, ..Message::default() })
    }

    /// The state of a message that is neither pending, waiting nor dead, and the end of its delay or 0.
    fn outside_deliveries(
        &mut self,
        group: usize,
        id: u64,
        is_cancelled: bool,
    ) -> Result<(MessageState, u64), MachineError> {
        if !(1..=self.stream.last).contains(&id) {
            return Ok((MessageState::Absent, 0));
        }
        if id < self.record(group).rules().start {
            return Ok((MessageState::Skipped, 0));
        }
        let delay = self.parked(None, id)?;
        let is_owed = !is_cancelled && self.record(group).is_before(id, delay.as_ref());
        if is_owed && self.message(id)?.is_some() {
            let due = delay.and_then(|delay| delay.waits_until()).filter(|due| *due > self.at.now);
            return Ok(due.map_or((MessageState::Backlog, 0), |due| (MessageState::Delayed, due.0)));
        }
        // A claim passes an expired message before that message is removed. The group has not finished it.
        Ok((if self.is_readable(id)? { MessageState::Finished } else { MessageState::Removed }, 0))
    }

    fn is_readable(&mut self, id: u64) -> Result<bool, MachineError> {
        Ok(self.message(id)?.is_some_and(|(head, _)| !head.has_expired(self.at.now)))
    }
}
