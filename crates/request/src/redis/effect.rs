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

/// An [`Effect`] that is borrowed from a round's buffer or from a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EffectRef<'a> {
    Put { key: &'a [u8], value: &'a [u8], due: Option<ShardTime> },
    Patch { key: &'a [u8], patch: &'a Patch, due: Option<ShardTime> },
    Delete { key: &'a [u8] },
    Publish { channel: &'a [u8], message: &'a [u8] },
}

/// The effects of a round, wherever they are kept.
pub trait Effects {
    /// The number of effects.
    fn count(&self) -> usize;

    /// The effects in the order in which they are applied.
    fn each(&self) -> impl Iterator<Item = EffectRef<'_>>;
}

impl Effects for Vec<Effect> {
    fn count(&self) -> usize {
        self.len()
    }

    fn each(&self) -> impl Iterator<Item = EffectRef<'_>> {
        self.iter().map(Effect::borrowed)
    }
}

impl<'a> EffectRef<'a> {
    /// The key or the channel.
    #[inline]
    #[must_use]
    pub fn key(self) -> &'a [u8] {
        let (Self::Put { key, .. }
        | Self::Patch { key, .. }
        | Self::Delete { key }
        | Self::Publish { channel: key, .. }) = self;
        key
    }

    /// Copies the effect.
    #[must_use]
    pub fn to_effect(self) -> Effect {
        let key = Bytes::copy_from_slice(self.key());
        match self {
            Self::Put { value, due, .. } => {
                Effect::Put { key, value: Bytes::copy_from_slice(value), due }
            }
            Self::Patch { patch, due, .. } => Effect::Patch { key, patch: patch.clone(), due },
            Self::Delete { .. } => Effect::Delete { key },
            Self::Publish { message, .. } => {
                Effect::Publish { channel: key, message: Bytes::copy_from_slice(message) }
            }
        }
    }
}

impl Effect {
    #[inline]
    #[must_use]
    pub fn borrowed(&self) -> EffectRef<'_> {
        match self {
            Self::Put { key, value, due } => EffectRef::Put { key, value, due: *due },
            Self::Patch { key, patch, due } => EffectRef::Patch { key, patch, due: *due },
            Self::Delete { key } => EffectRef::Delete { key },
            Self::Publish { channel, message } => EffectRef::Publish { channel, message },
        }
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
