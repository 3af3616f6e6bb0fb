//! Reads of streams.

use ringfort_engine::StorageEngine;
use ringfort_request::{
    JobState, MARKS_STREAM, MESSAGES_MAX, Message, MessagesRead, Operation, Selector, StreamAnswer,
    StreamInfo, StreamPart, StreamRead,
};
use ringfort_types::{FeatureLevel, Monotonic};

use super::follow::{Attempt, Attempted, query_of};
use super::state::AppliedState;
use crate::fetch::{Fetcher, Preview};
use crate::machine::MachineError;
use crate::messages::{ANSWER_BYTES, MessageHead};
use crate::queue::Queue;

/// How many more ids than its limit a read examines, because some messages may have expired.
const SPARE_IDS: usize = 64;
/// One attempt begins no further step of a count after this much work, which is counted in reads of small records.
const INFO_WORK: u64 = 64;

impl AppliedState {
    pub(super) fn read_stream(
        &mut self,
        engine: &mut dyn StorageEngine,
        now: Monotonic,
        level: FeatureLevel,
        read: &StreamRead,
        attempt: &mut Attempt,
    ) -> Result<Attempted<StreamAnswer>, MachineError> {
        if self.machine.is_closed(Operation::STREAMS, &read.name) {
            return Ok(Attempted::Restoring);
        }
        let selector =
            Selector { prefix: read.name.clone(), is_exact: true, ..Selector::default() };
        if self.is_range_locked(now, attempt.asked, &query_of(Operation::STREAMS, &selector)) {
            return Ok(Attempted::Later);
        }
        let look = |queue: &mut Queue<'_>| {
            let (state, page) = match &read.part {
                Some(StreamPart::Claimable(group)) if queue.exists() => {
                    let claimable = queue.claimable(group)?;
                    let has_work = claimable.has_work;
                    return Ok((claimable.into(), has_work));
                }
                Some(StreamPart::ClaimableExisting(group)) => {
                    let claimable = queue.claimable(group)?;
                    let has_news = claimable.has_work || !claimable.group_exists;
                    return Ok((claimable.into(), has_news));
                }
                None | Some(StreamPart::Claimable(_) | StreamPart::After(_)) => {
                    return Ok((queue.state().into(), false));
                }
                Some(StreamPart::Locate(id)) => return Ok((queue.locate(*id)?.into(), false)),
                Some(StreamPart::Backlog(page)) => (JobState::Backlog, page),
                Some(StreamPart::Delayed(page)) => (JobState::Delayed, page),
                Some(StreamPart::Pending(page)) => (JobState::Pending, page),
                Some(StreamPart::Waiting(page)) => (JobState::Waiting, page),
                Some(StreamPart::Dead(page)) => (JobState::Dead, page),
            };
            Ok((queue.list(state, page, read.limit)?.into(), false))
        };
        let found = match read.part {
            Some(StreamPart::After(after)) => {
                self.read_messages(engine, now, level, read, after, attempt)?.map(|answer| {
                    // A reader can be ahead of a stream only if the stream was deleted or restored.
                    let has_news = answer.through > after || after > answer.stream.last_id;
                    (StreamAnswer::from(answer), has_news)
                })
            }
            None => {
                self.read_info(engine, now, level, read, attempt)?.map(|info| (info.into(), false))
            }
            _ => self.with_queue(engine, now, level, read, attempt, look)?,
        };
        Ok(match found {
            None => Attempted::Later,
            Some((answer, false))
                if attempt.may_wait && !is_replaced(read, answer.stream().generation) =>
            {
                Attempted::Unchanged
            }
            Some((answer, _)) => Attempted::Answer(answer),
        })
    }

    /// The figures of a stream. `None`: a record has to be fetched, or the count of delayed messages continues in the next turn.
    fn read_info(
        &mut self,
        engine: &mut dyn StorageEngine,
        now: Monotonic,
        level: FeatureLevel,
        read: &StreamRead,
        attempt: &mut Attempt,
    ) -> Result<Option<StreamInfo>, MachineError> {
        let mut work = 0;
        while work < INFO_WORK {
            let known = self.machine.delay_counts.get(&read.name);
            let step =
                self.with_queue(engine, now, level, read, attempt, |it| it.info_step(known))?;
            let Some(step) = step else { return Ok(None) };
            self.machine.delay_counts.set(&read.name, step.count);
            if step.info.is_some() {
                return Ok(step.info);
            }
            (work, attempt.fetching) = (work + 1 + step.work, None);
        }
        attempt.needs_poll = true;
        Ok(None)
    }

    /// The messages after an id. `None`: a record has to be fetched.
    fn read_messages(
        &self,
        engine: &mut dyn StorageEngine,
        now: Monotonic,
        level: FeatureLevel,
        read: &StreamRead,
        after: u64,
        attempt: &mut Attempt,
    ) -> Result<Option<MessagesRead>, MachineError> {
        let find_keys = |queue: &mut Queue<'_>| {
            let mut keys = Vec::new();
            while keys.len() < read.limit.min(MESSAGES_MAX) as usize + SPARE_IDS
                && let Some(id) = queue.stored_after(keys.last().map_or(after, |(id, _)| *id))?
            {
                keys.push((id, queue.stream.message_key(id, &read.name)));
            }
            Ok((queue.state(), keys))
        };
        let Some((stream, keys)) = self.with_queue(engine, now, level, read, attempt, find_keys)?
        else {
            return Ok(None);
        };
        let mut answer = MessagesRead { stream, ..MessagesRead::default() };
        if stream.generation == 0 || is_replaced(read, stream.generation) {
            return Ok(Some(answer));
        }
        // Without a further message, the remaining ids are holes.
        answer.through = if keys.is_empty() { after.max(stream.last_id) } else { after };
        let mut bytes = 0;
        for (position, (id, key)) in keys.iter().enumerate() {
            let left = (read.limit as usize).saturating_sub(answer.items.len());
            if left == 0 || bytes >= ANSWER_BYTES {
                break;
            }
            let next = keys[position..].iter().take(left).map(|(_, key)| key.clone());
            if !attempt.may_read(now, self.fetch_first(engine, next)) {
                return Ok(None);
            }
            answer.through = *id;
            let Some(head) = engine.head(self.group, key)? else { continue };
            let head = MessageHead::decode(head.bytes())?;
            // A mark outlasts its deadline by the downtime since, as the history does.
            if (!head.has_expired(self.clock.now(now)) || read.name == MARKS_STREAM)
                && let Some(stored) = engine.get(self.group, key)?
            {
                bytes += stored.len();
                let value = stored.into_bytes().slice(head.len()..);
                answer.items.push(Message { id: *id, value, ..Message::default() });
            }
        }
        Ok(Some(answer))
    }

    /// Runs `look` on the applied state of a stream. `None`: a record has to be fetched.
    fn with_queue<T>(
        &self,
        engine: &mut dyn StorageEngine,
        now: Monotonic,
        level: FeatureLevel,
        read: &StreamRead,
        attempt: &mut Attempt,
        look: impl Fn(&mut Queue<'_>) -> Result<T, MachineError>,
    ) -> Result<Option<T>, MachineError> {
        // The node that sent the read has seen its level, also if this node's copy of the catalog is outdated.
        let level = read.level().into_iter().fold(level, Ord::max);
        let context = self.queue_context(now, level);
        let mut may_block = false;
        loop {
            let mut fetcher = Fetcher::new(engine);
            let mut records = Preview { fetcher: &mut fetcher, group: self.group, may_block };
            let result = Queue::change(&mut records, context, &read.name, &look);
            if fetcher.finish(0).is_none() {
                return result.map(Some);
            }
            may_block = attempt.may_read(now, false);
            if !may_block {
                return Ok(None);
            }
        }
    }
}

fn is_replaced(read: &StreamRead, generation: u64) -> bool {
    read.generation > 0 && read.generation != generation
}
