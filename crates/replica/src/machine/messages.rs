//! Executes the operations on channels and streams.

use bytes::Bytes;
use prost::Message as Encoding;
use ringfort_engine::StorageEngine;
use ringfort_request::{
    Ack, ChangeKind, Claim, Consume, ConsumeStep, GROUPS_MAX, MESSAGES_MAX, Message, Messages,
};
use ringfort_types::{ShardTime, Version};

use super::{Machine, MachineError, READ_BYTES_MAX};
use crate::layout::{self, Head};
use crate::messages::{self, ANSWER_BYTES, DEADLINE_BYTES, Group, Pending, Stream};

/// The most ids without a message that a claim passes, or an expiry in search of the first one.
const SEARCH_MAX: usize = 64;
/// What a stream or a message takes besides its key and value. Unlike keys, they are not counted elsewhere.
const OVERHEAD_BYTES: u64 = 96;

impl Machine {
    pub(super) fn publish(&mut self, data_key: &Bytes, version: Version, value: &Bytes) {
        self.note(ChangeKind::Message, data_key, Head { version, due: None }, value);
    }

    /// Returns the id of the message.
    pub(super) fn append(
        &mut self,
        engine: &dyn StorageEngine,
        name: &[u8],
        due: Option<ShardTime>,
        value: Bytes,
    ) -> Result<u64, MachineError> {
        let mut stream = self.stream_or_new(engine, name)?;
        stream.last += 1;
        let id = stream.last;
        self.add_message(name, &mut stream, (id, due), value);
        self.save(layout::stream_key(name), &stream);
        Ok(id)
    }

    /// Loads the stream `name`, or creates the stream if it does not exist. The caller has to save the stream.
    pub(super) fn stream_or_new(
        &mut self,
        engine: &dyn StorageEngine,
        name: &[u8],
    ) -> Result<Stream, MachineError> {
        let stored = self.load(engine, &layout::stream_key(name))?;
        self.meta.bytes += if stored.is_none() { name.len() as u64 + OVERHEAD_BYTES } else { 0 };
        self.stream_changes.raise(name);
        Ok(stored.unwrap_or_else(|| {
            let new = Stream { generation: self.next_version().0, first: 1, ..Stream::default() };
            let value = new.change_value(&self.intake.mirror);
            self.note_stream(
                ChangeKind::Stream,
                name,
                Head { version: Version::ABSENT, due: None },
                || value,
            );
            new
        }))
    }

    /// Stores a message under an id that has none.
    pub(super) fn add_message(
        &mut self,
        name: &[u8],
        stream: &mut Stream,
        (id, due): (u64, Option<ShardTime>),
        value: Bytes,
    ) {
        (stream.count, stream.bytes) = (stream.count + 1, stream.bytes + value.len() as u64);
        self.note_stream(ChangeKind::Appended, name, Head { version: Version(id), due }, || {
            value.clone()
        });
        let key = stream.message_key(id, name);
        self.meta.bytes += (key.len() + value.len()) as u64 + OVERHEAD_BYTES;
        // The deadlines of keys are those that eviction takes, so messages are kept with the remembered answers.
        if let Some(due) = due {
            self.forget_at(due, &key);
        }
        self.staged.put(
            key,
            Bytes::copy_from_slice(&due.unwrap_or_default().0.to_le_bytes()),
            value,
        );
    }

