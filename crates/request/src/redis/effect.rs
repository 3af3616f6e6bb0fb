//! The effects that a round of Redis commands has on a shard.

use bytes::Bytes;
use ringfort_types::ShardTime;

use super::Patch;

/// One effect of a round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Sets a key, and its deadline.
    Put { key: Bytes, value: Bytes, due: Option<ShardTime> },
    /// Changes parts of a value, and sets its deadline.
    Patch { key: Bytes, patch: Patch, due: Option<ShardTime> },
    /// Removes a key.
    Delete { key: Bytes },
    /// Publishes a message to a channel.
    Publish { channel: Bytes, message: Bytes },
}

impl Effect {
    /// The key or the channel.
    #[must_use]
    pub fn key(&self) -> &[u8] {
        let (Self::Put { key, .. }
        | Self::Patch { key, .. }
        | Self::Delete { key }
        | Self::Publish { channel: key, .. }) = self;
        key
    }

    /// The size of the key and the value that a replica stores or publishes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            Self::Put { key, value, .. } | Self::Publish { channel: key, message: value } => {
                key.len() + value.len()
            }
            Self::Patch { key, patch, .. } => key.len() + patch.len,
            Self::Delete { key } => key.len(),
        }
    }
}
