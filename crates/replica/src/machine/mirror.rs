//! Applies the steps of a mirror: changes of the shard's role, and the changes of its source.

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use ringfort_engine::{StorageEngine, Value};
use ringfort_request::redis::keys;
use ringfort_request::{
    BETWEEN_CUTS, Change, ChangeKind, CompleteCut, MIRRORED_VERSION_LIMIT, MirrorAction,
    MirrorAnswer, MirrorPage, MirrorShard, MirrorStep, NewRole, Recopy, RecordedPatch,
    RestoreClaim, Seen, Selector, ShardAnswer, ShardCut, ShardRole, StoredRecord, VERSION_JUMP,
    version_floor,
};
use ringfort_types::{FeatureLevel, NamespaceId, ShardTime, Version};

use super::operate::deadline;
use super::records::retry_due;
use super::{EntryContext, Machine, MachineError, Reply};
use crate::data_age::AppliedStep;
use crate::layout::{self, Head};

use crate::recording::Record;
use crate::retry;

const MALFORMED: MachineError = MachineError::Malformed("record of a mirror");

/// The time stamp and the changes of a staged page.
pub(crate) fn decode_page(mut stored: Bytes) -> Option<(ShardTime, Vec<Change>)> {
    let stamp = ShardTime(stored.try_get_u64_le().ok()?);
    Some((stamp, MirrorPage::decode(stored).ok()?.changes))
}

impl Machine {
    pub(super) fn load_mirror(&mut self, engine: &dyn StorageEngine) -> Result<(), MachineError> {
        self.intake.mirror = self.load(engine, layout::MIRROR)?.unwrap_or_default();
        self.intake.record = self.load(engine, layout::MIRROR_RECORD)?.unwrap_or_default();
        self.proofs = self.load(engine, layout::PROOFS)?.unwrap_or_default();
        Ok(())
    }

    #[inline]
    pub(crate) fn is_primary(&self) -> bool {
        self.intake.mirror.role == ShardRole::Primary as i32
    }

    /// Whether the shard's remembered answers may describe writes that a promotion of the other cluster has lost.
    pub(crate) fn is_disowned(&self) -> bool {
        let shard = &self.intake.mirror;
        !self.is_primary() && shard.disowned_ms == shard.stamp_ms.max(1)
    }

    /// The time by which keys expire, when the shard has this time.
    #[inline]
    pub(crate) fn expiry_time(&self, time: ShardTime) -> ShardTime {
        match self.intake.mirror.role() {
            ShardRole::Primary => time,
            ShardRole::Fenced => time.min(ShardTime(self.intake.mirror.stamp_ms)),
            ShardRole::Mirror | ShardRole::Copying => ShardTime(0),
        }
    }

