//! Operations on one key, their conditions and their effects.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfort_types::{FeatureLevel, Key, NamespaceId, Version};

use crate::{Condition, Consume, Found, ListedKeys, MirrorStep, RestoreStep, StreamAnswer};

/// One operation on one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Reads the key.
    Get { key: Key },
    /// Sets the value.
    Put {
        key: Key,
        value: Bytes,
        /// The time to live, in whole milliseconds, at least 1. `None` removes an earlier one.
        ttl: Option<Duration>,
        condition: Condition,
    },
    /// Removes the key.
    Delete { key: Key, condition: Condition },
    /// Sets the value, and keeps the deadline.
    PutKeepingTtl { key: Key, value: Bytes, condition: Condition },
    /// Adds to the number that the key holds.
    Increment {
        key: Key,
        /// The amount and the bounds.
        step: Step,
        /// The time to live if the key is created. An existing key keeps its deadline.
        ttl: Option<Duration>,
        condition: Condition,
    },
    /// Sets or removes the time to live of an existing key.
    Expire {
        key: Key,
        /// The time to live. `None`: the key does not expire.
        ttl: Option<Duration>,
        condition: Condition,
    },
    /// A check of a transaction. Its result is a [`Done::Put`] with the key's version, which is 0 if the key is absent.
    Check { key: Key, condition: Condition },
    /// Sends a message to those who listen. Its result is a [`Done::Put`].
    Publish {
        /// The name of the channel.
        key: Key,
        value: Bytes,
    },
    /// Adds a message to a stream.
    Append {
        /// The name of the stream.
        key: Key,
        value: Bytes,
        /// How long the message is kept. With `None`, the message is kept until the stream is deleted.
        ttl: Option<Duration>,
        /// No group receives the message before this time has passed. It is in whole milliseconds, and at least 1.
        delay: Option<Duration>,
    },
    /// Any other change of a stream. It is never a part of a batch, and its result is a [`Done::Consumed`].
    Consume {
        /// The name of the stream.
        key: Key,
        consume: Arc<Consume>,
    },
    /// A [`ShardWrite`](crate::ShardWrite) as the log and the messages between nodes encode it. Only `ringfort_proto` makes it, and it is
    /// never a part of a batch.
    OnShard {
        /// A key that stands for the shard. It is neither read nor changed.
        key: Key,
        step: ShardStep,
    },
}

impl Operation {
    /// The namespace of the keys that stand for the shard of a restore or a mirror.
    pub const RESTORES: NamespaceId = NamespaceId(u32::MAX - 2);
    /// The namespace of the names of channels.
    pub const CHANNELS: NamespaceId = NamespaceId(u32::MAX - 1);
    /// The namespace of the names of streams.
    pub const STREAMS: NamespaceId = NamespaceId(u32::MAX);

    /// The namespace of the operation's key. A name belongs to the same shard in every namespace.
    #[inline]
    #[must_use]
    pub fn namespace(&self) -> NamespaceId {
        match self {
            Self::Publish { .. } => Self::CHANNELS,
            Self::Append { .. } | Self::Consume { .. } => Self::STREAMS,
            Self::OnShard { step: ShardStep::Restore(_) | ShardStep::Mirror(_), .. } => {
                Self::RESTORES
            }
            _ => NamespaceId::default(),
        }
    }

    #[must_use]
    pub fn key(&self) -> &Key {
        match self {
            Self::Get { key }
            | Self::Put { key, .. }
            | Self::Delete { key, .. }
            | Self::PutKeepingTtl { key, .. }
            | Self::Increment { key, .. }
            | Self::Expire { key, .. }
            | Self::Check { key, .. }
            | Self::OnShard { key, .. }
            | Self::Publish { key, .. }
            | Self::Append { key, .. }
            | Self::Consume { key, .. } => key,
        }
    }

    /// The keys that the operation reads or changes.
    #[must_use]
    pub fn keys(&self) -> &[Key] {
        match self {
            Self::OnShard { step: ShardStep::DeleteListed(listed), .. } => &listed.keys,
            Self::OnShard { .. } => &[],
            _ => std::slice::from_ref(self.key()),
        }
    }

    /// The condition. A get has none.
    #[must_use]
    pub fn condition(&self) -> &Condition {
        match self {
            Self::Get { .. }
            | Self::OnShard { .. }
            | Self::Publish { .. }
            | Self::Append { .. }
            | Self::Consume { .. } => &Condition::Always,
            Self::Put { condition, .. }
            | Self::Delete { condition, .. }
            | Self::PutKeepingTtl { condition, .. }
            | Self::Increment { condition, .. }
            | Self::Check { condition, .. }
            | Self::Expire { condition, .. } => condition,
        }
    }

