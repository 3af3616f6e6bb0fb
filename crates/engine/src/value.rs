//! A value that is read from a store or written to it, and that is copied only if it is short or cannot be shared.

use std::fmt;
use std::ops::Deref;

use bytes::{Buf, Bytes};

use crate::records::Record;

/// A value, or a part of a value.
#[derive(Clone, Debug)]
pub enum Value<'a> {
    /// Borrowed bytes. Keeping them needs a copy.
    Borrowed(&'a [u8]),
    /// Borrowed from a record in memory. Keeping a long value shares that record.
    Record(RecordValue<'a>),
    /// Reference-counted bytes.
    Shared(Bytes),
}

/// The value of a record in an engine's memory.
#[derive(Clone, Copy)]
pub struct RecordValue<'a>(pub(crate) &'a Record);

impl<'a> Value<'a> {
    /// A shorter value is cheaper to copy than to share.
    pub const SHARED_BYTES_MIN: usize = 256;

    /// A part of `whole`, which shares the memory of `whole` only if the part is long.
    ///
    /// # Panics
    /// A long part lies outside `whole`.
    #[inline]
    #[must_use]
    pub fn part_of(whole: &Bytes, part: &'a [u8]) -> Self {
        match part.len() < Self::SHARED_BYTES_MIN {
            true => Self::Borrowed(part),
            false => Self::Shared(whole.slice_ref(part)),
        }
    }

    /// Returns the value as bytes that do not borrow from the store. Later writes and evictions do not change those bytes.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        self.into_bytes_from(0)
    }

    /// Like [`Self::into_bytes`], without the first `start` bytes.
    ///
    /// # Panics
    /// The value is shorter than `start`.
    #[must_use]
    pub fn into_bytes_from(self, start: usize) -> Bytes {
        let mut bytes = match self {
            Self::Shared(bytes) => bytes,
            Self::Record(RecordValue(record)) if self.len() >= Self::SHARED_BYTES_MIN => {
                Bytes::from_owner(SharedRecord(record.clone()))
            }
            _ => return Bytes::copy_from_slice(&self[start..]),
        };
        bytes.advance(start);
        bytes
    }
}

impl Deref for Value<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Borrowed(bytes) => bytes,
            Self::Record(RecordValue(record)) => record.value(),
            Self::Shared(bytes) => bytes,
        }
    }
}

impl fmt::Debug for RecordValue<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.value().fmt(formatter)
    }
}

/// Keeps a record alive, and therefore unchanged, as the owner of its value's bytes.
struct SharedRecord(Record);

impl AsRef<[u8]> for SharedRecord {
    fn as_ref(&self) -> &[u8] {
        self.0.value()
    }
}
