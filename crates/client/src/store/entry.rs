//! A key with its value.

use std::time::Duration;

use bytes::Bytes;
use ringfort_types::Version;
use serde::de::DeserializeOwned;

use crate::Error;

/// A key with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// The key.
    pub key: Bytes,
    /// Its value. Empty in a listing of only keys.
    pub value: Bytes,
    /// Its version.
    pub version: Version,
    /// What is left of its time to live.
    pub ttl: Option<Duration>,
}

impl Entry {
    /// The value as text.
    ///
    /// # Errors
    /// It is not UTF-8.
    pub fn text(&self) -> Result<&str, Error> {
        str::from_utf8(&self.value).map_err(|error| self.is_not("UTF-8", &error))
    }

    /// The value as JSON.
    ///
    /// # Errors
    /// It is not the JSON of this type.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        serde_json::from_slice(&self.value)
            .map_err(|error| self.is_not("the expected JSON", &error))
    }

    fn is_not(&self, what: &str, cause: &dyn std::error::Error) -> Error {
        Error::invalid(
            format!("the value of {} is not {what}: {cause}", self.key.escape_ascii()),
            false,
        )
    }
}
