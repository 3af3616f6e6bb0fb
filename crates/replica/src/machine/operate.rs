//! Executes operations on the staged state: reads, writes and expiry.

use bytes::Bytes;

use ringfort_engine::{StorageEngine, Value};
use ringfort_request::redis::keys::{is_field_clock, may_have_pages};
use ringfort_request::{ChangeKind, Done, Step};
use ringfort_types::limits::VERSION_MAX;
use ringfort_types::{FeatureLevel, Key, ShardTime, Version};

use super::client_locks::is_client_lock;
use super::old_value::OldValue;
use super::{EntryContext, Machine, MachineError, Reply, Unsuitable, counter};
use crate::batches;
use crate::command::{Action, CommandOperation, Listed, MessageAction, Operations};
use crate::layout::{self, DATA_PREFIX_BYTES, Head};

impl Machine {
    pub(super) fn execute(
        &mut self,
        engine: &dyn StorageEngine,
        at: EntryContext,
        command: Operations,
    ) -> Result<Reply, MachineError> {
        if let [CommandOperation { action: Action::Mirror(step), .. }] = &command.operations[..] {
            return self.mirror_step(engine, at, step);
        }
        if !self.is_primary() {
            return Ok(Reply::NotPrimary(self.intake.mirror.primary.as_str().into()));
        }
        if self.touches_closed(&command.operations) {
            return Ok(Reply::Restoring);
        }
        if let Some(step) = command.step {
            return self.execute_step(engine, at, *step, command.operations);
        }
        if self.first_locked(&command.operations).is_some() {
            return Ok(Reply::Locked { operation: None });
        }
        if !command.atomic {
            let Some(operation) = command.operations.into_iter().next() else {
                return Err(MachineError::Malformed("command without an operation"));
            };
            if let Action::DeleteListed(listed) = &operation.action {
                return self.delete_listed(engine, at, listed);
            }
            if let Action::Restore(step) = &operation.action {
                return self.restore_step(engine, at, step);
            }
            return Ok(match self.operation(engine, at, operation)? {
                Ok(done) => Reply::Done(done),
                Err(rejection) => rejection.reply(None),
            });
        }
        let reply = self.attempt(engine, at, command.operations);
        self.staged.close_savepoint();
        reply
    }

    /// Executes all operations or none. After a success the caller closes the savepoint, or rolls it back.
    pub(super) fn attempt(
        &mut self,
        engine: &dyn StorageEngine,
        at: EntryContext,
        operations: Vec<CommandOperation>,
    ) -> Result<Reply, MachineError> {
        self.staged.open_savepoint();
        self.usage.open_savepoint();
        self.database_sizes.open_savepoint();
        self.delay_counts.open_savepoint();
        let meta = self.meta;
        let mut all = Vec::with_capacity(operations.len());
        for (position, operation) in operations.into_iter().enumerate() {
            match self.operation(engine, at, operation)? {
                Ok(done) => all.push(done),
                Err(rejection) => {
                    self.staged.rollback();
                    self.usage.rollback();
                    self.database_sizes.rollback();
                    self.delay_counts.rollback();
                    self.meta = meta;
                    return Ok(rejection.reply(Some(position)));
                }
            }
        }
        Ok(Reply::All(all))
    }