    /// The answer has the state afterwards, also if the step had no effect.
    pub(super) fn mirror_step(
        &mut self,
        engine: &dyn StorageEngine,
        at: EntryContext,
        step: &MirrorStep,
    ) -> Result<Reply, MachineError> {
        let is_next =
            step.serial == self.intake.mirror.serial && step.epoch >= self.intake.mirror.epoch;
        let role = self.intake.mirror.role();
        let follows = is_next && matches!(role, ShardRole::Mirror | ShardRole::Copying);
        let is_clean = self.intake.mirror.staged.is_none();
        match &step.action {
            Some(MirrorAction::Record(content))
                if step.serial == self.intake.record.epoch && step.epoch > step.serial =>
            {
                // A slice would keep its whole entry in memory.
                let record =
                    StoredRecord { epoch: step.epoch, content: Bytes::copy_from_slice(content) };
                self.save(Bytes::from_static(layout::MIRROR_RECORD), &record);
                self.intake.record = record;
                return Ok(self.mirror_reply(true));
            }
            Some(MirrorAction::Role(new)) if is_next && is_clean => {
                if self.is_primary() && new.role() == ShardRole::Fenced && !new.is_superseded {
                    self.repeat_field_clocks(engine, at)?;
                }
                self.set_role(at, new);
            }
            Some(MirrorAction::Load(page)) if follows && is_clean && role == ShardRole::Copying => {
                self.mirror_changes(engine, at, &page.changes)?;
                self.intake.mirror.position = page.position.as_ref().map(|cut| stored_cut(at, cut));
                self.intake.mirror.cursor = page.cursor.as_deref().map(Bytes::copy_from_slice);
            }
            Some(MirrorAction::Stage(page @ MirrorPage { position: Some(cut), .. }))
                if follows
                    && (page.recopy.is_none() || at.level >= FeatureLevel::RECOPIES)
                    && (is_clean
                        || self.intake.mirror.staged_label == step.epoch
                        || self.intake.mirror.is_resumable && page.is_resumable) =>
            {
                self.intake.mirror.is_resumable =
                    page.is_resumable && at.level >= FeatureLevel::RESUMED_CUTS;
                (self.intake.mirror.staged, self.intake.mirror.staged_label) =
                    (Some(stored_cut(at, cut)), step.epoch);
                self.stage_page(at, page);
            }
            Some(MirrorAction::Apply(cut)) if follows => self.take_page(engine, at, *cut)?,
            _ => return Ok(self.mirror_reply(false)),
        }
        (self.intake.mirror.serial, self.intake.mirror.epoch) = (step.serial + 1, step.epoch);
        self.save(Bytes::from_static(layout::MIRROR), &self.intake.mirror.clone());
        Ok(self.mirror_reply(true))
    }

    fn mirror_reply(&self, is_applied: bool) -> Reply {
        let answer =
            MirrorAnswer { shard: self.intake.mirror.clone(), is_applied, ..Default::default() };
        ShardAnswer::Mirror(answer).into()
    }

    fn applied_step(&self, at: EntryContext) -> AppliedStep {
        AppliedStep { term: at.term, unconfirmed_at: self.prepared_since }
    }

    /// Writes the clocks of Redis fields again, unchanged. A mirror's copy of a clock is late by the time that its last write took to
    /// arrive. This write is read after the fence, so no field that had expired here returns after a switchover.
    fn repeat_field_clocks(
        &mut self,
        engine: &dyn StorageEngine,
        at: EntryContext,
    ) -> Result<(), MachineError> {
        if at.level < FeatureLevel::REDIS_FIGURES || self.next_due.is_none() {
            return Ok(());
        }
        for database in 0..keys::DATABASES {
            let data_key = layout::data_key(NamespaceId::default(), &keys::field_clock(database));
            let before = self.before(engine, &data_key, true)?;
            if let Some(before) = before.filter(|it| it.head.due.is_some()) {
                let head = Head { version: self.next_version(), due: before.head.due };
                self.store(&data_key, head, Value::Shared(before.value.clone()), Some(&before));
            }
        }
        Ok(())
    }

