//! A stored key and value, in one allocation that snapshots can share.
//!
//! ```text
//!  8 bytes   reference count
//!  8 bytes   sequence number of the write << 16 | length of the key      (Header)
//!  8 bytes   length of key and value together
//!  n bytes   key, then value; in a [large] record, with free space around them
//! ```
//!
//! The overhead is 24 bytes. With a key of 21 bytes and a value of 265 bytes, a record has 310
//! bytes. Allocators typically use a size class of 320 bytes for it. With 11 more bytes, it would
//! need the next class, 384 bytes.

use triomphe::{Arc, ThinArc};

use super::large;
use crate::store::{PATCHED_BYTES_MIN, STORED_KEY_BYTES_MAX, STORED_VALUE_BYTES_MAX};

const KEY_LEN_BITS: u32 = 16;
const KEY_LEN_MASK: u64 = (1 << KEY_LEN_BITS) - 1;

const _: () = assert!(STORED_KEY_BYTES_MAX < 1 << KEY_LEN_BITS);

/// Tells which snapshots of one content contain a write. Each snapshot takes the current number and raises it, and contains the writes with
/// that number or a lower one. Loaded records have 0. The number has 48 bits, and starts again with each start of the process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Sequence(pub(super) u64);

impl Sequence {
    /// The next sequence number.
    pub(crate) fn next(self) -> Self {
        let next = self.0 + 1;
        assert!(next < 1 << (64 - KEY_LEN_BITS), "the sequence numbers are used up");
        Self(next)
    }
}

#[derive(Clone, Copy)]
struct Header(u64);

/// A key with its value. A clone shares the allocation, which then cannot change.
#[derive(Clone)]
pub(crate) struct Record(ThinArc<Header, u8>);

impl Record {
    /// Creates a record from a key and the two parts of its value. They are joined in `scratch`,
    /// which is reused for all writes and keeps a limited capacity.
    pub(crate) fn new(
        sequence: Sequence,
        key: &[u8],
        value: [&[u8]; 2],
        scratch: &mut Vec<u8>,
    ) -> Self {
        if key.len() + value[0].len() + value[1].len() >= PATCHED_BYTES_MIN {
            return Self::allocate(
                sequence,
                key.len(),
                &large::lay_out([key, value[0], value[1]], 0),
            );
        }
        scratch.clear();
        scratch.extend_from_slice(key);
        for part in value {
            scratch.extend_from_slice(part);
        }
        Self::allocate(sequence, key.len(), scratch)
    }

    /// Creates a record from a key directly followed by its value.
    ///
    /// # Panics
    /// The key is empty or longer than [`STORED_KEY_BYTES_MAX`], or the value is longer than
    /// [`STORED_VALUE_BYTES_MAX`].
    pub(crate) fn from_joined(sequence: Sequence, key_len: usize, joined: &[u8]) -> Self {
        match joined.len() < PATCHED_BYTES_MIN {
            true => Self::allocate(sequence, key_len, joined),
            false => Self::allocate(sequence, key_len, &large::lay_out([joined, &[], &[]], 0)),
        }
    }

    /// Creates a record with these [bytes](Self::bytes).
    pub(super) fn allocate(sequence: Sequence, key_len: usize, bytes: &[u8]) -> Self {
        let joined = large::used(bytes);
        assert_key_len(key_len);
        assert!(
            joined.len() - key_len <= STORED_VALUE_BYTES_MAX,
            "a stored value must have at most {STORED_VALUE_BYTES_MAX} bytes, not {}",
            joined.len() - key_len
        );
        let header = Header(sequence.0 << KEY_LEN_BITS | key_len as u64);
        Self(ThinArc::from_header_and_slice(header, bytes))
    }

    /// Replaces the value in its place. Returns false if the record is shared, or the new value has another length.
    pub(crate) fn overwrite(&mut self, sequence: Sequence, [head, body]: [&[u8]; 2]) -> bool {
        let (key_len, used) = (self.key_len(), large::used(self.bytes()));
        used.len() == key_len + head.len() + body.len()
            && self.change(sequence, |bytes| {
                let (of_head, of_body) = bytes[used][key_len..].split_at_mut(head.len());
                of_head.copy_from_slice(head);
                of_body.copy_from_slice(body);
            })
    }

