//! The delete of a range, and the bounds of ranges.

use bytes::Bytes;
use ringfort_types::Key;
use ringfort_types::limits::KEY_BYTES_MAX;

use crate::Identity;

/// Deletes the first keys of a range in each shard. It is not atomic.
#[derive(Clone, Debug)]
pub struct DeleteRange {
    /// Only keys with this prefix are deleted. An empty prefix matches all keys.
    pub prefix: Bytes,
    /// The first key, inclusive. Empty: from the beginning.
    pub start: Bytes,
    /// The end, exclusive. `None`: to the last key.
    pub end: Option<Bytes>,
    /// About how many keys it deletes, if they are spread over the shards.
    pub keys_max: usize,
    /// The keys are only counted.
    pub dry_run: bool,
    /// Identifies the request in each shard.
    pub identity: Identity,
}

/// The keys that one shard deletes for a [`DeleteRange`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedKeys {
    /// A hash of the range. A retry has the same one, and may have other keys.
    pub range: u64,
    /// The keys, in order.
    pub keys: Vec<Key>,
    /// The shard may have more.
    pub more: bool,
}

/// The result of a [`DeleteRange`], in one shard or in all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeDeleted {
    /// The number of keys that were deleted.
    pub keys: u64,
    /// The key up to which the range is deleted, if more may follow.
    pub next_after: Option<Key>,
    /// Earlier requests with the same identity did all of it.
    pub replayed: bool,
}

/// The smallest key after this one. `None`: it is the largest possible key.
#[must_use]
pub fn successor(key: &Key) -> Option<Bytes> {
    let key = key.as_bytes();
    if key.len() < KEY_BYTES_MAX { Some([key, &[0]].concat().into()) } else { end_of_prefix(key) }
}

/// The first key after all keys that start with `prefix`, or `None` if there is no such key.
#[must_use]
pub fn end_of_prefix(prefix: &[u8]) -> Option<Bytes> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    Some([&prefix[..last], &[prefix[last] + 1]].concat().into())
}
