//! Continues the state of a shard under a new group, after the old one has lost its majority.
//!
//! The lost replicas may have acknowledged writes that this one has never seen. None of their versions may occur again:
//!
//! - The revision jumps above all that they can have reached.
//! - The last entries of the log are not known to be committed. They are applied, because they may have been acknowledged. But the lost
//!   replicas may also have replaced them by other writes with the same versions. Their keys therefore get new versions.

use std::collections::BTreeSet;

use bytes::Bytes;
use ringfort_engine::{Range, ScanControl, StorageEngine};
use ringfort_raft::Configuration;
use ringfort_request::{
    BETWEEN_CUTS, Change, MirrorAnswer, MirrorShard, NewRole, ShardRole, StoredRecord,
};
use ringfort_types::{Applied, Entry, NamespaceId, Version};

use super::{ApplyOutput, Machine, MachineError};
use crate::command::{Action, Command, PayloadReader};
use crate::layout::{self, DATA, DATA_PREFIX_BYTES, Head};

/// Where a recovered group begins.
#[derive(Clone, Debug)]
pub struct NewHistory {
    /// The position of the new state, which comes after all entries of the old group.
    pub position: Applied,
    /// The members of the new group.
    pub configuration: Configuration,
    /// All later writes get versions above this one.
    pub revision: Version,
    /// The shard's part in a mirror.
    pub role: RoleChange,
}

/// How a recovery changes a shard's part in a mirror. The default changes nothing.
#[derive(Clone, Debug, Default)]
pub struct RoleChange {
    /// Replaces the shard's copy of the cluster's record.
    pub record: Option<StoredRecord>,
    /// The role that the shard takes if it would otherwise accept writes.
    pub closed_as: Option<NewRole>,
}

impl Machine {
    /// Applies all of these entries, and drops their answers.
    ///
    /// # Errors
    /// See [`MachineError`].
    pub fn apply_all(
        &mut self,
        engine: &mut dyn StorageEngine,
        mut entries: &[Entry],
    ) -> Result<(), MachineError> {
        while !entries.is_empty() {
            let applied = self.apply(engine, entries, &mut ApplyOutput::default())?;
            entries = &entries[applied..];
        }
        Ok(())
    }

    /// Applies the entries that are not known to be committed, and begins a new history behind them.
    ///
    /// # Errors
    /// See [`MachineError`].
    pub fn begin_history(
        &mut self,
        engine: &mut dyn StorageEngine,
        unconfirmed: &[Entry],
        history: NewHistory,
    ) -> Result<(), MachineError> {
        let confirmed = self.revision();
        self.programs.written = Some(self.keys_written(unconfirmed)?);
        self.apply_all(engine, unconfirmed)?;
        self.meta.revision = self.meta.revision.max(history.revision.0);
        for data_key in self.programs.written.take().unwrap_or_default() {
            self.renew_version(engine, data_key, confirmed)?;
        }
        self.renew_locks();
        self.change_role(history.role);
        self.interrupt_programs();
        self.renew_generations();
        self.configuration = history.configuration;
        self.configuration_stored = false;
        self.write(engine, history.position)
    }

    /// What the shard knows about its cluster's role. `None` if it has never had a part in a mirror.
    #[must_use]
    pub fn role_knowledge(&self) -> Option<MirrorAnswer> {
        let (shard, record) = (&self.intake.mirror, self.intake.record.clone());
        let shard = MirrorShard {
            epoch: shard.epoch,
            role: shard.role,
            primary: shard.primary.clone(),
            as_of_unix_ms: shard.as_of_unix_ms,
            ..MirrorShard::default()
        };
        let known = MirrorAnswer { shard, record, ..MirrorAnswer::default() };
        (known != MirrorAnswer::default()).then_some(known)
    }

    /// Gives all streams a new generation, because the ids of lost appends will be used again. Their readers then start from the beginning.
    ///
    /// A closed shard needs that too, because it opens without a promotion if its cluster turns out to be the primary.
    fn renew_generations(&mut self) {
        self.intake.mirror.generation_min = self.meta.revision;
        self.save(Bytes::from_static(layout::MIRROR), &self.intake.mirror.clone());
    }

    fn change_role(&mut self, RoleChange { record, closed_as }: RoleChange) {
        if let Some(record) = record {
            self.save(Bytes::from_static(layout::MIRROR_RECORD), &record);
            self.intake.record = record;
        }
        let Some(new) = closed_as.filter(|_| self.is_primary()) else { return };
        // The epoch stays, because a later recovery must not take this role for newer knowledge than it is.
        let shard = MirrorShard {
            role: new.role,
            label: if new.role() == ShardRole::Copying { BETWEEN_CUTS } else { 0 },
            stamp_ms: self.meta.time.0,
            as_of_unix_ms: new.as_of_unix_ms,
            primary: new.primary,
            ..self.intake.mirror.clone()
        };
        self.save(Bytes::from_static(layout::MIRROR), &shard);
        self.intake.mirror = shard;
    }

    /// Reads the whole store, and passes each key of a client with its version and value to `visit`.
    ///
    /// # Errors
    /// A part of the store cannot be read, or is malformed.
    pub fn read_all(
        &self,
        engine: &dyn StorageEngine,
        mut visit: impl FnMut(&[u8], Version, &[u8]),
    ) -> Result<(), MachineError> {
        let mut result = Ok(());
        engine.scan(self.group, Range::default(), &mut |key, stored| {
            if key.first() != Some(&DATA) {
                return ScanControl::Continue;
            }
            let Some((key, (head, len))) = key.get(DATA_PREFIX_BYTES..).zip(Head::decode(stored))
            else {
                result = Err(MachineError::Malformed("value"));
                return ScanControl::Stop;
            };
            visit(key, head.version, &stored[len..]);
            ScanControl::Continue
        })?;
        result
    }

    /// The data keys of all writes in these entries, except those of Redis programs.
    fn keys_written(&self, entries: &[Entry]) -> Result<BTreeSet<Bytes>, MachineError> {
        let mut keys = BTreeSet::new();
        for entry in entries {
            if entry.payload.is_empty() || !matches!(Configuration::of_entry(entry), Ok(None)) {
                continue;
            }
            let malformed = |source| MachineError::Entry { index: entry.index, source };
            let mut reader =
                PayloadReader::new(entry.payload.clone(), self.known).map_err(malformed)?;
            while let Some(command) = reader.command().map_err(malformed)? {
                let Command::Operations(command) = command else { continue };
                for operation in &command.operations {
                    let Action::Restore(step) = &operation.action else { continue };
                    let key =
                        |change: &Change| layout::data_key(NamespaceId::default(), &change.key);
                    keys.extend(step.changes().iter().map(key));
                }
                let operations = command.operations.into_iter();
                let writes = operations.filter(|it| {
                    !matches!(it.action, Action::Get | Action::Check | Action::DeleteListed(_))
                });
                keys.extend(writes.map(|write| write.data_key));
            }
        }
        Ok(keys)
    }
}
