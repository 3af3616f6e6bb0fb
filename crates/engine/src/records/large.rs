//! Large records have free space at both ends, so that a [patch](BodyPatch) changes them in place.
//!
//! ```text
//!  gap   key   head   body   spare zeros   start(4)   end(4)
//!        ↑ start           ↑ end
//! ```
//!
//! The body never moves. A longer head pushes the key into the gap, and a longer body takes spare bytes. A record that has outgrown its
//! allocation gets a quarter of its size as spare bytes, so that all copies together take time in proportion to the growth.

use std::ops::Range;

use super::{Record, Sequence};
use crate::batch::BodyPatch;
use crate::heads::HEAD_BYTES;
use crate::store::PATCHED_BYTES_MIN;

const BOUNDS_BYTES: usize = 8;

/// The place of the key and the value in the bytes of a record.
#[inline]
pub(super) fn used(bytes: &[u8]) -> Range<usize> {
    match bytes.last_chunk() {
        Some(bounds) if bytes.len() >= PATCHED_BYTES_MIN => {
            let bounds = u64::from_le_bytes(*bounds);
            (bounds & 0xffff_ffff) as usize..(bounds >> 32) as usize
        }
        _ => 0..bytes.len(),
    }
}

/// The bytes of a large record that has these parts, followed by at least `spare` zeros.
pub(super) fn lay_out(parts: [&[u8]; 3], spare: usize) -> Vec<u8> {
    let end = HEAD_BYTES + parts.iter().map(|part| part.len()).sum::<usize>();
    let len = PATCHED_BYTES_MIN.max(end + spare + BOUNDS_BYTES);
    let mut bytes = Vec::with_capacity(len);
    bytes.resize(HEAD_BYTES, 0);
    parts.iter().for_each(|part| bytes.extend_from_slice(part));
    bytes.resize(len, 0);
    set_used(&mut bytes, HEAD_BYTES..end);
    bytes
}

fn set_used(bytes: &mut [u8], Range { start, end }: Range<usize>) {
    let at = bytes.len() - BOUNDS_BYTES;
    bytes[at..].copy_from_slice(&((end as u64) << 32 | start as u64).to_le_bytes());
}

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
