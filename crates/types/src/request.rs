//! The parts of requests and their results that are plain data. `ringfort_request` builds the requests and responses from them.

mod cluster;

use std::sync::Arc;

use bytes::Bytes;

use crate::{Key, Version};
pub use cluster::{
    ChangeOptions, ChangeOutcome, ClusterChange, ClusterSettingsChange, ReadsBy, SettingsUpdate,
};

/// The name of an authenticated client. `None` is the anonymous principal. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Principal(pub Option<Arc<str>>);

impl Principal {
    /// The name. Empty for the anonymous principal.
    #[must_use]
    pub fn as_str(&self) -> &str {
        self.0.as_deref().unwrap_or("")
    }
}

/// The consistency of a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consistency {
    /// The read sees every write that was acknowledged before it began.
    #[default]
    Linearizable,
    /// Any replica answers from its applied state, with an upper bound of its age.
    Stale,
}

/// The condition of a write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Condition {
    /// No condition.
    #[default]
    Always,
    /// The key exists.
    Exists,
    /// The key does not exist.
    Absent,
    /// The key exists at one of these versions. An empty list never holds.
    VersionIn(Box<[Version]>),
    /// The key is at none of these versions. Version 0 in the list excludes an absent key.
    VersionNotIn(Box<[Version]>),
    /// The key exists with this value.
    ValueIs(Arc<[u8]>),
}

impl Condition {
    /// The condition that the key is at this version. 0: the key is absent.
    #[must_use]
    pub fn version(version: Version) -> Self {
        if version == Version::ABSENT { Self::Absent } else { Self::VersionIn(Box::new([version])) }
    }

    /// The value that the key must have.
    #[must_use]
    pub fn value(&self) -> Option<&[u8]> {
        match self {
            Self::ValueIs(value) => Some(value),
            _ => None,
        }
    }

    /// Whether the current version meets the condition. 0: the key is absent. The caller compares [`Self::value`].
    #[must_use]
    pub fn holds(&self, current: Version) -> bool {
        match self {
            Self::Always => true,
            Self::Exists | Self::ValueIs(_) => current != Version::ABSENT,
            Self::Absent => current == Version::ABSENT,
            Self::VersionIn(versions) => current != Version::ABSENT && versions.contains(&current),
            Self::VersionNotIn(versions) => !versions.contains(&current),
        }
    }
}

/// Identifies a write, so that its retries are applied once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Identity {
    /// The write has no identity: a retry is a second write.
    #[default]
    None,
    /// An idempotency key: 1 to 64 visible ASCII characters. Its scope is the principal and the data key.
    IdempotencyKey(Bytes),
    /// A position in a session.
    Session {
        /// The session.
        session: crate::SessionId,
        /// The number of the write, from 1. Each number belongs to one write.
        sequence: u64,
        /// The client has received the responses to all writes with lower numbers.
        lowest_open: u64,
    },
}

/// A key that exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The key's version.
    pub version: Version,
    /// The key's value.
    pub value: Bytes,
    /// The remaining time to live in milliseconds. `None` if the key does not expire.
    pub ttl_ms: Option<u64>,
}

/// The result of a read of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GetResult {
    /// The key. `None` if it is absent.
    pub found: Option<Found>,
    /// For a stale read: an upper bound of the result's age in milliseconds.
    pub staleness_ms: Option<u64>,
}

/// One item of a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// The key.
    pub key: Key,
    /// The key's version.
    pub version: Version,
    /// The value. Empty if only keys were requested.
    pub value: Bytes,
    /// The remaining time to live in milliseconds. `None` if the key does not expire.
    pub ttl_ms: Option<u64>,
}

/// Limits that protocol modules enforce before they buffer a request.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum size of a value, in bytes.
    pub value_bytes_max: usize,
    /// The maximum size of a request body, in bytes.
    pub request_bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            value_bytes_max: crate::limits::VALUE_BYTES_MAX_DEFAULT,
            request_bytes_max: crate::limits::REQUEST_BYTES_MAX_DEFAULT,
        }
    }
}
