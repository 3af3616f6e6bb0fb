//! The point table: records, or the locators of packed values, by the hash of their keys. It grows in small steps.
//!
//! This is linear hashing (Litwin, 1980) over small hash tables. There are `2^level + split`
//! segments. The low `level + 1` bits of a hash select its segment. If there is no such segment
//! yet, the low `level` bits do. When the segments have more than [`SEGMENT_RECORDS`] records on
//! average, the segment at `split` moves half of its records to a new last segment, and `split`
//! advances. When they have less than a quarter of that, the last step is undone:
//!
//! ```text
//!   0    1    2    3         0    1    2    3    4
//!  [##] [##] [##] [##]  →   [# ] [##] [##] [##] [# ]
//!   ↑ split                      ↑ split
//! ```
//!
//! A single table would move all records at once when it grows, which takes many milliseconds in a
//! large store. Here, no step moves more than one segment.

use std::hint::black_box;

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

use super::hash::KeyHasher;
use super::leaf;
use super::record::{Record, Sequence};

/// Average number of records per segment. A segment that is about to be split may have twice as
/// many. With a margin of four standard deviations, no segment needs more than 2,048 buckets, of
/// which 1,792 can be used.
const SEGMENT_RECORDS: usize = 800;

/// The number of keys whose records are loaded together.
pub(crate) const WARMED_KEYS: usize = 32;

/// The lowest bit of a hash that selects a segment.
pub(super) const SEGMENT_SHIFT: u32 = 34;

/// A small hash table.
pub(crate) trait Segment: Default {
    /// What the table holds for a key.
    type Item;

    fn with_capacity(items: usize) -> Self;
    fn hash(item: &Self::Item, hasher: &KeyHasher) -> u64;
    fn len(&self) -> usize;
    /// Inserts an item whose key does not exist yet.
    fn insert(&mut self, hash: u64, item: Self::Item, hasher: &KeyHasher);
    fn into_items(self) -> impl Iterator<Item = Self::Item>;
}

/// Records, or the items of another kind of segment, by key.
pub(crate) struct PointTable<S = HashTable<Record>> {
    segments: Vec<S>,
    level: u32,
    split: usize,
    len: usize,
}

/// The bits of a hash that select the segment. hashbrown uses the lowest bits for buckets and the
/// highest for tags.
#[inline]
fn segment_bits(hash: u64) -> usize {
    (hash >> SEGMENT_SHIFT & ((1 << 23) - 1)) as usize
}

impl PointTable {
    /// Returns the record of a key.
    #[inline]
    pub(crate) fn find(&self, hash: u64, key: &[u8]) -> Option<&Record> {
        self.segment(hash).find(hash, |record| record.key() == key)
    }

    #[inline]
    pub(crate) fn find_mut(&mut self, hash: u64, key: &[u8]) -> Option<&mut Record> {
        self.segment_mut(hash).find_mut(hash, |record| record.key() == key)
    }

