//! A map that hashes its keys until their order is needed.
//!
//! The keys of a round share long prefixes, which makes comparisons expensive. But a hash table grows and is sorted in one step, so a long
//! program, which has to pause often, keeps its keys ordered from the start.

use std::collections::BTreeMap;

use bytes::Bytes;
use hashbrown::HashTable;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Either `entries` or `ordered` is empty.
#[derive(Debug)]
pub(crate) struct KeyMap<V> {
    /// The seed of the hashes. `None` means that the keys are in `ordered`.
    seed: Option<u64>,
    entries: Vec<(Bytes, Option<V>)>,
    /// The hash of each key, with its position in `entries`. No result depends on the order of this table.
    positions: HashTable<(u64, usize)>,
    ordered: BTreeMap<Bytes, V>,
}

impl<V> Default for KeyMap<V> {
    fn default() -> Self {
        let (seed, entries, positions, ordered) = Default::default();
        Self { seed, entries, positions, ordered }
    }
}

impl<V> KeyMap<V> {
    /// Lets an empty map hash its keys. Clients must not know the seed.
    pub(crate) fn hash_with(&mut self, seed: u64) {
        if self.ordered.is_empty() {
            self.seed.get_or_insert(seed);
        }
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&V> {
        let Some(seed) = self.seed.filter(|_| !self.entries.is_empty()) else {
            return self.ordered.get(key);
        };
        let (_, at) = self
            .positions
            .find(xxh3_64_with_seed(key, seed), |(_, at)| self.entries[*at].0 == key)?;
        self.entries[*at].1.as_ref()
    }

    /// Sets or removes a key, and returns its earlier value.
    pub(crate) fn replace(&mut self, key: &[u8], value: Option<V>) -> Option<V> {
        let Some(seed) = self.seed else {
            return match value {
                Some(value) => self.ordered.insert(Bytes::copy_from_slice(key), value),
                None => self.ordered.remove(key),
            };
        };
        let (hash, next) = (xxh3_64_with_seed(key, seed), self.entries.len());
        let entry = self.positions.entry(hash, |(_, at)| self.entries[*at].0 == key, |it| it.0);
        let (_, at) = *entry.or_insert((hash, next)).get();
        if at == next {
            self.entries.push((Bytes::copy_from_slice(key), None));
        }
        std::mem::replace(&mut self.entries[at].1, value)
    }

    /// The entries, in an order that does not depend on the seed.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Bytes, &V)> {
        let hashed = self.entries.iter().filter_map(|(key, value)| Some((key, value.as_ref()?)));
        hashed.chain(&self.ordered)
    }

    /// Keeps the keys in their order from now on.
    pub(crate) fn ordered(&mut self) -> &BTreeMap<Bytes, V> {
        if self.seed.is_some() {
            self.ordered = std::mem::take(self).into_sorted().collect();
        }
        &self.ordered
    }

    pub(crate) fn into_sorted(self) -> impl Iterator<Item = (Bytes, V)> {
        let mut entries = self.entries;
        let first = entries.first().map_or_default(|(key, _)| &key[..]);
        let shared = entries.iter().fold(first.len(), |shared, (key, _)| {
            first[..shared].iter().zip(key).take_while(|(left, right)| left == right).count()
        });
        // The first bytes after the shared prefix decide most comparisons, as two numbers.
        let digest = |key: &[u8]| {
            let (mut bytes, len) = ([[0; 16]; 2], 32.min(key.len() - shared));
            bytes.as_flattened_mut()[..len].copy_from_slice(&key[shared..shared + len]);
            <(u128, u128)>::from(bytes.map(u128::from_be_bytes))
        };
        let mut order = Vec::from_iter(entries.iter().map(|(key, _)| digest(key)).enumerate());
        order.sort_unstable_by(|(left, of_left), (right, of_right)| {
            of_left.cmp(of_right).then_with(|| entries[*left].0.cmp(&entries[*right].0))
        });
        let hashed = order.into_iter().map(move |(at, _)| std::mem::take(&mut entries[at]));
        hashed.filter_map(|(key, value)| Some((key, value?))).chain(self.ordered)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn hashing_changes_no_result(
            steps in prop::collection::vec(("a(b{33})?[\\x00ab]{0,2}", any::<Option<u8>>()), 0..40),
            ordered_at in 0..80_usize,
        ) {
            let (mut hashed, mut plain) = (KeyMap::default(), KeyMap::default());
            for (step, (key, value)) in steps.into_iter().enumerate() {
                hashed.hash_with(step as u64);
                assert_eq!(hashed.get(key.as_bytes()), plain.get(key.as_bytes()));
                assert_eq!(hashed.replace(key.as_bytes(), value), plain.replace(key.as_bytes(), value));
                if step == ordered_at {
                    assert_eq!(hashed.ordered(), plain.ordered());
                }
            }
            assert_eq!(hashed.iter().count(), plain.iter().count());
            assert!(hashed.into_sorted().eq(plain.into_sorted()));
        }
    }
}
