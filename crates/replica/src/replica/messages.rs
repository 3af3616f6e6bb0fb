//! Reads of streams.

use ringfort_engine::StorageEngine;
use ringfort_request::{
    MESSAGES_MAX, Message, Messages, Operation, Selector, StreamPart, StreamRead,
};
use ringfort_types::Monotonic;

use super::Replica;
use super::follow::{Attempt, Attempted, query_of};
use crate::fetch::{Fetcher, Preview};
use crate::machine::MachineError;
use crate::messages::{ANSWER_BYTES, MessageHead};
use crate::queue::{Context, Queue};

/// How many more ids than its limit a read examines, because some messages may have expired.
const SPARE_IDS: usize = 64;

impl Replica {
    pub(super) fn read_stream(
        &self,
        engine: &mut dyn StorageEngine,
        now: Monotonic,
        read: &StreamRead,
        attempt: &mut Attempt,
    ) -> Result<Attempted<Messages>, MachineError> {
        if self.machine.is_closed(Operation::STREAMS, &read.name) {
            return Ok(Attempted::Restoring);
        }
        let selector =
            Selector { prefix: read.name.clone(), is_exact: true, ..Selector::default() };
        if self.is_range_locked(now, attempt.asked, &query_of(Operation::STREAMS, &selector)) {
            return Ok(Attempted::Later);
        }
        let read_records = |queue: &mut Queue<'_>| match &read.part {
            None => Ok((queue.info()?, Vec::new())),
            Some(_) if !queue.exists() => Ok((Messages::default(), Vec::new())),
            Some(StreamPart::Claimable(group)) => Ok((queue.claimable(group)?, Vec::new())),
            Some(StreamPart::Pending(page)) => {
                Ok((queue.list(page, read.limit, false)?, Vec::new()))
            }
            Some(StreamPart::Dead(page)) => Ok((queue.list(page, read.limit, true)?, Vec::new())),
            Some(StreamPart::After(after)) => {
                let mut keys = Vec::new();
                while keys.len() < read.limit.min(MESSAGES_MAX) as usize + SPARE_IDS
                    && let Some(id) =
                        queue.stored_after(keys.last().map_or(*after, |(id, _)| *id))?
                {
                    keys.push((id, queue.stream.message_key(id, &read.name)));
                }
                Ok((queue.answer(), keys))
            }
        };
        let Some((mut answer, keys)) = self.with_queue(engine, now, read, attempt, read_records)?
        else {
            return Ok(Attempted::Later);
        };
        let is_replaced = read.generation > 0 && read.generation != answer.generation;
        let mut has_news = answer.more || is_replaced;
        if let Some(StreamPart::After(after)) = read.part
            && answer.generation > 0
            && !is_replaced
        {
            // Without a further message, the remaining ids are holes.
            answer.through = if keys.is_empty() { after.max(answer.last_id) } else { after };
            let mut bytes = 0;
            for (position, (id, key)) in keys.iter().enumerate() {
                let left = (read.limit as usize).saturating_sub(answer.items.len());
                if left == 0 || bytes >= ANSWER_BYTES {
                    break;
                }
                let next = keys[position..].iter().take(left).map(|(_, key)| key.clone());
                if !attempt.may_read(now, self.fetch_first(engine, next)) {
                    return Ok(Attempted::Later);
                }
                answer.through = *id;
                let Some(head) = engine.head(self.group, key)? else { continue };
                let head = MessageHead::decode(head.bytes())?;
                if !head.has_expired(self.clock.now(now))
                    && let Some(stored) = engine.get(self.group, key)?
                {
                    bytes += stored.len();
                    let value = stored.into_bytes().slice(head.len()..);
                    answer.items.push(Message { id: *id, value, ..Message::default() });
                }
            }
            // A reader can be ahead of a stream only if the stream was created again.
            has_news = answer.through > after || after > answer.last_id;
        }
        Ok(if attempt.may_wait && !has_news {
            Attempted::Unchanged
        } else {
            Attempted::Answer(answer)
        })
    }

    /// Runs `look` on the applied state of a stream. `None`: a record has to be fetched.
    fn with_queue<T>(
        &self,
        engine: &mut dyn StorageEngine,
        now: Monotonic,
        read: &StreamRead,
        attempt: &mut Attempt,
        look: impl Fn(&mut Queue<'_>) -> Result<T, MachineError>,
    ) -> Result<Option<T>, MachineError> {
        let context =
            Context::of(self.clock.now(now), self.levels.active, &self.machine.intake.mirror);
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