    fn set_role(&mut self, at: EntryContext, new: &NewRole) {
        let (mut before, role) = (std::mem::take(&mut self.intake.mirror), new.role());
        self.intake.age.handle_role(self.applied_step(at), before.role(), new);
        let is_promotion = role == ShardRole::Primary && before.role() != ShardRole::Primary;
        let mut generation_min = if role == ShardRole::Copying { 0 } else { before.generation_min };
        if is_promotion && new.floor > 0 {
            self.raise_revision(version_floor(new.floor, self.meta.revision + VERSION_JUMP));
            generation_min = self.meta.revision;
        }
        if is_promotion && new.keep_ms > 0 {
            let selectors = vec![Selector::BACKUP];
            self.record(at.stamp, &Record { selectors, keep_ms: new.keep_ms, ..Record::default() });
        }
        let has_level = at.level >= FeatureLevel::FINGERPRINTS;
        // A fence that is lifted has changed nothing, so the tokens from before it stay valid.
        let ends_tokens = is_promotion && (before.role() != ShardRole::Fenced || !has_level);
        if ends_tokens && has_level && self.meta.history.end > 0 {
            // Every earlier watch token now lies before `opened_at`.
            self.add_record(
                Change { kind: ChangeKind::Began.into(), ..Change::default() },
                Value::Borrowed(&[]),
            );
        }
        let disowns = has_level && (new.is_superseded || role == ShardRole::Copying);
        let opened = if ends_tokens { self.meta.history.newest() } else { before.opened() };
        if role == ShardRole::Copying && self.intake.restore.claim.is_some() {
            // The restore has ended with the data, and a mirror would refuse the step that opens its range.
            self.replace_claim(None);
        }
        // The last cut outlasts the promotion, and must not close its half-restored range again after a recovery.
        if is_promotion
            && let Some(cut) = &mut before.position
            && let Some(prefix) = cut.figures.restoring.take()
        {
            self.replace_claim(Some(RestoreClaim { prefix, plan: Bytes::new() }));
        }
        let given = new
            .position
            .map(|position| ShardCut::at(Seen { position, fingerprint: new.fingerprint }))
            .map(|cut| stored_cut(at, &cut));
        self.intake.mirror = MirrorShard {
            role: role.into(),
            primary: new.primary.clone(),
            stamp_ms: at.stamp.0,
            as_of_unix_ms: new.as_of_unix_ms,
            position: if role == ShardRole::Primary { before.position } else { given },
            label: if role == ShardRole::Copying { BETWEEN_CUTS } else { 0 },
            cursor: (role == ShardRole::Copying).then(Bytes::new),
            opened_at: opened.position,
            opened_fingerprint: opened.fingerprint,
            disowned_ms: if disowns { at.stamp.0.max(1) } else { before.disowned_ms },
            generation_min,
            ..MirrorShard::default()
        };
        self.interrupt_programs();
    }

    fn raise_revision(&mut self, floor: u64) {
        self.meta.revision = self.meta.revision.max(floor.min(MIRRORED_VERSION_LIMIT));
    }

    fn stage_page(&mut self, at: EntryContext, page: &MirrorPage) {
        if let Some(recopy) = &page.recopy {
            // A slice would keep its whole entry in memory.
            let [deletions, items] = [&recopy.deletions, &recopy.items]
                .map(|cursor| cursor.as_deref().map(Bytes::copy_from_slice));
            self.intake.mirror.recopy = Some(Box::new(Recopy { deletions, items }));
        }
        if page.changes.is_empty() {
            return;
        }
        let position = page
            .position
            .as_ref()
            .map(|cut| ShardCut { fingerprint: stored_cut(at, cut).fingerprint, ..cut.clone() });
        let page = MirrorPage { position, is_resumable: false, recopy: None, ..page.clone() };
        let mut stored = Vec::with_capacity(size_of::<u64>() + page.encoded_len());
        stored.put_u64_le(at.stamp.0);
        page.encode(&mut stored).expect("the buffer grows");
        self.meta.bytes += stored.len() as u64;
        self.staged.put(
            layout::staged_key(self.intake.mirror.next_page),
            stored.into(),
            Bytes::new(),
        );
        self.intake.mirror.next_page += 1;
    }

    /// Applies or drops the first staged page. After the last one, the shard has the complete cut.
    fn take_page(
        &mut self,
        engine: &dyn StorageEngine,
        at: EntryContext,
        complete: CompleteCut,
    ) -> Result<(), MachineError> {
        self.intake.mirror.is_resumable = false;
        let is_meant = self.intake.mirror.staged_label == complete.label;
        if self.intake.mirror.first_page < self.intake.mirror.next_page {
            let key = layout::staged_key(self.intake.mirror.first_page);
            let stored = self.staged.get(engine, self.group, &key)?.ok_or(MALFORMED)?;
            let stored = Bytes::copy_from_slice(stored.head());
            self.meta.bytes = self.meta.bytes.saturating_sub(stored.len() as u64);
            self.removed.bytes += stored.len() as u64;
            // A large value has to reach the engine before the next page can patch it in place.
            self.rewritten_bytes += stored.len();
            self.staged.delete(key);
            self.intake.mirror.first_page += 1;
            if is_meant {
                let (stamp, changes) = decode_page(stored).ok_or(MALFORMED)?;
                self.mirror_changes(engine, EntryContext { stamp, ..at }, &changes)?;
                self.intake.mirror.label = BETWEEN_CUTS;
            }
        }
        if self.intake.mirror.first_page < self.intake.mirror.next_page {
            return Ok(());
        }
        self.intake.mirror.recopy = None;
        if let Some(cut) = self.intake.mirror.staged.take().filter(|_| is_meant) {
            self.raise_revision(cut.figures.revision);
            self.intake.mirror.position = Some(cut);
        }
        if complete.label > 0 && self.intake.mirror.label != complete.label {
            self.intake.mirror.set_role(ShardRole::Mirror);
            (self.intake.mirror.label, self.intake.mirror.stamp_ms) = (complete.label, at.stamp.0);
            self.intake.mirror.as_of_unix_ms = complete.as_of_unix_ms;
            self.intake.age.handle_cut(self.applied_step(at), complete.pause_ms);
        }
        Ok(())
    }

