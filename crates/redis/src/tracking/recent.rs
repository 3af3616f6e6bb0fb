//! The keys that have changed last. A read looks here for the changes that have passed while it was under way.

use std::collections::{BTreeMap, VecDeque};

use xxhash_rust::xxh3::xxh3_64;

const CHANGES_MAX: usize = 16_384;
/// The memory of one change.
const CHANGE_BYTES: usize = 48;

/// Changes are numbered. Keys are known by their hashes, because a collision only costs an invalidation.
#[derive(Debug, Default)]
pub(super) struct Recent {
    /// The number of the newest change.
    pub(super) last: u64,
    hashes: VecDeque<u64>,
    /// The number of the last change of each hash.
    numbers: BTreeMap<u64, u64>,
}

impl Recent {
    pub(super) fn add(&mut self, key: &[u8]) {
        if self.hashes.len() == CHANGES_MAX
            && let Some(hash) = self.hashes.pop_front()
            && self.numbers.get(&hash) == Some(&self.forgotten())
        {
            self.numbers.remove(&hash);
        }
        let hash = xxh3_64(key);
        self.last += 1;
        self.hashes.push_back(hash);
        self.numbers.insert(hash, self.last);
    }

    /// Whether the key may have changed after the change with this number.
    pub(super) fn has(&self, key: &[u8], after: u64) -> bool {
        after < self.forgotten() || self.numbers.get(&xxh3_64(key)).is_some_and(|it| *it > after)
    }

    /// Frees the memory.
    pub(super) fn clear(&mut self) {
        *self = Self { last: self.last, ..Self::default() };
    }

    pub(super) fn bytes(&self) -> usize {
        CHANGE_BYTES * self.hashes.len()
    }

    /// The number of the newest change that is no longer known.
    fn forgotten(&self) -> u64 {
        self.last - self.hashes.len() as u64
    }
}
