//! Reads of streams.

use ringfort_engine::StorageEngine;
use ringfort_request::{
    GroupInfo, MESSAGES_MAX, Message, Operation, Selector, StreamPart, StreamRead,
};
use ringfort_types::Monotonic;

use super::Replica;
use super::follow::{Attempt, Attempted, query_of};
use crate::layout;
use crate::machine::MachineError;
use crate::messages::{self, ANSWER_BYTES, DEADLINE_BYTES, Group, Stream};

impl Replica {
    pub(super) fn read_stream(
        &self,
        engine: &mut dyn StorageEngine,
        now: Monotonic,
        read: &StreamRead,
        attempt: &mut Attempt,
    ) -> Result<Attempted<ringfort_request::Messages>, MachineError> {
        let (name, key, time) = (&read.name, layout::stream_key(&read.name), self.clock.now(now));
        if self.machine.is_closed(Operation::STREAMS, name) {
            return Ok(Attempted::Restoring);
        }
        let locked = query_of(
            Operation::STREAMS,
            &Selector { prefix: name.clone(), is_exact: true, ..Selector::default() },
        );
        if self.is_range_locked(now, attempt.asked, &locked)
            || !attempt.may_read(now, engine.fetch(self.group, &key))
        {
            return Ok(Attempted::Later);
        }
        let stored: Option<Stream> = messages::read(engine, self.group, &key)?;
        let Some(stream) = stored else {
            return Ok(if attempt.may_wait {
                Attempted::Unchanged
            } else {
                Attempted::Answer(ringfort_request::Messages::default())
            });
        };
        let mut answer = stream.answer(&self.machine.intake.mirror);
        let groups = match &read.part {
            None => &stream.groups[..],
            Some(StreamPart::Claimable(group)) => std::slice::from_ref(group),
            Some(StreamPart::After(_)) => &[],
        };
        let keys = groups.iter().map(|group| layout::group_key(stream.generation, group));
        for (position, (name, key)) in groups.iter().zip(keys.clone()).enumerate() {
            if !attempt.may_read(now, self.fetch_first(engine, keys.clone().skip(position))) {
                return Ok(Attempted::Later);
            }
            let group: Group = messages::read(engine, self.group, &key)?.unwrap_or_default();
            let ids = stream.ids_after(group.cursor);
            let backlog = ids.end.saturating_sub(ids.start).min(stream.count);
            answer.more |= group.claimable(&stream, time).next().is_some();
            answer.groups.push(GroupInfo {
                name: name.clone(),
                pending: group.pending.len() as u64,
                backlog,
            });
        }
        let Some(StreamPart::After(after)) = read.part else {
            return Ok(if attempt.may_wait && !answer.more {
                Attempted::Unchanged
            } else {
                Attempted::Answer(answer)
            });
        };
        let mut bytes = 0;
        answer.through = after;

        for id in stream.ids_after(after).take(MESSAGES_MAX as usize) {
            let left = (read.limit as usize).saturating_sub(answer.items.len());
            if left == 0 || bytes >= ANSWER_BYTES {
                break;
            }
            let keys = (id..=stream.last).take(left).map(|id| stream.message_key(id, name));
            if !attempt.may_read(now, self.fetch_first(engine, keys)) {
                return Ok(Attempted::Later);
            }
            answer.through = id;
            let key = stream.message_key(id, name);
            let Some(head) = engine.head(self.group, &key)? else { continue };
            if messages::deadline_of(head.bytes())?.is_none_or(|due| due > time)
                && let Some(stored) = engine.get(self.group, &key)?
            {
                bytes += stored.len();
                answer.items.push(Message {
                    id,
                    value: stored.into_bytes().slice(DEADLINE_BYTES..),
                    ..Message::default()
                });
            }
        }
        Ok(if attempt.may_wait && answer.through == after {
            Attempted::Unchanged
        } else {
            Attempted::Answer(answer)
        })
    }
}
