//! The newest values of recently used keys, so that they can be read without waiting for the disk.
//!
//! The cache is always up to date: each write replaces the cached record. Records are shared with the
//! buffers, so a written record needs no memory of its own here until its buffer was flushed. Of a large
//! value that was read only for its head, it keeps only that.
//!
//! A record above a quarter of the cache would displace too many others. Such *large* records have a second cache with its own limit.

use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::sync::Arc;

use quick_cache::unsync::Cache;
use quick_cache::{Equivalent, Weighter};

use super::buffer::{RECORD_OVERHEAD, is_deleted, memory_of};
use crate::heads::ValueHead;
use crate::records::{KeyHasher, Record, Sequence};

/// Memory of an entry beside its record, in bytes.
const ENTRY_OVERHEAD: usize = 64;

/// Identifies the content of a store. A new one begins when a store is created, opened or replaced,
/// so that records of the old one are never found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ContentId(pub(super) u64);

/// The rows of a store's tables between two flushes: its content, and the number of flushes before.
pub(super) type TablesVersion = (ContentId, u64);

/// What is in memory of a key.
#[derive(Clone, Copy)]
pub(super) enum Cached<'a> {
    /// The key's value is in memory, or the fact that the key does not exist.
    Whole(&'a Record),
    Head(ValueHead),
}

impl Cached<'_> {
    /// The head of the value. `None`: the key does not exist.
    pub(super) fn head(self) -> Option<ValueHead> {
        match self {
            Self::Whole(record) => (!is_deleted(record)).then(|| ValueHead::of(record.value())),
            Self::Head(head) => Some(head),
        }
    }
}

/// Tells records of heads apart from values and deleted keys.
fn only_head() -> Sequence {
    Sequence::default().next().next()
}

/// A record with the length of a value and its first bytes. It is only for the cache.
pub(super) fn head_record(key: &[u8], head: ValueHead, scratch: &mut Vec<u8>) -> Record {
    Record::new(only_head(), key, [&head.value_len().to_ne_bytes(), head.bytes()], scratch)
}

/// The key of an entry. Its hash was calculated with the secret of the engine.
struct CachedKey {
    content: ContentId,
    hash: u64,
    record: Record,
}

/// A key to look for.
struct Lookup<'a> {
    content: ContentId,
    hash: u64,
    key: &'a [u8],
}

impl Hash for CachedKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.hash);
    }
}

impl Hash for Lookup<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.hash);
    }
}

impl PartialEq for CachedKey {
    fn eq(&self, other: &Self) -> bool {
        self.content == other.content && self.record.key() == other.record.key()
    }
}

impl Eq for CachedKey {}

impl Equivalent<CachedKey> for Lookup<'_> {
    fn equivalent(&self, key: &CachedKey) -> bool {
        self.content == key.content && self.key == key.record.key()
    }
}

/// Passes on a hash that was calculated before.
#[derive(Default)]
struct Hashed(u64);

impl Hasher for Hashed {
    fn write(&mut self, _bytes: &[u8]) {
        unreachable!("keys pass their hash as a number");
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[derive(Clone)]
struct Memory;

impl Weighter<CachedKey, Record> for Memory {
    fn weight(&self, _key: &CachedKey, record: &Record) -> u64 {
        (memory_of(record) + ENTRY_OVERHEAD) as u64
    }
}

type Records = Cache<CachedKey, Record, Memory, BuildHasherDefault<Hashed>>;

/// Records by content and key.
pub(super) struct RecordCache {
    hasher: Arc<KeyHasher>,
    records: Records,
    /// A key is in at most one of the two caches.
    large: Records,
    /// Larger records belong to `large`.
    record_bytes_max: usize,
}

impl RecordCache {
    /// An empty cache that may use `bytes_max` bytes, and `large_bytes_max` more for large records.
    pub(super) fn new(hasher: Arc<KeyHasher>, bytes_max: usize, large_bytes_max: usize) -> Self {
        let [records, large] = [bytes_max, large_bytes_max].map(|bytes| {
            Cache::with(
                bytes as u64,
                Memory,
                BuildHasherDefault::default(),
                quick_cache::unsync::DefaultLifecycle::default(),
            )
        });
        Self { hasher, records, large, record_bytes_max: bytes_max / 4 }
    }

    fn lookup<'a>(&self, content: ContentId, key: &'a [u8]) -> Lookup<'a> {
        let hash = self.hasher.hash(key) ^ content.0.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        Lookup { content, hash, key }
    }

    /// The newest record of a key.
    pub(super) fn find(&self, content: ContentId, key: &[u8]) -> Option<Cached<'_>> {
        let lookup = self.lookup(content, key);
        let record = self.records.get(&lookup).or_else(|| self.large.get(&lookup))?;
        if record.sequence() != only_head() {
            return Some(Cached::Whole(record));
        }
        let (len, start) = record.value().split_first_chunk()?;
        Some(Cached::Head(ValueHead::new(start, usize::from_ne_bytes(*len))))
    }

    /// Whether a record with so many bytes of key and value is large.
    pub(super) fn is_large(&self, bytes: usize) -> bool {
        bytes + RECORD_OVERHEAD > self.record_bytes_max
    }

    /// Whether the cache for large records has space for a record with so many bytes of key and value.
    pub(super) fn takes_large(&self, bytes: usize) -> bool {
        // The library drops a record that would take more than 97% of the capacity.
        (bytes + RECORD_OVERHEAD + ENTRY_OVERHEAD) as u64 <= self.large.capacity() / 8 * 7
    }

    /// Sets the newest record of a key. A large record may be dropped at once.
    pub(super) fn put(&mut self, content: ContentId, record: Record) {
        let (lookup, bytes) = (self.lookup(content, record.key()), record.joined().len());
        let key = CachedKey { content, hash: lookup.hash, record: record.clone() };
        if !self.large.is_empty() {
            self.large.remove(&lookup);
        }
        if !self.is_large(bytes) {
            return self.records.insert(key, record);
        }
        self.records.remove(&lookup);
        if self.takes_large(bytes) {
            self.large.insert(key, record);
        }
    }

    /// Forgets the record of a key.
    pub(super) fn remove(&mut self, content: ContentId, key: &[u8]) {
        let lookup = self.lookup(content, key);
        self.records.remove(&lookup);
        self.large.remove(&lookup);
    }

    /// Forgets all large records.
    pub(super) fn clear_large(&mut self) {
        self.large.clear();
    }

    /// Approximate memory, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.records.weight() + self.large.weight()
    }
}
