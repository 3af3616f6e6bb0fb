//! Applies the effects of Redis programs. The machine knows no Redis command: a round only puts, patches, deletes and publishes.

use ringfort_engine::StorageEngine;
use ringfort_request::ChangeKind;
use ringfort_request::redis::{EffectRef, Effects, Events, keys};
use ringfort_types::ShardTime;

use super::old_value::OldValue;
use super::{EntryContext, Machine, MachineError, Reply};
use crate::command::{LoggedEffects, Round};
use crate::layout::{DATA_PREFIX_BYTES, Head};

/// The keys of so many effects are loaded together. More records would not stay in the fastest cache of the processor.
const WARMED_KEYS: usize = 32;

impl Machine {
    pub(super) fn round(
        &mut self,
        engine: &dyn StorageEngine,
        at: EntryContext,
        round: &Round<LoggedEffects>,
    ) -> Result<Reply, MachineError> {
        // Another leader may have written since the programs ran.
        if round.term != at.term {
            return Ok(Reply::Undecided);
        }
        engine.warm(self.group, &[], &mut round.effects.patches().map(|(key, _)| key));
        for (key, patch) in round.effects.patches() {
            if self.head_of(engine, key)?.is_none_or(|(old, _)| old.version != patch.version) {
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
        round: &Round<LoggedEffects>,
    ) -> Result<(), MachineError> {
        // The round has the events of its own commands.
        let events = self.events;
        self.events = events.only(Events::EXPIRED);
        let mut transient = Vec::new();
        let mut upcoming = round.effects.each().map(EffectRef::key);
        for (position, effect) in round.effects.each().enumerate() {
            if position % WARMED_KEYS == 0 {
                engine.warm(self.group, &[], &mut upcoming.by_ref().take(WARMED_KEYS));
            }
            if let (Some(written), EffectRef::Put { key, .. } | EffectRef::Patch { key, .. }) =
                (&mut self.programs.written, effect)
            {
                written.insert(round.effects.slice(key));
            }
            match effect {
                EffectRef::Patch { key, patch, due } => {
                    let head = Head { version: self.next_version(), due };
                    self.apply_patch(engine, key, head, patch)?;
                }
                EffectRef::Put { key, value, due } => {
                    let before = self.before_round(engine, key, round.time)?;
                    let head = Head { version: self.next_version(), due };
                    self.store(key, head, round.effects.share(value), before.as_ref());
                }
                EffectRef::Delete { key } => {
                    if let Some(before) = self.before_round(engine, key, round.time)? {
                        self.delete(ChangeKind::Delete, key, &before);
                    } else {
                        // The round has created the key and removed it again, which `WATCH` has to notice.
                        let revision = self.next_version();
                        self.removals.note(&key[DATA_PREFIX_BYTES..], revision);
                        transient.push(round.effects.slice(key));
                    }
                }
                EffectRef::Publish { channel, message } => {
                    let version = self.next_version();
                    self.publish(channel, version, &round.effects.share(message));
                }
            }
        }
        // The alarm of a hash may follow the hash among the effects.
        for key in transient.iter().filter_map(|key| keys::split(&key[DATA_PREFIX_BYTES..])) {
            if let (database, [keys::NAMES, name @ ..]) = key {
                self.orphans.alarms.note_removal(database, name);
            }
        }
        self.events = events;
        self.remember_for_redis(engine, at, &round.answers)
    }

    /// The value that the programs saw. A key that had expired for them is removed first, so that watchers see its expiry.
    #[inline]
    pub(super) fn before_round(
        &mut self,
        engine: &dyn StorageEngine,
        data_key: &[u8],
        time: ShardTime,
    ) -> Result<Option<OldValue>, MachineError> {
        let mut before = self.before(engine, data_key, false)?;
        if let Some(expired) = before.take_if(|old| old.head.due.is_some_and(|due| due <= time)) {
            self.delete(ChangeKind::Expire, data_key, &expired);
        }
        Ok(before)
    }
}
