//! Large records have free space at both ends, so that a [patch](super::patches) changes them in place.
//!
//! ```text
//!  gap   key   head   body   spare zeros   start(4)   end(4)
//!        ↑ start           ↑ end
//! ```
//!
//! The body never moves. A longer head pushes the key into the gap, and a longer body takes spare bytes. A record that has outgrown its
//! allocation gets a quarter of its size as spare bytes, so that all copies together take time in proportion to the growth.

use std::ops::Range;

use crate::heads::HEAD_BYTES;
use crate::store::PATCHED_BYTES_MIN;

pub(super) const BOUNDS_BYTES: usize = 8;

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

pub(super) fn set_used(bytes: &mut [u8], Range { start, end }: Range<usize>) {
    let at = bytes.len() - BOUNDS_BYTES;
    bytes[at..].copy_from_slice(&((end as u64) << 32 | start as u64).to_le_bytes());
}