    /// `None`: the stream has too many groups for another one.
    pub(super) fn consume(
        &mut self,
        engine: &dyn StorageEngine,
        name: &[u8],
        consume: &Consume,
    ) -> Result<Option<Messages>, MachineError> {
        let stream: Option<Stream> = self.load(engine, &layout::stream_key(name))?;
        let key = layout::group_key(
            stream.as_ref().map_or(0, |stream| stream.generation),
            &consume.group,
        );
        let group: Option<Group> = self.load(engine, &key)?;
        self.stream_changes.raise(name);
        let found = |found| Messages { found, ..Messages::default() };
        Ok(Some(match (&consume.step, stream, group) {
            (Some(ConsumeStep::Ack(ack)), _, Some(mut group)) => {
                let acknowledged = acknowledge(&mut group, ack);
                self.save_group(key, (name, &consume.group), &group);
                found(acknowledged)
            }
            (Some(ConsumeStep::Ack(ack)), _, None) => found(vec![false; ack.receipts.len()]),
            (Some(ConsumeStep::Claim(claim)), Some(mut stream), group) => {
                if group.is_none() {
                    if stream.groups.len() >= GROUPS_MAX {
                        return Ok(None);
                    }
                    stream.groups.push(consume.group.clone());
                    self.save(layout::stream_key(name), &stream);
                }
                let mut group = group.unwrap_or_default();
                let claimed = self.claim(engine, (name, &stream), &mut group, *claim)?;
                self.save_group(key, (name, &consume.group), &group);
                claimed
            }
            (None, Some(stream), _) if consume.group.is_empty() => {
                Messages { more: self.delete_stream(engine, name, stream)?, ..found(vec![true]) }
            }
            (None, Some(stream), Some(_)) => {
                self.delete_group(name, stream, &consume.group);
                found(vec![true])
            }
            (_, None, _) | (None, _, None) => Messages::default(),
        }))
    }

    fn claim(
        &mut self,
        engine: &dyn StorageEngine,
        (name, stream): (&[u8], &Stream),
        group: &mut Group,
        claim: Claim,
    ) -> Result<Messages, MachineError> {
        let (now, number) = (self.meta.time, self.next_version().0);
        // Time stamps are rounded down, and a lease must not end early.
        let due = now.0.saturating_add(claim.lease_ms).saturating_add(1);
        let (mut answer, mut bytes) = (stream.answer(&self.intake.mirror), 0);
        for id in
            Vec::from_iter(group.claimable(stream, now).take(claim.limit as usize + SEARCH_MAX))
        {
            if answer.items.len() >= claim.limit as usize
                || bytes >= ANSWER_BYTES
                || self.read_bytes > READ_BYTES_MAX
            {
                break;
            }
            let place = group.pending.partition_point(|pending| pending.id < id);
            let earlier = (id <= group.cursor).then(|| group.pending.remove(place));
            group.cursor = group.cursor.max(id);
            let key = stream.message_key(id, name);
            let deadline = self
                .staged
                .head(engine, self.group, &key)?
                .map(|(head, _)| messages::deadline_of(head.bytes()))
                .transpose()?;
            let stored = if deadline.is_some_and(|due| due.is_none_or(|due| due > now)) {
                self.staged.get(engine, self.group, &key)?
            } else {
                None
            };
            let Some(value) = stored.map(|stored| stored.body(DEADLINE_BYTES)) else {
                answer.expired.extend(earlier.map(|_| id));
                continue;
            };
            (bytes, self.read_bytes) = (bytes + value.len(), self.read_bytes + value.len());
            let deliveries = earlier.map_or(0, |earlier| earlier.deliveries) + 1;
            group.pending.insert(place, Pending { id, claim: number, due, deliveries });
            answer.items.push(Message { id, value, claim: number, deliveries });
        }
        Ok(answer)
    }

    pub(super) fn save_group(
        &mut self,
        key: Bytes,
        (stream, name): (&[u8], &Bytes),
        group: &Group,
    ) {
        self.note_stream(ChangeKind::Group, stream, Head::default(), || group.state(name));
        self.save(key, group);
    }

    pub(super) fn delete_group(&mut self, name: &[u8], mut stream: Stream, group: &Bytes) {
        stream.groups.retain(|known| known != group);
        self.staged.delete(layout::group_key(stream.generation, group));
        self.save(layout::stream_key(name), &stream);
        self.note_stream(ChangeKind::GroupDeleted, name, Head::default(), || {
            Group::default().state(group)
        });
    }

