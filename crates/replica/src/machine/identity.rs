//! Identities: a write that was executed before gets its remembered answer.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringfort_engine::{Range, ScanControl, StorageEngine, Value};
use ringfort_request::ChangeKind;
use ringfort_types::ShardTime;

use super::records::{record_bytes, replay, retry_due};
use super::{Answer, EntryContext, Machine, MachineError, Reply};
use crate::command::{CommandIdentity, CommandOperation, Operations};
use crate::fetch::FORGET_MAX;
use crate::layout::{self, Head};
use crate::retry;

/// Limits how many remembered answers one entry deletes: this number, plus one for each
/// [`FORGET_PER_BYTES`] of the entry. A command with an idempotency key is longer than that, so
/// answers are deleted faster than new ones can be added.
const FORGET_PER_ENTRY: usize = 64;
const FORGET_PER_BYTES: usize = 16;

impl Machine {
    pub(super) fn execute_identified(
        &mut self,
        engine: &dyn StorageEngine,
        at: EntryContext,
        command: Operations,
    ) -> Result<Answer, MachineError> {
        let fresh = |reply| Answer { reply, replayed: false };
        match &command.identity {
            CommandIdentity::None => Ok(fresh(self.execute(engine, at, command)?)),
            CommandIdentity::Key { .. } => self.keyed(engine, at, command),
            CommandIdentity::Session(write) => {
                self.execute_in_session(engine, at, &write.clone(), command)
            }
        }
    }

    /// Executes a command with an idempotency key. The answer to an atomic batch is stored under
    /// its first operation; marks reserve the scopes of the others.
    fn keyed(
        &mut self,
        engine: &dyn StorageEngine,
        at: EntryContext,
        command: Operations,
    ) -> Result<Answer, MachineError> {
        let fresh = |reply| Answer { reply, replayed: false };
        let mut scopes = scopes(&command);
        let fingerprint = command.fingerprint;
        let Some(first) = scopes.next() else {
            return Err(MachineError::Malformed("command without an operation"));
        };
        let others: Vec<Bytes> = scopes.collect();
        if let Some(remembered) = self.shared_record(engine, &first)? {
            if self.is_disowned() {
                // The new primary has this answer exactly if it has the write.
                return Ok(fresh(Reply::NotPrimary(self.intake.mirror.primary.as_str().into())));
            }
            return replay(remembered, fingerprint);
        }
        for scope in &others {
            if self.staged.head(engine, self.group, scope)?.is_some() {
                return Ok(fresh(Reply::Mismatch));
            }
        }
        let due = retry_due(at.stamp);
        let reply = self.execute(engine, at, command)?;
        if let Some(record) = retry::encode_remembered(fingerprint, &reply) {
            self.remember(first.clone(), record);
            self.forget_at(due, &first);
            for scope in others {
                self.remember(scope.clone(), retry::encode_part(fingerprint));
                self.forget_at(due, &scope);
            }
        }
        Ok(fresh(reply))
    }

    pub(super) fn remember(&mut self, key: Bytes, record: Bytes) {
        if self.recording.has_streams() {
            let head = Head { due: Some(retry_due(self.meta.time)), ..Head::default() };
            self.add_change(ChangeKind::Answer, key.clone(), head, Value::Shared(record.clone()));
        }
        self.meta.retry_bytes += record_bytes(&key, record.len());
        self.staged.put(key, record, Bytes::new());
    }

    pub(super) fn forget_record(
        &mut self,
        engine: &dyn StorageEngine,
        key: Bytes,
    ) -> Result<(), MachineError> {
        if let Some((_, len)) = self.staged.head(engine, self.group, &key)? {
            self.meta.retry_bytes = self.meta.retry_bytes.saturating_sub(record_bytes(&key, len));
            self.staged.delete(key);
        }
        Ok(())
    }

    /// Deletes a limited number of remembered answers, sessions and messages whose deadline has passed.
    pub(super) fn forget_due(
        &mut self,
        engine: &dyn StorageEngine,
        now: ShardTime,
        payload_bytes: usize,
    ) -> Result<(), MachineError> {
        let count_max = FORGET_PER_ENTRY + payload_bytes / FORGET_PER_BYTES;
        let (mut due, mut next) = (Vec::new(), None);
        // The keys before the first deadline are deleted ones, of which there may be very many.
        let mut start = layout::forget_key(self.next_forget.unwrap_or_default(), &[]);
        // What is deleted must not depend on where the engine cuts a scan.
        while next.is_none() {
            let range = Range::new(&start, Some(layout::FORGET_ALL.1));
            let scanned = engine.scan_heads(self.group, range, FORGET_MAX, &mut |key, value| {
                next = layout::parse_forget_key(key).map(|(time, _)| time);
                if next.take_if(|time| *time <= now && due.len() < count_max).is_none() {
                    return ScanControl::Stop;
                }
                due.push((Bytes::copy_from_slice(key), self.downtime_since(value.bytes())));
                ScanControl::Continue
            })?;
            let Some(last) = scanned.cut_after else { break };
            let reached = layout::parse_forget_key(&last).map(|(time, _)| time);
            next = next.or(reached.filter(|time| *time > now));
            start = layout::after(&last);
        }
        self.next_forget = next;
        let mut messages = BTreeMap::<Bytes, Vec<u64>>::new();
        for (forget_key, downtime_ms) in due {
            let (time, record_key) = layout::parse_forget_key(&forget_key)
                .ok_or(MachineError::Malformed("forget key"))?;
            let record_key = forget_key.slice_ref(record_key);
            self.staged.delete(forget_key.clone());
            if self.postpone(engine, now, &record_key, time, downtime_ms)? {
                continue;
            }
            if let Some((id, name)) = layout::parse_message_key(&record_key) {
                messages.entry(record_key.slice_ref(name)).or_default().push(id);
                continue;
            }
            match layout::is_session_key(&record_key) {
                true => self.forget_session(engine, now, &record_key)?,
                false => self.forget_record(engine, record_key)?,
            }
        }
        messages.iter().try_for_each(|(name, ids)| self.forget_messages(engine, name, ids))
    }
}

/// The keys under which a command is remembered, one for each operation.
fn scopes(command: &Operations) -> impl Iterator<Item = Bytes> {
    let scope = |(offset, operation): (u16, &CommandOperation)| match &command.identity {
        CommandIdentity::Key { principal, key, position } => {
            let position = position.wrapping_add(offset);
            Some(layout::idempotency_key(principal, key, position, &operation.data_key))
        }
        CommandIdentity::None | CommandIdentity::Session(_) => None,
    };
    let all: Vec<Bytes> = (0..).zip(&command.operations).filter_map(scope).collect();
    all.into_iter()
}