    /// Changes the [bytes](Self::bytes) in their place. Returns false if the record is shared.
    #[inline]
    pub(super) fn change(&mut self, sequence: Sequence, edit: impl FnOnce(&mut [u8])) -> bool {
        let key_len = self.key_len();
        self.0.with_arc_mut(|shared| {
            let Some(own) = Arc::get_mut(shared) else { return false };
            *own.header_mut() = Header(sequence.0 << KEY_LEN_BITS | key_len as u64);
            edit(own.slice_mut());
            true
        })
    }

    /// When the record was written.
    pub(crate) fn sequence(&self) -> Sequence {
        Sequence(self.0.header.header.0 >> KEY_LEN_BITS)
    }

    #[inline]
    pub(crate) fn key(&self) -> &[u8] {
        &self.joined()[..self.key_len()]
    }

    #[inline]
    pub(crate) fn value(&self) -> &[u8] {
        &self.joined()[self.key_len()..]
    }

    /// The key, directly followed by the value.
    #[inline]
    pub(crate) fn joined(&self) -> &[u8] {
        &self.bytes()[large::used(self.bytes())]
    }

    /// The key and the value, with the free space of a [large] record.
    #[inline]
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0.slice
    }

    /// Reads a byte from each further cache line among the record's first 128 bytes, which hold a usual key and the start of its value.
    #[inline]
    pub(crate) fn touch(&self) -> u8 {
        const OVERHEAD_BYTES: usize = 24;
        let (joined, last) = (&self.0.slice, self.0.slice.len() - 1);
        joined[last.min(63 - OVERHEAD_BYTES)] ^ joined[last.min(127 - OVERHEAD_BYTES)]
    }

    /// Length of the key in bytes.
    #[inline]
    pub(crate) fn key_len(&self) -> usize {
        (self.0.header.header.0 & KEY_LEN_MASK) as usize
    }
}

/// Checks that a store can have a key of this length.
pub(super) fn assert_key_len(key_len: usize) {
    assert!(
        (1..=STORED_KEY_BYTES_MAX).contains(&key_len),
        "a stored key must have 1 to {STORED_KEY_BYTES_MAX} bytes, not {key_len}"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_returns_its_key_and_value() {
        let mut scratch = Vec::new();
        let sequence = Sequence::default().next().next();
        for (key, head, body) in [
            (&b"k"[..], &b""[..], &b""[..]),
            (b"key", b"he", b"body"),
            (&[7; STORED_KEY_BYTES_MAX], b"", b"b"),
        ] {
            let record = Record::new(sequence, key, [head, body], &mut scratch);
            assert_eq!(record.key(), key);
            assert_eq!(record.value(), [head, body].concat());
            assert_eq!(record.joined(), [key, head, body].concat());
            assert_eq!(record.sequence(), sequence);
        }
    }

    #[test]
    fn only_an_unshared_record_of_the_same_length_is_overwritten() {
        let (mut record, next) = (Record::from_joined(Sequence(1), 1, b"kold"), Sequence(2));
        assert!(
            !record.clone().overwrite(next, [b"n", b"ew"]) && !record.overwrite(next, [b"n", b""])
        );
        assert!(record.overwrite(next, [b"n", b"ew"]));
        assert_eq!(
            (record.key(), record.value(), record.sequence()),
            (&b"k"[..], &b"new"[..], next)
        );
    }

    #[test]
    fn a_large_value_does_not_keep_the_scratch_buffer_large() {
        let mut scratch = Vec::new();
        let value = vec![1; 1 << 20];
        Record::new(Sequence::default(), b"k", [&value, b""], &mut scratch);
        assert_eq!(scratch.capacity(), 0);
    }

    #[test]
    #[should_panic(expected = "a stored key must have 1 to")]
    fn an_empty_key_is_a_bug() {
        Record::from_joined(Sequence::default(), 0, b"v");
    }
}