    /// Executes an operation. If it is rejected, nothing changes.
    fn operation(
        &mut self,
        engine: &dyn StorageEngine,
        at: EntryContext,
        operation: CommandOperation,
    ) -> Result<Result<Done, Rejection>, MachineError> {
        let CommandOperation { data_key, condition, action } = operation;
        if let Action::Message(action) = action {
            return self.message_operation(engine, at, &data_key, action);
        }
        let is_get = action == Action::Get;
        let mut before = self.before(engine, &data_key, is_get)?;
        let current = before.as_ref().map_or(Version::ABSENT, |before| before.head.version);
        if !condition.holds(current) {
            return Ok(Err(Rejection::Condition(current)));
        }
        let old_len = before.as_ref().map_or(0, |before| before.value_len);
        if let Some(wanted) = condition.value() {
            let is_equal = wanted.len() == old_len
                && self.before(engine, &data_key, true)?.is_some_and(|old| old.value == wanted);
            if !is_equal {
                return Ok(Err(Rejection::Condition(current)));
            }
        }
        if is_get || matches!(action, Action::SetTtl(_)) {
            self.read_bytes += old_len;
            if self.read_bytes > READ_BYTES_MAX {
                return Ok(Err(Rejection::TooLarge));
            }
        }
        let old_due = before.as_ref().map(|before| before.head.due);
        let unsuitable = |why| Ok(Err(Rejection::Unsuitable(why, current)));
        Ok(Ok(match action {
            Action::Get => Done::Read(before.map(|before| before.found(at.stamp))),
            Action::Put { ttl_ms, value } => {
                let due = deadline(at, ttl_ms);
                Done::Put(match due.filter(|_| is_client_lock(at, &condition, &value)) {
                    Some(due) => self.put_lock(&data_key, value, due, before.as_ref()),
                    None => self.put(&data_key, value, due, before.as_ref()),
                })
            }
            Action::Delete => Done::Deleted(
                before.map(|before| self.delete(ChangeKind::Delete, &data_key, &before)),
            ),
            Action::PutKeepingTtl(value) => {
                Done::Put(self.put(&data_key, value, old_due.flatten(), before.as_ref()))
            }
            Action::Increment { ttl_ms, step } => {
                // A longer value is no number. It counts as empty, and is not read.
                if (1..=Step::TEXT_BYTES_MAX).contains(&old_len) {
                    before = self.before(engine, &data_key, true)?;
                }
                let value = match counter::add(before.as_ref().map(|old| &old.value[..]), step) {
                    Ok(value) => value,
                    Err(why) => return unsuitable(why),
                };
                let due = old_due.unwrap_or_else(|| deadline(at, ttl_ms));
                let version = self.put(&data_key, value.to_string().into(), due, before.as_ref());
                Done::Incremented { value, version }
            }
            Action::SetTtl(ttl_ms) => {
                let Some(old) = self.before(engine, &data_key, true)? else {
                    return unsuitable(Unsuitable::Absent);
                };
                Done::Put(self.set_deadline(engine, &data_key, old, deadline(at, ttl_ms))?)
            }
            Action::Check => Done::Put(current),
            Action::DeleteListed(_)
            | Action::Message(_)
            | Action::Restore(_)
            | Action::Mirror(_) => {
                return Err(MachineError::Malformed("atomic batch"));
            }
        }))
    }

    fn message_operation(
        &mut self,
        engine: &dyn StorageEngine,
        at: EntryContext,
        data_key: &Bytes,
        action: MessageAction,
    ) -> Result<Result<Done, Rejection>, MachineError> {
        let name = &data_key[DATA_PREFIX_BYTES..];
        Ok(match action {
            MessageAction::Publish(value) => {
                let version = self.next_version();
                self.publish(data_key, version, &Value::Shared(value));
                Ok(Done::Put(version))
            }
            MessageAction::Append { ttl_ms, delay_ms, value } => Ok(Done::Appended(self.append(
                engine,
                name,
                deadline(at, ttl_ms),
                delay_ms,
                value,
            )?)),
            MessageAction::Consume(consume) => {
                self.rewritten_bytes += batches::CONSUME_BYTES;
                let answer = self
                    .consume(engine, name, &consume)?
                    .map(|answer| Done::Consumed(Box::new(answer)));
                answer.ok_or(Rejection::Unsuitable(Unsuitable::TooManyGroups, Version::ABSENT))
            }
        })
    }

    /// Removes the keys that still exist. One that has expired meanwhile is removed too, but does not count.
    fn delete_listed(
        &mut self,
        engine: &dyn StorageEngine,
        at: EntryContext,
        listed: &Listed,
    ) -> Result<Reply, MachineError> {
        let mut keys = 0;
        for data_key in &listed.data_keys {
            let Some(before) = self.before(engine, data_key, false)? else { continue };
            keys += u64::from(before.head.due.is_none_or(|due| due > at.stamp));
            self.delete(ChangeKind::Delete, data_key, &before);
        }
        let last = listed.data_keys.last().filter(|_| listed.more);
        let last = last.map(|last| Key::new(Bytes::copy_from_slice(&last[DATA_PREFIX_BYTES..])));
        let next_after = last.transpose().map_err(|_| MachineError::Malformed("key"))?;
        Ok(Reply::RangeDeleted { keys, next_after })
    }

