//! A key's stored value and its deadline.

use bytes::Bytes;
use ringfort_request::redis::keys::{CollectionHead, ESCAPED, Kind, MARKER};
use ringfort_types::ShardTime;

use crate::error::{Error, Result};

/// A key that exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The value as it is stored.
    pub stored: Bytes,
    pub due: Option<ShardTime>,
}

impl Entry {
    /// The entry of a string.
    #[must_use]
    pub fn of_string(value: Bytes, due: Option<ShardTime>) -> Self {
        let escaped = || [&MARKER[..], &[ESCAPED], &value].concat().into();
        Self { stored: if value.starts_with(MARKER) { escaped() } else { value }, due }
    }

    /// # Errors
    /// The value begins with the marker, but is malformed.
    pub fn kind(&self) -> Result<Kind> {
        match self.stored.strip_prefix(MARKER) {
            None | Some([ESCAPED, ..]) => Ok(Kind::String),
            Some(_) => Ok(CollectionHead::decode(&self.stored).ok_or(Error::DAMAGED)?.0.kind),
        }
    }

    /// # Errors
    /// The key is no string.
    pub fn string(&self) -> Result<Bytes> {
        match self.kind()? {
            Kind::String if self.stored.starts_with(MARKER) => {
                Ok(self.stored.slice(MARKER.len() + 1..))
            }
            Kind::String => Ok(self.stored.clone()),
            _ => Err(Error::WRONG_TYPE),
        }
    }

    /// Like [`Self::string`], without a further reference to the value.
    #[inline]
    pub(crate) fn into_string(self) -> Result<Bytes> {
        if self.stored.starts_with(MARKER) { self.string() } else { Ok(self.stored) }
    }
}
