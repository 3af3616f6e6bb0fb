//! Applies the effects of Redis programs. The machine knows no Redis command: a round only puts, patches, deletes and publishes.

use bytes::Bytes;
use ringfort_engine::StorageEngine;
use ringfort_request::ChangeKind;
use ringfort_request::redis::keys::may_have_pages;
use ringfort_request::redis::{Effect, Events, Patch};
use ringfort_types::ShardTime;

use super::old_value::OldValue;
use super::{EntryContext, Machine, MachineError, Reply};
use crate::command::Round;
use crate::layout::{DATA_PREFIX_BYTES, Head};

impl Machine {
    pub(super) fn round(
        &mut self,
        engine: &dyn StorageEngine,
        at: EntryContext,
        round: Round,
    ) -> Result<Reply, MachineError> {
        // Another leader may have written since the programs ran.
        if round.term != at.term {
            return Ok(Reply::Undecided);
        }
        engine.warm(self.group, &Vec::from_iter(round.effects.iter().map(Effect::key)));
        for effect in &round.effects {
            if let Effect::Patch { key, patch, .. } = effect
                && self
                    .before(engine, key, false)?
                    .is_none_or(|old| old.head.version != patch.version)
            {
                return Ok(Reply::Undecided);
            }
        }
        self.apply_round(engine, at, round).map(|()| Reply::All(Vec::new()))
    }

    /// Applies a round whose keys are still as its programs saw them.
    pub(super) fn apply_round(
        &mut self,
        engine: &dyn StorageEngine,
        at: EntryContext,
        round: Round,
    ) -> Result<(), MachineError> {
        // The round has the events of its own commands.
        let events = self.events;
        self.events = events.only(Events::EXPIRED);
        for effect in round.effects {
            if let (Some(keys), Effect::Put { key, .. } | Effect::Patch { key, .. }) =
                (&mut self.programs.written, &effect)
            {
                keys.insert(key.clone());
            }
            match effect {
                Effect::Patch { key, patch, due } => {
                    let (before, value) = self.patched(engine, &key, &patch)?;
                    self.rewritten_bytes += value.len();
                    let head = Head { version: self.next_version(), due };
                    self.store(key, head, value, Some(&before));
                }
                Effect::Put { key, value, due } => {
                    let before = self.before_round(engine, &key, round.time)?;
                    let head = Head { version: self.next_version(), due };
                    self.store(key, head, value, before.as_ref());
                }
                Effect::Delete { key } => {
                    if let Some(before) = self.before_round(engine, &key, round.time)? {
                        self.delete(ChangeKind::Delete, &key, &before);
                    } else {
                        // The round has created the key and removed it again, which `WATCH` has to notice.
                        let revision = self.next_version();
                        self.removals.note(&key[DATA_PREFIX_BYTES..], revision);
                    }
                }
                Effect::Publish { channel, message } => {
                    let version = self.next_version();
                    self.publish(&channel, version, &message);
                }
            }
        }
        self.events = events;
        round.answers.into_iter().try_for_each(|answer| self.remember_for_redis(engine, at, answer))
    }

    /// The state of a key before a patch, and its value after the patch.
    fn patched(
        &self,
        engine: &dyn StorageEngine,
        data_key: &[u8],
        patch: &Patch,
    ) -> Result<(OldValue, Bytes), MachineError> {
        let malformed = || MachineError::Malformed("patch");
        let stored = self.staged.get(engine, self.group, data_key)?.ok_or_else(malformed)?;
        let (head, len) = Head::decode(stored.head()).ok_or(MachineError::Malformed("value"))?;
        let old = stored.body_slice(len);
        let is_needed = may_have_pages(&data_key[DATA_PREFIX_BYTES..], old.len());
        let value = if is_needed { stored.body(len) } else { Bytes::new() };
        let new = patch.apply(old).ok_or_else(malformed)?;
        Ok((OldValue { head, value_len: old.len(), value }, new))
    }

    /// The value that the programs saw. A key that had expired for them is removed first, so that watchers see its expiry.
    pub(super) fn before_round(
        &mut self,
        engine: &dyn StorageEngine,
        data_key: &Bytes,
        time: ShardTime,
    ) -> Result<Option<OldValue>, MachineError> {
        let mut before = self.before(engine, data_key, false)?;
        if let Some(expired) = before.take_if(|old| old.head.due.is_some_and(|due| due <= time)) {
            self.delete(ChangeKind::Expire, data_key, &expired);
        }
        Ok(before)
    }
}