    /// Deletes the first messages, and with the last one the stream. Returns whether more are left.
    pub(super) fn delete_stream(
        &mut self,
        engine: &dyn StorageEngine,
        name: &[u8],
        mut stream: Stream,
    ) -> Result<bool, MachineError> {
        for id in stream.ids_after(0).take(MESSAGES_MAX as usize) {
            self.delete_message(engine, name, &mut stream, id)?;
            stream.first = id + 1;
        }
        self.save(layout::stream_key(name), &stream);
        if stream.count == 0 {
            self.note_stream(ChangeKind::StreamDeleted, name, Head::default(), Bytes::new);
            self.staged.delete(layout::stream_key(name));
            self.meta.bytes = self.meta.bytes.saturating_sub(name.len() as u64 + OVERHEAD_BYTES);
            stream
                .groups
                .iter()
                .for_each(|group| self.staged.delete(layout::group_key(stream.generation, group)));
        }
        Ok(stream.count > 0)
    }

    /// Removes a message whose deadline has passed.
    pub(super) fn forget_message(
        &mut self,
        engine: &dyn StorageEngine,
        id: u64,
        name: &[u8],
    ) -> Result<(), MachineError> {
        let Some(mut stream) = self.load::<Stream>(engine, &layout::stream_key(name))? else {
            return Ok(());
        };
        self.remove_message(engine, name, &mut stream, id)?;
        if stream.count == 0 {
            stream.first = stream.last + 1;
        }
        for id in stream.ids_after(0).take(SEARCH_MAX) {
            if self.staged.head(engine, self.group, &stream.message_key(id, name))?.is_some() {
                break;
            }
            stream.first = id + 1;
        }
        self.save(layout::stream_key(name), &stream);
        Ok(())
    }

    pub(super) fn delete_message(
        &mut self,
        engine: &dyn StorageEngine,
        name: &[u8],
        stream: &mut Stream,
        id: u64,
    ) -> Result<(), MachineError> {
        let count = stream.count;
        self.remove_message(engine, name, stream, id)?;
        if stream.count < count {
            let head = Head { version: Version(id), due: None };
            self.note_stream(ChangeKind::MessageDeleted, name, head, Bytes::new);
        }
        Ok(())
    }

    pub(super) fn remove_message(
        &mut self,
        engine: &dyn StorageEngine,
        name: &[u8],
        stream: &mut Stream,
        id: u64,
    ) -> Result<(), MachineError> {
        let key = stream.message_key(id, name);
        let Some((head, len)) = self.staged.head(engine, self.group, &key)? else { return Ok(()) };
        if let Some(due) = messages::deadline_of(head.bytes())? {
            self.staged.delete(layout::forget_key(due, &key));
        }
        let value_bytes = (len - DEADLINE_BYTES) as u64;
        (stream.count, stream.bytes) =
            (stream.count.saturating_sub(1), stream.bytes.saturating_sub(value_bytes));
        self.meta.bytes =
            self.meta.bytes.saturating_sub(key.len() as u64 + value_bytes + OVERHEAD_BYTES);
        self.removed.bytes += key.len() as u64 + value_bytes;
        self.staged.delete(key);
        Ok(())
    }

    pub(super) fn load<M: Encoding + Default>(
        &self,
        engine: &dyn StorageEngine,
        key: &[u8],
    ) -> Result<Option<M>, MachineError> {
        self.staged
            .get(engine, self.group, key)?
            .map(|stored| messages::decode(stored.head()))
            .transpose()
    }

    pub(super) fn save(&mut self, key: Bytes, record: &impl Encoding) {
        self.staged.put(key, record.encode_to_vec().into(), Bytes::new());
    }
}

/// Ends the pending deliveries that the receipts name. Returns for each receipt whether it matched a pending delivery.
fn acknowledge(group: &mut Group, ack: &Ack) -> Vec<bool> {
    let found = ack.receipts.iter().map(|receipt| {
        let place = group.pending.binary_search_by_key(&receipt.id, |pending| pending.id).ok();
        place
            .filter(|at| group.pending[*at].claim == receipt.claim)
            .map(|at| group.pending.remove(at))
            .is_some()
    });
    found.collect()
}
