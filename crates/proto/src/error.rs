//! Errors of malformed messages.

use std::fmt;

use ringfort_types::KeyError;

/// A message is malformed, so it was ignored. Its sender is faulty, or of a newer version.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {reason}")]
pub struct DecodeError {
    /// The path of the field in the schema.
    pub field: &'static str,
    pub reason: Reason,
}

/// Why a field is malformed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The field is absent, or has a kind that this version does not know.
    Missing,
    /// The field is not a valid key.
    Key(KeyError),
    /// The field's value is not allowed.
    Invalid(&'static str),
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing => f.write_str("is absent, or of a kind that this version does not know"),
            Self::Key(error) => error.fmt(f),
            Self::Invalid(reason) => f.write_str(reason),
        }
    }
}

impl DecodeError {
    /// An error for a field that is absent, or of a kind that this version does not know.
    #[must_use]
    pub fn missing(field: &'static str) -> Self {
        Self { field, reason: Reason::Missing }
    }

    /// An error for a field whose value is not allowed.
    #[must_use]
    pub fn invalid(field: &'static str, reason: &'static str) -> Self {
        Self { field, reason: Reason::Invalid(reason) }
    }
}

/// Decodes a key.
pub(crate) fn key(
    field: &'static str,
    bytes: bytes::Bytes,
) -> Result<ringfort_types::Key, DecodeError> {
    ringfort_types::Key::new(bytes)
        .map_err(|error| DecodeError { field, reason: Reason::Key(error) })
}