    /// The current value of a key. Its bytes are read only if `wants_value`, or if they may name the pages of a Redis collection.
    #[inline]
    pub(super) fn before(
        &self,
        engine: &dyn StorageEngine,
        data_key: &[u8],
        wants_value: bool,
    ) -> Result<Option<OldValue>, MachineError> {
        if !wants_value {
            let Some((head, value_len)) = self.head_of(engine, data_key)? else { return Ok(None) };
            if !may_have_pages(&data_key[DATA_PREFIX_BYTES..], value_len) {
                let kept = self.value_to_keep(engine, data_key, (head, value_len))?;
                return Ok(Some(OldValue { head, value_len, value: Bytes::new(), kept }));
            }
        }
        let Some(stored) = self.staged.get(engine, self.group, data_key)? else { return Ok(None) };
        let (head, len) = Head::decode(stored.head()).ok_or_else(MachineError::malformed_value)?;
        let value = stored.body(len);
        let kept = self.value_to_keep(engine, data_key, (head, value.len()))?;
        Ok(Some(OldValue { head, value_len: value.len(), value, kept }))
    }

    /// The head of a key's current value, and the length of that value.
    #[inline]
    pub(super) fn head_of(
        &self,
        engine: &dyn StorageEngine,
        data_key: &[u8],
    ) -> Result<Option<(Head, usize)>, MachineError> {
        let stored = self.staged.head(engine, self.group, data_key)?;
        let Some((stored, stored_len)) = stored else { return Ok(None) };
        let (head, len) = Head::decode(stored.bytes()).ok_or_else(MachineError::malformed_value)?;
        Ok(Some((head, stored_len - len)))
    }

    pub(super) fn put(
        &mut self,
        data_key: &[u8],
        value: Bytes,
        due: Option<ShardTime>,
        before: Option<&OldValue>,
    ) -> Version {
        let version = self.next_version();
        self.store(data_key, Head { version, due }, Value::Shared(value), before);
        version
    }

    /// Sets a key to a version that was taken before.
    pub(super) fn store(
        &mut self,
        data_key: &[u8],
        head: Head,
        value: Value<'_>,
        before: Option<&OldValue>,
    ) {
        self.count_value(data_key, head, (value.len(), &value), before);
        self.note(ChangeKind::Put, data_key, head, &value);
        self.notify_of_put(data_key, head.version, &value);
        self.stage_value(data_key, head, value);
    }

    /// The part of [`Self::store`] that follows the counters, the history and the keyspace event.
    #[inline]
    pub(super) fn stage_value(&mut self, data_key: &[u8], head: Head, value: Value<'_>) {
        self.staged.stage(data_key, Some([Value::Borrowed(head.encode_into(&mut [0; _])), value]));
    }

    /// Updates counters and expiry keys for a new value, which is given as by [`OldValue::parts`].
    #[inline]
    pub(super) fn count_value(
        &mut self,
        data_key: &[u8],
        head: Head,
        (value_len, value): (usize, &[u8]),
        before: Option<&OldValue>,
    ) {
        let Head { version, due } = head;
        self.remove_old_value(data_key, before);
        let old = before.map(OldValue::parts);
        self.orphans.note(&data_key[DATA_PREFIX_BYTES..], old, Some(value));
        self.usage.note_key(data_key, old, Some((value_len, value)));
        self.database_sizes.note(data_key, before.map(|it| it.head), Some(head));
        self.meta.keys += 1;
        self.meta.bytes += key_and_value_bytes(data_key, value_len);
        if let Some(due) = due {
            let (record, version) = (layout::expiry_key(due, data_key), version.0.to_le_bytes());
            self.staged.stage(&record, Some([&version[..], &[]].map(Value::Borrowed)));
            if record < self.due_floor {
                self.due_floor = record;
            }
            self.next_due = Some(self.next_due.map_or(due, |next| next.min(due)));
            self.may_evict = self.may_evict || !is_field_clock(&data_key[DATA_PREFIX_BYTES..]);
        }
    }

    pub(super) fn delete(
        &mut self,
        kind: ChangeKind,
        data_key: &[u8],
        before: &OldValue,
    ) -> Version {
        self.last_removal = self.next_version();
        self.remove(kind, data_key, before, self.last_removal);
        self.last_removal
    }

    pub(super) fn remove(
        &mut self,
        kind: ChangeKind,
        data_key: &[u8],
        before: &OldValue,
        version: Version,
    ) {
        self.remove_old_value(data_key, Some(before));
        self.orphans.note(&data_key[DATA_PREFIX_BYTES..], Some(before.parts()), None);
        self.usage.note_key(data_key, Some(before.parts()), None);
        self.database_sizes.note(data_key, Some(before.head), None);
        self.staged.delete(data_key);
        // A transaction took its version when it locked the key, and the lock has kept `WATCH` waiting since.
        self.removals.note(&data_key[DATA_PREFIX_BYTES..], version);
        self.note(kind, data_key, Head { version, due: None }, &Value::Borrowed(&[]));
        self.notify_of_removal(kind, data_key, before.head, version);
    }