    /// A mutable reference to the operation's condition, if the operation has a condition.
    pub fn condition_mut(&mut self) -> Option<&mut Condition> {
        match self {
            Self::Get { .. }
            | Self::OnShard { .. }
            | Self::Publish { .. }
            | Self::Append { .. }
            | Self::Consume { .. } => None,
            Self::Put { condition, .. }
            | Self::Delete { condition, .. }
            | Self::PutKeepingTtl { condition, .. }
            | Self::Increment { condition, .. }
            | Self::Check { condition, .. }
            | Self::Expire { condition, .. } => Some(condition),
        }
    }

    /// The value that the operation stores or publishes, if any.
    #[must_use]
    pub fn value(&self) -> Option<&Bytes> {
        match self {
            Self::Put { value, .. }
            | Self::PutKeepingTtl { value, .. }
            | Self::Publish { value, .. }
            | Self::Append { value, .. } => Some(value),
            Self::Get { .. }
            | Self::Consume { .. }
            | Self::Delete { .. }
            | Self::Increment { .. }
            | Self::Expire { .. }
            | Self::Check { .. }
            | Self::OnShard { .. } => None,
        }
    }

    /// The time to live that it may give its key.
    #[must_use]
    pub fn ttl(&self) -> Option<Duration> {
        match self {
            Self::Put { ttl, .. }
            | Self::Increment { ttl, .. }
            | Self::Expire { ttl, .. }
            | Self::Append { ttl, .. } => *ttl,
            Self::Get { .. }
            | Self::Publish { .. }
            | Self::Consume { .. }
            | Self::Delete { .. }
            | Self::PutKeepingTtl { .. }
            | Self::Check { .. }
            | Self::OnShard { .. } => None,
        }
    }

    /// The delay of an append.
    #[must_use]
    pub fn delay(&self) -> Option<Duration> {
        if let Self::Append { delay, .. } = self { *delay } else { None }
    }

    /// The size of the values in it: the one to write, and the one to compare. Listed keys count as a value.
    #[must_use]
    pub fn value_bytes(&self) -> usize {
        if let Self::OnShard { step, .. } = self {
            return step.bytes();
        }
        self.value().map_or(0, Bytes::len) + self.condition().value().map_or(0, <[u8]>::len)
    }

    /// Whether the operation may change its key.
    #[must_use]
    pub fn is_write(&self) -> bool {
        !matches!(self, Self::Get { .. } | Self::Check { .. })
    }

    /// Whether the operation's result reveals something about the value, so that the operation needs the permission to read.
    #[must_use]
    pub fn reveals_value(&self) -> bool {
        matches!(self, Self::Get { .. } | Self::Increment { .. })
            || matches!(self, Self::Consume { consume, .. } if consume.step.is_some())
            || self.condition().value().is_some()
    }

    /// The feature level that every replica must know. `None`: every supported level has this operation.
    #[must_use]
    pub fn level(&self) -> Option<FeatureLevel> {
        match self {
            Self::Consume { consume, .. } => consume.level(),
            _ => None,
        }
    }
}

/// What a [`ShardWrite`](crate::ShardWrite) does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShardStep {
    /// Removes the keys that the shard has listed for the delete of a range.
    DeleteListed(Arc<ListedKeys>),
    Restore(Arc<RestoreStep>),
    Mirror(Arc<MirrorStep>),
}

impl ShardStep {
    /// The approximate size of the step's keys and values, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            Self::DeleteListed(listed) => listed.keys.iter().map(|key| key.as_bytes().len()).sum(),
            Self::Restore(step) => prost::Message::encoded_len(&**step),
            Self::Mirror(step) => prost::Message::encoded_len(&**step),
        }
    }
}

/// What an increment adds, and the bounds of its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// The amount. It may be negative.
    pub by: i64,
    /// The lowest result that is allowed.
    pub min: i64,
    /// The highest result that is allowed.
    pub max: i64,
}

impl Step {
    /// The length of the longest number as text.
    pub const TEXT_BYTES_MAX: usize = 20;

    /// A step without bounds.
    #[must_use]
    pub fn by(by: i64) -> Self {
        Self { by, min: i64::MIN, max: i64::MAX }
    }
}

/// The effect of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Done {
    /// A get. `None` if the key is absent.
    Read(Option<Found>),
    /// A put or a change of the time to live, with the new version.
    Put(Version),
    /// A delete, with the shard's revision. `None` if the key was absent.
    Deleted(Option<Version>),
    /// The key's number was incremented.
    Incremented {
        /// The number after the increment.
        value: i64,
        version: Version,
    },
    /// A message was appended to a stream, and got this id.
    Appended(u64),
    /// The answer to an [`Operation::Consume`].
    Consumed(Box<StreamAnswer>),
}

impl Done {
    /// The size of the values that the operation read, in bytes.
    #[must_use]
    pub fn read_bytes(&self) -> usize {
        match self {
            Self::Read(Some(found)) => found.value.len(),
            Self::Consumed(messages) => prost::Message::encoded_len(&**messages),
            Self::Read(None)
            | Self::Put(_)
            | Self::Appended(_)
            | Self::Deleted(_)
            | Self::Incremented { .. } => 0,
        }
    }
}
