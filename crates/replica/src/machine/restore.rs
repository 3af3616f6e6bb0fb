//! Applies the steps of a restore, and keeps clients out of its range.

use bytes::Bytes;
use prost::Message;
use ringfort_engine::{StorageEngine, Value};
use ringfort_request::{
    Change, ChangeKind, FLOOR_LIMIT, Operation, RestoreClaim, RestoreState, RestoreStep,
    ShardAnswer,
};
use ringfort_types::NamespaceId;
use ringfort_types::limits::VERSION_MAX;

use super::operate::deadline;
use super::{EntryContext, Machine, MachineError, Reply};
use crate::command::{Action, CommandOperation};
use crate::layout::{self, DATA_PREFIX_BYTES, Head};

impl Machine {
    pub(super) fn load_restore(&mut self, engine: &dyn StorageEngine) -> Result<(), MachineError> {
        let Some(stored) = engine.get(self.group, layout::RESTORE)? else { return Ok(()) };
        self.intake.restore = RestoreState::decode(&stored[..])
            .map_err(|_| MachineError::Malformed("claim of a restore"))?;
        Ok(())
    }

    pub(crate) fn restore_state(&self) -> RestoreState {
        RestoreState { revision: self.meta.revision, ..self.intake.restore.clone() }
    }

    #[inline]
    pub(crate) fn restore_serial(&self) -> u64 {
        self.intake.restore.serial
    }

    #[inline]
    pub(crate) fn restore_claim(&self) -> Option<&RestoreClaim> {
        self.intake.restore.claim.as_ref()
    }

    /// Whether a restore has closed a name.
    #[inline]
    pub(crate) fn is_closed(&self, namespace: NamespaceId, name: &[u8]) -> bool {
        self.restore_claim().is_some_and(|claim| {
            let is_stream = namespace == Operation::STREAMS;
            (is_stream || namespace == NamespaceId::default()) && claim.closes(is_stream, name)
        })
    }

    #[inline]
    pub(super) fn touches_closed(&self, operations: &[CommandOperation]) -> bool {
        let is_closed =
            |key: &Bytes| self.is_closed(layout::namespace_of(key), &key[DATA_PREFIX_BYTES..]);
        self.intake.restore.claim.is_some()
            && operations.iter().any(|operation| match &operation.action {
                Action::DeleteListed(listed) => listed.data_keys.iter().any(is_closed),
                _ => is_closed(&operation.data_key),
            })
    }

    /// Whether a transaction or a long program from before the claim still has a lock in the closed range.
    pub(crate) fn has_lock_in_claim(&self) -> bool {
        self.restore_claim().is_some_and(|RestoreClaim { prefix, .. }| {
            [NamespaceId::default(), Operation::STREAMS].into_iter().any(|namespace| {
                let end = layout::data_end_of_prefix(namespace, prefix);
                let start = layout::data_key(namespace, prefix);
                self.locks.within(&start, &end).next().is_some()
                    || self.locks.programs_within(&start, &end).next().is_some()
            })
        })
    }

    /// The answer is the state afterwards, also if the step had no effect.
    pub(super) fn restore_step(
        &mut self,
        engine: &dyn StorageEngine,
        at: EntryContext,
        step: &RestoreStep,
    ) -> Result<Reply, MachineError> {
        let (is_closed, loaded) = (self.intake.restore.claim.is_some(), self.intake.restore.loaded);
        let applies = step.serial == self.intake.restore.serial
            && step.floor < FLOOR_LIMIT
            && self.restore_claim().is_none_or(|claim| claim.prefix == step.prefix)
            && step.load.as_ref().is_none_or(|load| is_closed && load.after == loaded);
        if applies {
            if step.load.is_some() && self.has_lock_in_claim() {
                return Ok(Reply::Locked { operation: None });
            }
            self.meta.revision = self.meta.revision.max(step.floor);
            match &step.load {
                None => self.set_claim(step),
                Some(load) => self.intake.restore.loaded = load.through,
            }
            let keys = self.meta.keys;
            for change in step.changes() {
                self.restore_change(engine, at, change)?;
            }
            self.intake.restore.keys =
                (self.intake.restore.keys + self.meta.keys).saturating_sub(keys);
            self.save(Bytes::from_static(layout::RESTORE), &self.intake.restore.clone());
        }
        Ok(ShardAnswer::Restore(self.restore_state()).into())
    }

    /// Closes or opens a range because the shard's role has changed. No earlier restore can continue afterwards.
    pub(super) fn replace_claim(&mut self, claim: Option<RestoreClaim>) {
        let serial = self.intake.restore.serial + 1;
        self.intake.restore = RestoreState { serial, claim, ..RestoreState::default() };
        self.save(Bytes::from_static(layout::RESTORE), &self.intake.restore.clone());
    }

    fn set_claim(&mut self, step: &RestoreStep) {
        // A slice would keep its whole entry in memory.
        let prefix = Bytes::copy_from_slice(&step.prefix);
        if self.intake.restore.claim.is_none() && step.plan.is_some() && !self.recording.is_empty()
        {
            self.add_change(
                ChangeKind::Restore,
                prefix.clone(),
                Head::default(),
                Value::Borrowed(&[]),
            );
        }
        let plan = step.plan.as_deref().map(Bytes::copy_from_slice);
        let kept =
            if plan.is_some() { self.intake.restore.clone() } else { RestoreState::default() };
        let claim = plan.map(|plan| RestoreClaim { prefix, plan });
        self.intake.restore = RestoreState { serial: step.serial + 1, claim, ..kept };
        self.interrupt_programs();
    }

    /// A node has checked the change. One that is out of bounds nevertheless is left out.
    fn restore_change(
        &mut self,
        engine: &dyn StorageEngine,
        at: EntryContext,
        change: &Change,
    ) -> Result<(), MachineError> {
        let (kind, name) = (change.kind(), &change.key[..]);
        let namespace =
            if kind.is_of_stream() { Operation::STREAMS } else { NamespaceId::default() };
        if name.is_empty() || !self.is_closed(namespace, name) || change.version > VERSION_MAX {
            return Ok(());
        }
        if kind.is_of_stream() {
            return self.restore_stream(engine, at, change);
        }
        let data_key = layout::data_key(namespace, name);
        if kind == ChangeKind::Patch {
            // An absent key has expired, or the backup's copy had not reached the key yet and its item follows.
            let Some((_, old_len)) = self.head_of(engine, &data_key)? else { return Ok(()) };
            if let Some(recorded) = change.patch().filter(|it| it.old_len == old_len) {
                let head = Head { version: self.next_version(), due: deadline(at, change.ttl_ms) };
                self.apply_patch(engine, &data_key, head, &recorded.patch)?;
            } else {
                self.intake.restore.has_diverged = true;
            }
            return Ok(());
        }
        let before = self.before(engine, &data_key, false)?;
        if kind == ChangeKind::Put {
            let head = Head { version: self.next_version(), due: deadline(at, change.ttl_ms) };
            self.store(&data_key, head, Value::Shared(change.value.clone()), before.as_ref());
        } else if let Some(before) = before {
            self.delete(ChangeKind::Delete, &data_key, &before);
        }
        Ok(())
    }
}
