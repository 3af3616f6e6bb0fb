//! What a replica knows about the use of the keys in its [caches](super::caches).

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use ringfort_request::quota::is_exempt;
use ringfort_types::{Index, Monotonic};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::cache::{Hand, Timeline};

#[derive(Debug, Default)]
pub(super) struct Caches {
    /// The caches by their prefixes. Only a leader has them.
    pub(super) led: BTreeMap<Bytes, Cache>,
    /// Followers keep the timeline too, so that a new leader knows the ages of keys.
    pub(super) timeline: Timeline,
    seed: u64,
}

/// One cache in one shard.
#[derive(Debug, Default)]
pub(super) struct Cache {
    pub(super) reads: crate::cache::Reads,
    pub(super) hand: Hand,
    pub(super) fetches: u32,
    pub(super) rests_until: Monotonic,
    /// The entry of the last eviction, and the bytes that the eviction frees.
    pub(super) proposed: (Index, u64),
}

impl Caches {
    pub(super) fn new(seed: u64) -> Self {
        Self { seed, ..Self::default() }
    }

    /// The hash under which the reads of a key are noted.
    pub(super) fn hash(&self, key: &[u8]) -> u64 {
        xxh3_64_with_seed(key, self.seed)
    }

    /// Notes that a client has read a key.
    #[inline]
    pub(super) fn note_read(&self, key: &[u8], now: Monotonic) {
        if !self.led.is_empty()
            && let Some((prefix, cache)) =
                self.led.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back()
            && key.starts_with(prefix)
            && !is_exempt(key)
        {
            cache.reads.note(self.hash(key), now);
        }
    }
}
