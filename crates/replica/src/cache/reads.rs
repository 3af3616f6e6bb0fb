//! Remembers when the keys of a cache were last read, in a set-associative table. A full bucket forgets its oldest read.

use std::cell::Cell;

use ringfort_types::Monotonic;

/// A slot is a time in nanoseconds, whose lowest bits are replaced by a fingerprint of the key.
const FINGERPRINT: u64 = 0xffff;

type Bucket = [Cell<u64>; 8];

/// The number of buckets is a power of two. Keys are named by their hashes.
#[derive(Debug)]
pub(crate) struct Reads(Vec<Bucket>);

impl Default for Reads {
    fn default() -> Self {
        Self(vec![Bucket::default()])
    }
}

impl Reads {
    /// Gives the table about this many slots. Each half of a doubled table begins with all reads.
    pub(crate) fn resize(&mut self, slots: u64) {
        let buckets = usize::try_from(slots / 8).unwrap_or(usize::MAX).max(1);
        while 2 * self.0.len() <= buckets {
            self.0.extend_from_within(..);
        }
        while self.0.len() / 4 >= buckets {
            let upper = self.0.split_off(self.0.len() / 2);
            for (bucket, other) in self.0.iter().zip(upper) {
                other.into_iter().for_each(|slot| insert(bucket, slot.get()));
            }
            self.0.shrink_to_fit();
        }
    }

    pub(crate) fn note(&self, hash: u64, now: Monotonic) {
        insert(self.bucket(hash), now.0 & !FINGERPRINT | hash & FINGERPRINT);
    }

    pub(crate) fn time_of(&self, hash: u64) -> Monotonic {
        Monotonic(find(self.bucket(hash), hash).map_or(0, |slot| slot.get() | FINGERPRINT))
    }

    fn bucket(&self, hash: u64) -> &Bucket {
        &self.0[(hash >> 32) as usize & (self.0.len() - 1)]
    }
}

fn find(bucket: &Bucket, hash: u64) -> Option<&Cell<u64>> {
    bucket.iter().find(|slot| (slot.get() ^ hash) & FINGERPRINT == 0)
}

fn insert(bucket: &Bucket, read: u64) {
    if let Some(slot) = find(bucket, read).or_else(|| bucket.iter().min()) {
        slot.set(read.max(slot.get()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_reads_survive_a_full_table_and_every_change_of_its_size() {
        let hash = |key: u64| xxhash_rust::xxh3::xxh3_64(&key.to_le_bytes());
        let mut reads = Reads::default();
        reads.resize(1024);
        (1..5000).for_each(|key| reads.note(hash(key), Monotonic(key << 20)));
        for slots in [1024, 16_384, 256] {
            reads.resize(slots);
            assert!((4900..5000).all(|key| reads.time_of(hash(key)).0 >> 20 == key));
            assert!((5000..5100).all(|key| reads.time_of(hash(key)).0 == 0));
        }
        assert_eq!(reads.0.len(), 64);
    }
}