    /// Returns the value of an entry in the index that belongs to this table, with the sequence number of its write.
    #[inline]
    pub(crate) fn resolve<'a>(
        &'a self,
        entry: leaf::Entry<'a>,
        key: &[u8],
        hasher: &KeyHasher,
    ) -> (Sequence, &'a [u8]) {
        entry.written().unwrap_or_else(|| {
            let record = self.find(hasher.hash(key), key);
            let record = record.expect("a key without a packed value has a record");
            (record.sequence(), record.value())
        })
    }

    /// Brings the records with these hashes into the processor's cache. There are at most [`WARMED_KEYS`] hashes.
    ///
    /// A lookup waits for memory four times in a row: for the tags, the bucket, the record's header, and the rest of its key. Each step
    /// has a short loop of its own here, so that the waits of many lookups overlap.
    pub(crate) fn warm(&self, hashes: &[u64]) {
        let mut buckets = [None; WARMED_KEYS];
        for (bucket, hash) in buckets.iter_mut().zip(hashes) {
            *bucket = self.segment(*hash).iter_hash(*hash).next();
        }
        let records = || buckets[..hashes.len()].iter().flatten();
        black_box(records().fold(0, |sum, record| sum ^ record.key_len()));
        black_box(records().fold(0, |sum, record| sum ^ record.touch()));
    }

    /// Inserts a record. Returns the record that it replaces.
    pub(crate) fn put(&mut self, record: Record, hasher: &KeyHasher) -> Option<Record> {
        let hash = hasher.hash(record.key());
        let segment = self.place(hash);
        let same = |other: &Record| other.key() == record.key();
        let rehash = |other: &Record| hasher.hash(other.key());
        match self.segments[segment].entry(hash, same, rehash) {
            Entry::Occupied(mut place) => Some(std::mem::replace(place.get_mut(), record)),
            Entry::Vacant(place) => {
                place.insert(record);
                self.len += 1;
                self.grow(hasher);
                None
            }
        }
    }

    /// Removes and returns the record of a key.
    pub(crate) fn remove(&mut self, hash: u64, key: &[u8], hasher: &KeyHasher) -> Option<Record> {
        let found = self.segment_mut(hash).find_entry(hash, |record| record.key() == key);
        let (record, _) = found.ok()?.remove();
        self.count_removal(hasher);
        Some(record)
    }
}

impl<S: Segment> PointTable<S> {
    /// An empty table.
    pub(crate) fn new() -> Self {
        Self { segments: vec![S::default()], level: 0, split: 0, len: 0 }
    }

    /// A table with space for a number of records.
    pub(crate) fn with_capacity(records: usize) -> Self {
        let count = (records / SEGMENT_RECORDS).max(1);
        let level = count.ilog2();
        let split = count - (1 << level);
        let (whole, half) = (records >> level, records >> (level + 1));
        let segment = |number: usize| {
            let halved = number < split || number >= 1 << level;
            let expected = if halved { half } else { whole };
            // A margin of four standard deviations.
            S::with_capacity(expected + 4 * expected.isqrt())
        };
        Self { segments: (0..count).map(segment).collect(), level, split, len: 0 }
    }

    /// Inserts an item whose key does not exist yet.
    pub(crate) fn put_new(&mut self, item: S::Item, hasher: &KeyHasher) {
        let hash = S::hash(&item, hasher);
        self.segment_mut(hash).insert(hash, item, hasher);
        self.len += 1;
        self.grow(hasher);
    }

    /// The number of items.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The segment for a hash.
    #[inline]
    pub(super) fn segment(&self, hash: u64) -> &S {
        &self.segments[self.place(hash)]
    }

    /// The segment for a hash. A caller that removes an item from the segment has to call [`Self::count_removal`].
    #[inline]
    pub(super) fn segment_mut(&mut self, hash: u64) -> &mut S {
        let place = self.place(hash);
        &mut self.segments[place]
    }

    /// Notes that a segment has lost an item.
    pub(super) fn count_removal(&mut self, hasher: &KeyHasher) {
        self.len -= 1;
        self.shrink(hasher);
    }

    #[cfg(test)]
    pub(super) fn segments(&self) -> &[S] {
        &self.segments
    }

    #[inline]
    fn place(&self, hash: u64) -> usize {
        let bits = segment_bits(hash);
        let low = bits & ((1 << self.level) - 1);
        if low < self.split { bits & ((2 << self.level) - 1) } else { low }
    }

    fn grow(&mut self, hasher: &KeyHasher) {
        if self.len <= self.segments.len() * SEGMENT_RECORDS {
            return;
        }
        let full = std::mem::take(&mut self.segments[self.split]);
        let new_bit = 1 << self.level;
        let half = full.len() / 2;
        let mut parts = [(); 2].map(|()| S::with_capacity(half + 4 * half.isqrt()));
        for item in full.into_items() {
            let hash = S::hash(&item, hasher);
            parts[usize::from(segment_bits(hash) & new_bit != 0)].insert(hash, item, hasher);
        }
        let [stays, goes] = parts;
        self.segments[self.split] = stays;
        self.segments.push(goes);
        self.split += 1;
        if self.split == 1 << self.level {
            (self.level, self.split) = (self.level + 1, 0);
        }
    }

