//! Reads that need only the beginning and the length of a value. They cost no memory for the rest.

use bytes::Bytes;

/// Bytes at the beginning of a value that its head contains.
pub const HEAD_BYTES: usize = 24;

/// The first [`HEAD_BYTES`] of a value, and its length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValueHead {
    bytes: [u8; HEAD_BYTES],
    value_len: usize,
}

impl ValueHead {
    /// The head of a value.
    #[inline]
    #[must_use]
    pub fn of(value: &[u8]) -> Self {
        Self::new(value, value.len())
    }

    /// The head of a value of this length. `start` has at least the bytes of the head.
    #[inline]
    pub(crate) fn new(start: &[u8], value_len: usize) -> Self {
        let (mut bytes, len) = ([0; HEAD_BYTES], value_len.min(HEAD_BYTES));
        bytes[..len].copy_from_slice(&start[..len]);
        Self { bytes, value_len }
    }

    /// The first bytes: all of a short value.
    #[inline]
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes[..self.value_len.min(HEAD_BYTES)]
    }

    /// Length of the whole value, in bytes.
    #[inline]
    #[must_use]
    pub fn value_len(&self) -> usize {
        self.value_len
    }
}

/// How a scan of heads has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scanned {
    /// Deleted keys that it passed.
    pub skipped: usize,
    /// The key at which it reached its budget, or the end of what was fetched. This key may be a
    /// deleted one. Further keys need another fetch and another scan.
    pub cut_after: Option<Bytes>,
}