    /// Gives a key the next version if its own is above `above`. Its value and its deadline stay.
    pub(super) fn renew_version(
        &mut self,
        engine: &dyn StorageEngine,
        data_key: Bytes,
        above: Version,
    ) -> Result<(), MachineError> {
        let before = self.before(engine, &data_key, true)?;
        let Some(before) = before.filter(|before| before.head.version > above) else {
            return Ok(());
        };
        let head = Head { version: self.next_version(), due: before.head.due };
        if let Some(due) = head.due {
            let version = Bytes::copy_from_slice(&head.version.0.to_le_bytes());
            self.staged.put(layout::expiry_key(due, &data_key), version, Bytes::new());
        }
        self.staged.put(data_key, head.encode(), before.value);
        Ok(())
    }

    /// Removes a key if it still has this version or has expired, unless it is locked. Only a primary evicts.
    ///
    /// The leader takes the version from its store. An increment that is only in the log raises it, but keeps the deadline.
    pub(super) fn expire(
        &mut self,
        engine: &dyn StorageEngine,
        at: EntryContext,
        data_key: &Bytes,
        version: Version,
    ) -> Result<(), MachineError> {
        if self.locks.holds(data_key) {
            return Ok(());
        }
        let is_meant = |head: Head| {
            let has_expired = head.due.is_some_and(|due| due <= self.expiry_time(at.stamp));
            (head.version == version && self.is_primary())
                || (has_expired && at.level >= FeatureLevel::OPERATIONS)
        };
        let before = self.before(engine, data_key, false)?;
        if let Some(before) = before.filter(|before| is_meant(before.head)) {
            let is_early = before.head.due.is_some_and(|due| due > self.meta.time);
            self.removed.evicted_keys += u64::from(is_early);
            self.delete(ChangeKind::Expire, data_key, &before);
        }
        Ok(())
    }

    /// Updates counters and expiry keys when a value is replaced or removed.
    #[inline]
    fn remove_old_value(&mut self, data_key: &[u8], before: Option<&OldValue>) {
        let Some(before) = before else { return };
        // These counters could fall below zero only if the store is malformed, which is no reason
        // to end the process.
        self.meta.keys = self.meta.keys.saturating_sub(1);
        let bytes = key_and_value_bytes(data_key, before.value_len);
        self.meta.bytes = self.meta.bytes.saturating_sub(bytes);
        self.removed.bytes += bytes;
        if let Some(due) = before.head.due {
            self.staged.delete(layout::expiry_key(due, data_key));
        }
        if let Some(value) = &before.kept {
            self.keep_value(data_key, before.head.version, value.clone());
        }
    }

    pub(super) fn next_version(&mut self) -> Version {
        self.meta.revision += 1;
        assert!(self.meta.revision <= VERSION_MAX, "the shard has used up its versions");
        Version(self.meta.revision)
    }
}

pub(super) fn deadline(at: EntryContext, ttl_ms: Option<u64>) -> Option<ShardTime> {
    // Time stamps are rounded down to milliseconds. The additional one prevents early expiry.
    ttl_ms.map(|ttl| ShardTime(at.stamp.0.saturating_add(ttl).saturating_add(1)))
}

/// Limits the bytes of values that one entry may read, or write again with another deadline. All replicas must agree, so it
/// is a constant. A leader already refuses requests that it knows to exceed the limit.
pub(crate) const READ_BYTES_MAX: usize = 128 << 20;

/// Why an operation was not executed.
enum Rejection {
    /// The condition does not hold for this version.
    Condition(Version),
    /// The key at this version does not suit the operation.
    Unsuitable(Unsuitable, Version),
    /// The entry has read too much.
    TooLarge,
}

impl Rejection {
    fn reply(self, operation: Option<usize>) -> Reply {
        match self {
            Self::Condition(current) => Reply::PreconditionFailed { current, operation },
            Self::Unsuitable(why, current) => Reply::Unsuitable { why, current, operation },
            Self::TooLarge => Reply::TooLarge,
        }
    }
}

fn key_and_value_bytes(data_key: &[u8], value_len: usize) -> u64 {
    (data_key.len() - DATA_PREFIX_BYTES + value_len) as u64
}
