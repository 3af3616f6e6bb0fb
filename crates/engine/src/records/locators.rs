//! Locators, which lead from the hash of a key to its entry in the [ordered index](super::index).
//!
//! ```text
//!  | 30 bits: the highest bits of the hash | 28 bits: leaf | 6 bits: slot |
//! ```
//!
//! A locator is its own hash, so its table grows without reading a key. A segment of that table uses linear probing (Knuth, The Art of
//! Computer Programming, section 6.4, algorithms L and R) instead of hashbrown, for two reasons. A lookup waits for memory once instead of
//! twice, which makes up for the step through the leaf. And the number of buckets need not be a power of two, which saves up to 9 bytes for
//! each key.

use super::hash::KeyHasher;
use super::leaf::{SLOTS, Slot, capacity_for};
use super::table::{SEGMENT_SHIFT, Segment};

const SLOT_BITS: u32 = SLOTS.ilog2();
const LEAF_BITS: u32 = 28;
const HASH_SHIFT: u32 = LEAF_BITS + SLOT_BITS;
const _: () = assert!(HASH_SHIFT <= SEGMENT_SHIFT);

/// Marks a free bucket. No leaf has the id in it.
const FREE: Locator = Locator(u64::MAX);

/// Identifies a leaf within its index.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct LeafId(u32);

/// The place of a key's entry, with a part of the key's hash.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Locator(u64);

/// A hash table of locators. At least a quarter of its buckets is free.
#[derive(Default)]
pub(super) struct Locators {
    buckets: Box<[Locator]>,
    len: usize,
}

impl LeafId {
    /// The id with this number.
    ///
    /// # Panics
    /// The number does not fit into a locator. That takes billions of keys in one store.
    pub(super) fn new(number: usize) -> Self {
        let number = u32::try_from(number).ok().filter(|number| *number < (1 << LEAF_BITS) - 1);
        Self(number.expect("a store has fewer than 2^28 leaves"))
    }

    #[inline]
    pub(super) fn number(self) -> usize {
        self.0 as usize
    }
}

impl Locator {
    #[inline]
    pub(super) fn new(hash: u64, leaf: LeafId, slot: Slot) -> Self {
        Self(hash >> HASH_SHIFT << HASH_SHIFT | u64::from(leaf.0) << SLOT_BITS | u64::from(slot))
    }

    #[inline]
    pub(super) fn leaf(self) -> LeafId {
        LeafId((self.0 >> SLOT_BITS & ((1 << LEAF_BITS) - 1)) as u32)
    }

    #[inline]
    pub(super) fn slot(self) -> Slot {
        (self.0 & ((1 << SLOT_BITS) - 1)) as Slot
    }
}

impl Locators {
    /// The locators of all keys that may have this hash.
    #[inline]
    pub(super) fn matches(&self, hash: u64) -> impl Iterator<Item = Locator> {
        let (before, after) = self.buckets.split_at(self.home(hash));
        let used = after.iter().chain(before).copied().take_while(|locator| *locator != FREE);
        used.filter(move |locator| (locator.0 ^ hash) >> HASH_SHIFT == 0)
    }

    /// Reads the bucket at which the search for a hash begins.
    #[inline]
    pub(super) fn touch(&self, hash: u64) -> u64 {
        self.buckets.get(self.home(hash)).map_or(0, |locator| locator.0)
    }

    /// Replaces a locator with another one of the same key.
    pub(super) fn replace(&mut self, old: Locator, new: Locator) {
        self.buckets[self.position(old.0, old)] = new;
    }

    /// Removes a locator that exists.
    pub(super) fn remove(&mut self, locator: Locator) {
        let count = self.buckets.len();
        let distance = |from, to| if from <= to { to - from } else { to + count - from };
        let mut hole = self.position(locator.0, locator);
        let mut at = self.after(hole);
        while self.buckets[at] != FREE {
            // A search for this locator would end at the hole, unless it begins after the hole.
            if distance(self.home(self.buckets[at].0), at) >= distance(hole, at) {
                self.buckets[hole] = self.buckets[at];
                hole = at;
            }
            at = self.after(at);
        }
        self.buckets[hole] = FREE;
        self.len -= 1;
        if buckets_for(2 * self.len) < count {
            self.resize(self.len + self.len / 4);
        }
    }

    /// Allocated bytes, for tests of the memory usage.
    #[cfg(test)]
    pub(super) fn allocated(&self) -> usize {
        size_of_val(&*self.buckets)
    }

    /// The bucket at which the search for a hash begins. The highest bits select it, because the lower ones have selected the segment.
    #[inline]
    fn home(&self, hash: u64) -> usize {
        ((hash >> 48) as usize * self.buckets.len()) >> 16
    }

    #[inline]
    fn after(&self, position: usize) -> usize {
        if position + 1 == self.buckets.len() { 0 } else { position + 1 }
    }

    /// The first bucket with this content in the search for a hash.
    #[inline]
    fn position(&self, hash: u64, wanted: Locator) -> usize {
        let mut position = self.home(hash);
        while self.buckets[position] != wanted {
            assert!(self.buckets[position] != FREE, "a packed value has a locator");
            position = self.after(position);
        }
        position
    }

    #[inline]
    fn place(&mut self, locator: Locator) {
        self.buckets[self.position(locator.0, FREE)] = locator;
        self.len += 1;
    }

    fn resize(&mut self, capacity: usize) {
        let old = std::mem::replace(self, Self::with_capacity(capacity));
        old.into_items().for_each(|locator| self.place(locator));
    }
}

impl Segment for Locators {
    type Item = Locator;

    fn with_capacity(locators: usize) -> Self {
        Self { buckets: vec![FREE; buckets_for(locators)].into(), len: 0 }
    }

    #[inline]
    fn hash(locator: &Locator, _: &KeyHasher) -> u64 {
        locator.0
    }

    fn len(&self) -> usize {
        self.len
    }

    #[inline]
    fn insert(&mut self, _: u64, locator: Locator, _: &KeyHasher) {
        if 4 * (self.len + 1) > 3 * self.buckets.len() {
            self.resize(self.len + 1);
        }
        self.place(locator);
    }

    fn into_items(self) -> impl Iterator<Item = Locator> {
        self.buckets.into_iter().filter(|locator| *locator != FREE)
    }
}

fn buckets_for(locators: usize) -> usize {
    capacity_for((4 * locators).div_ceil(3) * size_of::<Locator>()) / size_of::<Locator>()
}
