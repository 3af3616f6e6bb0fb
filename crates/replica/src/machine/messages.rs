//! Executes the operations on channels and streams. The rules of streams are in [`crate::queue`].

use bytes::Bytes;
use prost::Message;
use ringfort_engine::{StorageEngine, Value, ValueHead};
use ringfort_request::{Change, ChangeKind, Consume, Operation, StreamAnswer};
use ringfort_types::{ShardTime, Version};

use super::operate::deadline;
use super::{EntryContext, Machine, MachineError, READ_BYTES_MAX};
use crate::layout::{self, Head};
use crate::messages;
use crate::queue::{Context, Queue, Records};
use crate::usage::Tally;

/// The staged state of a shard, as the records of one stream.
struct Staged<'a> {
    machine: &'a mut Machine,
    engine: &'a dyn StorageEngine,
}

impl Records for Staged<'_> {
    fn get(&mut self, key: &Bytes) -> Result<Option<Bytes>, MachineError> {
        let stored = self.machine.staged.get(self.engine, self.machine.group, key)?;
        Ok(stored.map(|stored| Bytes::copy_from_slice(stored.head())))
    }

    fn head(&mut self, key: &Bytes) -> Result<Option<(ValueHead, usize)>, MachineError> {
        Ok(self.machine.staged.head(self.engine, self.machine.group, key)?)
    }

    fn body(&mut self, key: &Bytes, head_len: usize) -> Result<Bytes, MachineError> {
        let stored = self.machine.staged.get(self.engine, self.machine.group, key)?;
        let body = stored.ok_or(MachineError::Malformed("message of a stream"))?.body(head_len);
        self.machine.read_bytes += body.len();
        Ok(body)
    }

    fn put(&mut self, key: Bytes, head: Bytes, body: Bytes) {
        self.machine.staged.put(key, head, body);
    }

    fn delete(&mut self, key: Bytes) {
        self.machine.staged.delete(key);
    }

    fn next_version(&mut self) -> u64 {
        self.machine.next_version().0
    }

    fn may_read_more(&self) -> bool {
        self.machine.read_bytes <= READ_BYTES_MAX
    }

    fn note(&mut self, kind: ChangeKind, name: &[u8], head: Head, value: &dyn Fn() -> Bytes) {
        self.machine.note_stream(kind, name, head, value);
    }

    fn forget_at(&mut self, due: ShardTime, key: &Bytes) {
        self.machine.forget_at(due, key);
    }

    fn await_time(&mut self, due: ShardTime) {
        self.machine.meta.queues_due = self.machine.meta.queues_due.max(due);
    }

    fn count_added(&mut self, bytes: u64) {
        self.machine.meta.bytes += bytes;
    }

    fn count_removed(&mut self, bytes: u64, stored_bytes: u64) {
        self.machine.meta.bytes = self.machine.meta.bytes.saturating_sub(bytes);
        self.machine.removed.bytes += stored_bytes;
    }
}

impl Machine {
    pub(super) fn publish(&mut self, data_key: &[u8], version: Version, value: &Value<'_>) {
        self.note(ChangeKind::Message, data_key, Head { version, due: None }, value);
    }

    /// Returns the id of the message.
    pub(super) fn append(
        &mut self,
        engine: &dyn StorageEngine,
        name: &[u8],
        due: Option<ShardTime>,
        delay_ms: u64,
        value: Bytes,
    ) -> Result<u64, MachineError> {
        self.change_stream(engine, name, |queue| queue.append(due, delay_ms, value))
    }

    /// `None`: the stream has too many groups for another one.
    pub(super) fn consume(
        &mut self,
        engine: &dyn StorageEngine,
        name: &[u8],
        consume: &Consume,
    ) -> Result<Option<StreamAnswer>, MachineError> {
        self.change_stream(engine, name, |queue| queue.consume(consume))
    }

    /// Removes messages whose deadline has passed. The stream and its groups are written once for all of them.
    pub(super) fn forget_messages(
        &mut self,
        engine: &dyn StorageEngine,
        name: &[u8],
        ids: &[u64],
    ) -> Result<(), MachineError> {
        self.change_stream(engine, name, |queue| ids.iter().try_for_each(|id| queue.expire(*id)))
    }

    /// Applies the change of a restore or a mirror.
    pub(super) fn restore_stream(
        &mut self,
        engine: &dyn StorageEngine,
        at: EntryContext,
        change: &Change,
    ) -> Result<(), MachineError> {
        let due = deadline(at, change.ttl_ms);
        self.change_stream(engine, &change.key, |queue| queue.restore(change, due))
    }

    fn change_stream<T>(
        &mut self,
        engine: &dyn StorageEngine,
        name: &[u8],
        change: impl FnOnce(&mut Queue<'_>) -> Result<T, MachineError>,
    ) -> Result<T, MachineError> {
        let mut context = Context::of(self.meta.time, self.level, &self.intake.mirror);
        context.is_serving &= !self.is_closed(Operation::STREAMS, name);
        self.stream_changes.raise(name);
        let delays = self.delay_counts.take(name, self.staged.has_savepoint());
        let counted = |queue: &mut Queue<'_>| {
            queue.lend_count(delays);
            let old = Tally::of_stream(name, &queue.stream);
            Ok((change(queue)?, old, Tally::of_stream(name, &queue.stream), queue.return_count()))
        };
        let (result, old, new, delays) =
            Queue::change(&mut Staged { machine: self, engine }, context, name, counted)?;
        self.delay_counts.set(name, delays);
        if !self.usage.is_empty() {
            self.usage.note(name, &layout::stream_key(name), old, new);
        }
        Ok(result)
    }

    pub(super) fn load<M: Message + Default>(
        &self,
        engine: &dyn StorageEngine,
        key: &[u8],
    ) -> Result<Option<M>, MachineError> {
        self.staged
            .get(engine, self.group, key)?
            .map(|stored| messages::decode(stored.head()))
            .transpose()
    }

    pub(super) fn save(&mut self, key: Bytes, record: &impl Message) {
        self.staged.put(key, record.encode_to_vec().into(), Bytes::new());
    }
}
