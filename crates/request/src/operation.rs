//! Operations on one key, their conditions and their effects.

use std::time::Duration;

use bytes::Bytes;
use ringfort_types::{Key, Version};

use crate::Found;

/// One operation on one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Reads the key.
    Get {
        /// The key.
        key: Key,
    },
    /// Sets the value.
    Put {
        /// The key.
        key: Key,
        /// The value.
        value: Bytes,
        /// The time to live, in whole milliseconds, at least 1. `None` removes an earlier one.
        ttl: Option<Duration>,
        /// The condition.
        condition: Condition,
    },
    /// Removes the key.
    Delete {
        /// The key.
        key: Key,
        /// The condition.
        condition: Condition,
    },
}

impl Operation {
    /// The key.
    #[must_use]
    pub fn key(&self) -> &Key {
        match self {
            Self::Get { key } | Self::Put { key, .. } | Self::Delete { key, .. } => key,
        }
    }

    /// Whether it is a put or a delete.
    #[must_use]
    pub fn is_write(&self) -> bool {
        !matches!(self, Self::Get { .. })
    }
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
}

impl Condition {
    /// The condition that the key is at this version. 0: the key is absent.
    #[must_use]
    pub fn version(version: Version) -> Self {
        if version == Version::ABSENT { Self::Absent } else { Self::VersionIn(Box::new([version])) }
    }

    /// Whether the condition holds for the current version. 0: the key is absent.
    #[must_use]
    pub fn holds(&self, current: Version) -> bool {
        match self {
            Self::Always => true,
            Self::Exists => current != Version::ABSENT,
            Self::Absent => current == Version::ABSENT,
            Self::VersionIn(versions) => current != Version::ABSENT && versions.contains(&current),
            Self::VersionNotIn(versions) => !versions.contains(&current),
        }
    }
}

/// The effect of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Done {
    /// A get. `None` if the key is absent.
    Got(Option<Found>),
    /// A put, with the new version.
    Put(Version),
    /// A delete, with the shard's revision. `None` if the key was absent.
    Deleted(Option<Version>),
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperationResult {
    /// The effect.
    pub done: Done,
    /// An earlier request with the same identity caused the effect, and this is its remembered result.
    pub replayed: bool,
}

impl OperationResult {
    /// The size of the value that the operation read, in bytes.
    #[must_use]
    pub fn read_bytes(&self) -> usize {
        match &self.done {
            Done::Got(Some(found)) => found.value.len(),
            Done::Got(None) | Done::Put(_) | Done::Deleted(_) => 0,
        }
    }
}
