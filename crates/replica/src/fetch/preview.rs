//! Finds out what a command on a stream reads, by running the command on a copy of the records that are in memory.

use bytes::Bytes;
use ringfort_engine::{Value, ValueHead};
use ringfort_request::{ConsumeStep, MESSAGES_MAX};
use ringfort_types::GroupId;

use super::Fetcher;
use crate::command::MessageAction;
use crate::machine::MachineError;
use crate::queue::{Context, Queue, Records};

/// The records of streams, as far as they are in memory. It changes nothing in the engine.
///
/// A record that has to be fetched reads as absent, and such a message as empty, so that one run finds as many missing keys as possible.
/// The result of a run is therefore valid only if the fetcher reports nothing as missing.
pub(crate) struct Preview<'f, 'a> {
    pub(crate) fetcher: &'f mut Fetcher<'a>,
    pub(crate) group: GroupId,
    /// Whether a read waits for the disk instead.
    pub(crate) may_block: bool,
}

impl Records for Preview<'_, '_> {
    fn get(&mut self, key: &Bytes) -> Result<Option<Bytes>, MachineError> {
        if let Some(written) = self.fetcher.written.get(key) {
            return Ok(written.as_ref().map(|(record, _)| record.clone()));
        }
        let is_ready = self.may_block || self.fetcher.engine.fetch(self.group, key);
        if !self.fetcher.note(self.group, is_ready) {
            return Ok(None);
        }
        Ok(self.fetcher.engine.get(self.group, key)?.map(Value::into_bytes))
    }

    fn head(&mut self, key: &Bytes) -> Result<Option<(ValueHead, usize)>, MachineError> {
        if let Some(written) = self.fetcher.written.get(key) {
            return Ok(written.as_ref().map(|(head, len)| (ValueHead::of(head), *len)));
        }
        let is_ready = self.may_block || self.fetcher.engine.fetch_head(self.group, key);
        if !self.fetcher.note(self.group, is_ready) {
            return Ok(Some((ValueHead::of(&[0; 8]), 8)));
        }
        Ok(self.fetcher.engine.head(self.group, key)?.map(|head| (head, head.value_len())))
    }

    fn body(&mut self, key: &Bytes, _head_len: usize) -> Result<Bytes, MachineError> {
        if !self.fetcher.written.contains_key(key) {
            self.fetcher.values.push((self.group, key.clone()));
        }
        Ok(Bytes::new())
    }

    fn put(&mut self, key: Bytes, head: Bytes, body: Bytes) {
        let len = head.len() + body.len();
        self.fetcher.written.insert(key, Some((head, len)));
    }

    fn delete(&mut self, key: Bytes) {
        self.fetcher.written.insert(key, None);
    }

    /// A version becomes the generation of a new stream, which must differ from that of every other stream.
    fn next_version(&mut self) -> u64 {
        self.fetcher.versions += 1;
        u64::MAX - self.fetcher.versions
    }
}

impl Fetcher<'_> {
    /// Adds what a change of the stream `name` reads.
    pub(super) fn preview<T>(
        &mut self,
        group: GroupId,
        context: Context,
        name: &[u8],
        change: impl FnOnce(&mut Queue<'_>) -> Result<T, MachineError>,
    ) -> Option<T> {
        if self.abandoned.contains(name) {
            return None;
        }
        let mut records = Preview { fetcher: self, group, may_block: false };
        // A true error is reported when the entry is applied.
        let result = Queue::change(&mut records, context, name, change).ok();
        self.abandoned.extend(result.is_none().then(|| name.to_vec()));
        result
    }

    /// Adds what an operation on a stream reads.
    pub(super) fn stream(
        &mut self,
        group: GroupId,
        context: Context,
        name: &[u8],
        action: &MessageAction,
    ) {
        match action {
            MessageAction::Publish(_) => {}
            MessageAction::Append { delay_ms, value, .. } => {
                self.preview(group, context, name, |queue| {
                    queue.append(None, *delay_ms, value.clone())
                });
            }
            MessageAction::Consume(consume) => {
                if consume.group.is_empty()
                    && matches!(
                        consume.step,
                        None | Some(ConsumeStep::DeleteIf(_) | ConsumeStep::Trim(_))
                    )
                {
                    let oldest = self.preview(group, context, name, |queue| {
                        let ids = queue.stream.first..=queue.stream.last;
                        Ok(Vec::from_iter(
                            ids.take(MESSAGES_MAX as usize)
                                .map(|id| queue.stream.message_key(id, name)),
                        ))
                    });
                    self.neighbours(group, &oldest.unwrap_or_default());
                    if self.missing.is_some() {
                        return;
                    }
                }
                self.preview(group, context, name, |queue| queue.consume(consume));
            }
        }
    }
}