    fn shrink(&mut self, hasher: &KeyHasher) {
        if self.segments.len() == 1 || self.len >= self.segments.len() * (SEGMENT_RECORDS / 4) {
            return;
        }
        let Some(last) = self.segments.pop() else {
            return;
        };
        if self.split == 0 {
            self.level -= 1;
            self.split = 1 << self.level;
        }
        self.split -= 1;
        let segment = &mut self.segments[self.split];
        let first = std::mem::replace(segment, S::with_capacity(segment.len() + last.len()));
        for item in first.into_items().chain(last.into_items()) {
            segment.insert(S::hash(&item, hasher), item, hasher);
        }
    }
}

impl Segment for HashTable<Record> {
    type Item = Record;

    fn with_capacity(records: usize) -> Self {
        Self::with_capacity(records)
    }

    #[inline]
    fn hash(record: &Record, hasher: &KeyHasher) -> u64 {
        hasher.hash(record.key())
    }

    fn len(&self) -> usize {
        self.len()
    }

    #[inline]
    fn insert(&mut self, hash: u64, record: Record, hasher: &KeyHasher) {
        self.insert_unique(hash, record, |other| hasher.hash(other.key()));
    }

    fn into_items(self) -> impl Iterator<Item = Record> {
        self.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(number: u32) -> Record {
        let key = number.to_be_bytes();
        Record::from_joined(Sequence::default(), key.len(), &key)
    }

    fn check(table: &PointTable, hasher: &KeyHasher, range: std::ops::Range<u32>) {
        assert_eq!(table.len, range.len());
        assert_eq!(table.segments.iter().map(HashTable::len).sum::<usize>(), table.len);
        for number in range {
            let key = number.to_be_bytes();
            let found = table.find(hasher.hash(&key), &key);
            assert_eq!(found.map(Record::key), Some(&key[..]));
        }
    }

    #[test]
    fn records_are_found_while_the_table_grows_and_shrinks() {
        let hasher = KeyHasher::new(1);
        let mut table: PointTable = PointTable::new();
        let count = 30_000;
        for number in 0..count {
            assert!(table.put(record(number), &hasher).is_none());
            assert!(table.put(record(number), &hasher).is_some());
            if number % 3000 == 0 {
                check(&table, &hasher, 0..number + 1);
            }
        }
        check(&table, &hasher, 0..count);
        let segments = table.segments.len();
        assert!(segments >= 30_000 / SEGMENT_RECORDS, "{segments} segments");
        assert!(table.segments.iter().all(|segment| segment.num_buckets() <= 2048));
        for number in 0..count {
            let key = number.to_be_bytes();
            assert!(table.remove(hasher.hash(&key), &key, &hasher).is_some());
            assert!(table.remove(hasher.hash(&key), &key, &hasher).is_none());
            if number % 3000 == 0 {
                check(&table, &hasher, number + 1..count);
            }
        }
        assert_eq!(table.segments.len(), 1);
    }

    #[test]
    fn a_table_with_capacity_hardly_grows() {
        let hasher = KeyHasher::new(2);
        for count in [0, 1, 799, 800, 801, 5000, 15_625] {
            let records = usize::try_from(count).unwrap();
            let mut table: PointTable = PointTable::with_capacity(records);
            let buckets = |table: &PointTable| -> Vec<_> {
                table.segments.iter().map(HashTable::num_buckets).collect()
            };
            let before = buckets(&table);
            for number in 0..count {
                table.put_new(record(number), &hasher);
            }
            check(&table, &hasher, 0..count);
            let grown = before.iter().zip(buckets(&table)).filter(|(a, b)| **a != *b).count();
            assert!(grown <= before.len() / 8 + 1, "{grown} of {}", before.len());
        }
    }
}