    /// A change that is out of bounds is left out. The sender refuses a source that has one.
    fn mirror_changes(
        &mut self,
        engine: &dyn StorageEngine,
        at: EntryContext,
        changes: &[Change],
    ) -> Result<(), MachineError> {
        for change in changes.iter().filter(|change| change.is_mirrored()) {
            match change.kind() {
                ChangeKind::Answer => self.mirror_answer(engine, change)?,

                kind if kind.is_of_stream() => self.restore_stream(engine, at, change)?,
                _ => self.mirror_key(engine, at, change)?,
            }
        }
        Ok(())
    }

    fn mirror_key(
        &mut self,
        engine: &dyn StorageEngine,
        at: EntryContext,
        change: &Change,
    ) -> Result<(), MachineError> {
        let data_key = layout::data_key(NamespaceId::default(), &change.key);
        let version = Version(change.version);
        self.raise_revision(change.version);
        if let Some(RecordedPatch { old_len, patch, .. }) = change.patch() {
            let shard = &self.intake.mirror;
            let is_copy = shard.role() == ShardRole::Copying || shard.recopy.is_some();
            match self.head_of(engine, &data_key)? {
                Some((old, len)) if (old.version, len) == (patch.version, old_len) => {
                    let head = Head { version, due: deadline(at, change.ttl_ms) };
                    self.apply_patch(engine, &data_key, head, &patch)?;
                }
                // A copy also gets the changes of the keys that it has not reached yet. Their items follow.
                None if is_copy => {}
                _ => self.intake.mirror.has_diverged = true,
            }
            return Ok(());
        }
        let before = self.before(engine, &data_key, false)?;
        if change.kind() == ChangeKind::Put {
            let head = Head { version, due: deadline(at, change.ttl_ms) };
            self.store(&data_key, head, Value::Shared(change.value.clone()), before.as_ref());
        } else if let Some(before) = before {
            self.remove(change.kind(), &data_key, &before, version);
        }
        Ok(())
    }

    /// An answer that is empty or has expired only deletes the earlier one.
    fn mirror_answer(
        &mut self,
        engine: &dyn StorageEngine,
        change: &Change,
    ) -> Result<(), MachineError> {
        if change.key.first() != Some(&layout::IDEMPOTENCY) {
            return Ok(());
        }
        let key = Bytes::copy_from_slice(&change.key);
        self.forget_record(engine, key.clone())?;
        if change.ttl_ms != Some(0) && retry::decode_remembered(change.value.clone()).is_some() {
            self.forget_at(retry_due(self.meta.time), &key);
            self.remember(key, change.value.clone());
        }
        Ok(())
    }
}

/// The form of a cut that the entry's feature level stores. It shares no memory with its entry.
fn stored_cut(at: EntryContext, cut: &ShardCut) -> ShardCut {
    let (mut cut, has_level) = (cut.clone(), at.level >= FeatureLevel::FINGERPRINTS);
    let restoring = cut.figures.restoring.take().filter(|_| has_level);
    cut.figures.restoring = restoring.as_deref().map(Bytes::copy_from_slice);
    if !has_level {
        // An entry of level 5 does not store these fields.
        (cut.fingerprint, cut.figures.as_of_unix_ms) = (0, 0);
    }
    cut
}
