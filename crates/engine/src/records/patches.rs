//! Applies [patches](BodyPatch) to [large](super::large) records, in place if possible.

use super::large::{BOUNDS_BYTES, lay_out, set_used, used};
use super::{Record, Sequence};
use crate::batch::BodyPatch;
use crate::store::PATCHED_BYTES_MIN;

impl Record {
    /// Creates the record that a patch makes of the value `old`.
    pub(crate) fn patched(
        sequence: Sequence,
        key: &[u8],
        old: &[u8],
        (head, patch): (&[u8], &BodyPatch),
    ) -> Self {
        let kept = patch.kept(old);
        let growth = patch.len - kept.len();
        let spare = if growth > 0 { growth + patch.len / 4 } else { 0 };
        let mut bytes = lay_out([key, head, kept], spare);
        let start = used(&bytes).start;
        finish(&mut bytes, start, start + key.len() + head.len(), patch);
        Self::allocate(sequence, key.len(), &bytes)
    }

    /// By how many bytes the body can grow in place. `None`: the record is small.
    pub(crate) fn spare_bytes(&self) -> Option<usize> {
        let bytes = self.bytes();
        (bytes.len() >= PATCHED_BYTES_MIN).then(|| bytes.len() - BOUNDS_BYTES - used(bytes).end)
    }

    /// Applies a patch in place. Returns false if the record is small or shared, or the new value does not fit.
    pub(crate) fn patch(&mut self, sequence: Sequence, (head, patch): (&[u8], &BodyPatch)) -> bool {
        let Some(spare) = self.spare_bytes() else { return false };
        let (key_len, old) = (self.key_len(), used(self.bytes()));
        let body = old.start + key_len + patch.old_head_len;
        let Some(start) = body.checked_sub(key_len + head.len()) else { return false };
        body <= old.end
            && (old.end..=old.end + spare).contains(&(body + patch.len))
            && self.change(sequence, |bytes| {
                bytes.copy_within(old.start..old.start + key_len, start);
                bytes[start + key_len..body].copy_from_slice(head);
                finish(bytes, start, body, patch);
            })
    }
}

/// Changes the body of a record whose key and head are in place.
fn finish(bytes: &mut [u8], start: usize, body: usize, patch: &BodyPatch) {
    patch.splice(&mut bytes[body..body + patch.len]);
    set_used(bytes, start..body + patch.len);
}
