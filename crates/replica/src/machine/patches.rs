//! Passes the patches of large strings on to the engine, which applies most of them in place.
//!
//! The result is the same as that of a put of the whole new value, so each replica decides by itself.

use ringfort_engine::{BodyPatch, PATCHED_BYTES_MIN, StorageEngine};
use ringfort_request::redis::{Patch, keys};
use ringfort_types::ShardTime;

use super::{Machine, MachineError};
use crate::layout::{DATA_PREFIX_BYTES, Head};

impl Machine {
    /// Whether the engine would apply a patch that gives a value this length, and would need no copy of the value for that.
    pub(crate) fn patches_in_place(
        &self,
        engine: &dyn StorageEngine,
        data_key: &[u8],
        len: usize,
    ) -> bool {
        let spare = self.may_pass(data_key, len).then(|| engine.spare_bytes(self.group, data_key));
        spare.flatten().is_some_and(|spare| {
            let old = engine.head(self.group, data_key).ok().flatten().and_then(Head::of_stored);
            old.is_some_and(|(_, old_len)| is_growth(old_len, len) && len - old_len <= spare)
        })
    }

    /// Stages a patch for the engine. Returns false if the caller has to store the whole new value.
    #[inline]
    pub(super) fn pass_patch(
        &mut self,
        engine: &dyn StorageEngine,
        data_key: &[u8],
        &Patch { len, tail, ref splices, .. }: &Patch,
        due: Option<ShardTime>,
    ) -> Result<bool, MachineError> {
        if tail > 0 || !self.may_pass(data_key, len) || self.staged.replaces(data_key) {
            return Ok(false);
        }
        let before = self.before(engine, data_key, false)?;
        let Some(before) = before.filter(|it| is_growth(it.value_len, len)) else {
            return Ok(false);
        };
        let head = Head { version: self.next_version(), due };
        self.count_value(data_key, head, (len, &[]), Some(&before));
        // What stays in place is neither garbage nor work for a replay, so it must not cause a flush.
        let kept = if self.patches_in_place(engine, data_key, len) { before.value_len } else { 0 };
        self.removed.bytes -= kept as u64;
        self.rewritten_bytes += len - kept;
        let old_head_len = before.head.encode_into(&mut [0; _]).len();
        let patch = BodyPatch { old_head_len, len, splices: splices.clone() };
        self.staged.patch(data_key, head.encode_into(&mut [0; _]), patch);
        Ok(true)
    }

    /// The history needs the whole value of a key that it records.
    #[inline]
    fn may_pass(&self, data_key: &[u8], len: usize) -> bool {
        let key = &data_key[DATA_PREFIX_BYTES..];
        len >= PATCHED_BYTES_MIN && keys::is_name(key) && !self.recording.has(false, key)
    }
}

/// Whether a value was large already, and does not shrink.
fn is_growth(old_len: usize, len: usize) -> bool {
    (PATCHED_BYTES_MIN..=len).contains(&old_len)
}
