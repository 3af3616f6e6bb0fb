//! The map of a buffer, in one of two forms.
//!
//! A round hashes its keys, because they share long prefixes, which makes comparisons expensive. The keys lie one after another in one
//! allocation, which the next round reuses. But a hash table grows in one step, so a long program, which has to pause often, keeps its
//! keys in a tree.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use bytes::Bytes;
use hashbrown::HashTable;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Either `entries` or `tree` is empty.
#[derive(Debug)]
pub(crate) struct KeyMap<V> {
    /// The seed of the hashes. `None` means that the keys are in `tree`.
    seed: Option<u64>,
    /// The bytes of the keys of `entries`.
    keys: Vec<u8>,
    /// The entries in the order of their first writes. A removed key keeps its entry.
    entries: Vec<Entry<V>>,
    /// The positions in `entries`. No result depends on the order of this table.
    positions: HashTable<usize>,
    /// The positions of the first entries by their keys. Only listings add to this index.
    order: BTreeMap<Bytes, usize>,
    tree: BTreeMap<Bytes, V>,
}

#[derive(Debug)]
struct Entry<V> {
    hash: u64,
    key: Range<usize>,
    value: Option<V>,
}

/// What a search for a key has found out, so that a write need not repeat the search.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Search {
    hash: u64,
    /// The position of the key, or else the number of entries that the map had.
    position: Result<usize, usize>,
}

/// Names a key that has been written, until the map is cleared.
#[derive(Debug)]
pub(crate) enum Place {
    Position(usize),
    Key(Box<[u8]>),
}

impl<V> Default for KeyMap<V> {
    fn default() -> Self {
        let (seed, keys, entries, positions, order, tree) = Default::default();
        Self { seed, keys, entries, positions, order, tree }
    }
}

impl<V> KeyMap<V> {
    /// Lets an empty map hash its keys. Clients must not know the seed.
    pub(crate) fn hash_with(&mut self, seed: u64) {
        if self.tree.is_empty() {
            self.seed.get_or_insert(seed);
        }
    }

    #[inline]
    pub(crate) fn get(&self, key: &[u8]) -> Option<&V> {
        // Most reads meet an empty buffer, and need no hash.
        if self.entries.is_empty() { self.tree.get(key) } else { self.search(key, None).1 }
    }

    pub(crate) fn get_mut(&mut self, key: &[u8]) -> Option<&mut V> {
        match self.seed {
            Some(seed) => self.value_mut(self.find(key, seed).position.ok()?),
            None => self.tree.get_mut(key),
        }
    }

    /// Looks a key up. `earlier` is a search for the same key since the map was cleared.
    #[inline]
    pub(crate) fn search(&self, key: &[u8], earlier: Option<Search>) -> (Search, Option<&V>) {
        let Some(seed) = self.seed else {
            return (Search { hash: 0, position: Err(0) }, self.tree.get(key));
        };
        let is_current =
            |it: &Search| it.position.err().is_none_or(|len| len == self.entries.len());
        let search = earlier.filter(is_current).unwrap_or_else(|| self.find(key, seed));
        (search, search.position.ok().and_then(|at| self.entries[at].value.as_ref()))
    }

    /// Sets the key of the last search, and returns its place and its earlier value.
    #[inline]
    pub(crate) fn insert(&mut self, search: Search, key: &[u8], value: V) -> (Place, Option<V>) {
        if self.seed.is_none() {
            return (Place::Key(key.into()), self.tree.insert(Bytes::copy_from_slice(key), value));
        } else if let Ok(at) = search.position {
            return (Place::Position(at), self.entries[at].value.replace(value));
        }
        let (hash, at, start) = (search.hash, self.entries.len(), self.keys.len());
        self.keys.extend_from_slice(key);
        self.entries.push(Entry { hash, key: start..self.keys.len(), value: Some(value) });
        self.positions.insert_unique(hash, at, |at| self.entries[*at].hash);
        (Place::Position(at), None)
    }

    /// Gives a key an earlier value back, or removes the key.
    pub(crate) fn restore(&mut self, place: Place, value: Option<V>) {
        match (place, value) {
            (Place::Position(at), value) => self.entries[at].value = value,
            (Place::Key(key), Some(value)) => _ = self.tree.insert(key.into(), value),
            (Place::Key(key), None) => _ = self.tree.remove(&key[..]),
        }
    }

    /// The key at a place and its value, unless the key has been removed.
    pub(crate) fn at<'a>(&'a self, place: &'a Place) -> Option<(&'a [u8], &'a V)> {
        match place {
            Place::Position(at) => self.at_position(*at),
            Place::Key(key) => Some((key, self.tree.get(&key[..])?)),
        }
    }

    /// The value at a position of a map that hashes.
    pub(crate) fn value_mut(&mut self, position: usize) -> Option<&mut V> {
        self.entries[position].value.as_mut()
    }

    /// The number of positions in a map that hashes.
    pub(crate) fn positions(&self) -> usize {
        self.entries.len()
    }

    /// Like [`Self::at`], for a map that hashes.
    #[inline]
    pub(crate) fn at_position(&self, position: usize) -> Option<(&[u8], &V)> {
        let entry = &self.entries[position];
        Some((&self.keys[entry.key.clone()], entry.value.as_ref()?))
    }

    /// The entries, in an order that does not depend on the seed.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], &V)> {
        let hashed = (0..self.positions()).filter_map(|position| self.at_position(position));
        hashed.chain(self.tree.iter().map(|(key, value)| (&key[..], value)))
    }

    /// The entries from a key on, in the order of their keys.
    pub(crate) fn range<'a>(
        &'a mut self,
        start: Bound<&[u8]>,
    ) -> impl Iterator<Item = (&'a Bytes, &'a V)> + use<'a, V> {
        for at in self.order.len()..self.entries.len() {
            self.order.insert(Bytes::copy_from_slice(self.key_at(at)), at);
        }
        let hashed = self.order.range::<[u8], _>((start, Bound::Unbounded));
        let hashed = hashed.filter_map(|(key, at)| Some((key, self.entries[*at].value.as_ref()?)));
        hashed.chain(self.tree.range::<[u8], _>((start, Bound::Unbounded)))
    }

    /// The entries of a map that does not hash.
    pub(crate) fn into_tree(self) -> BTreeMap<Bytes, V> {
        assert!(self.seed.is_none(), "only the map of a long program is a tree");
        self.tree
    }

    /// Removes all entries, and keeps the memory of a map that hashes.
    pub(crate) fn clear(&mut self) {
        self.keys.clear();
        self.entries.clear();
        self.positions.clear();
        self.order.clear();
        self.tree.clear();
    }

    /// The memory that [`Self::clear`] keeps.
    pub(crate) fn kept_bytes(&self) -> usize {
        let entries = self.entries.capacity() * size_of::<Entry<V>>();
        self.keys.capacity() + entries + self.positions.allocation_size()
    }

    fn find(&self, key: &[u8], seed: u64) -> Search {
        let hash = xxh3_64_with_seed(key, seed);
        let is_same = |at: &usize| self.entries[*at].hash == hash && self.key_at(*at) == key;
        Search {
            hash,
            position: self.positions.find(hash, is_same).copied().ok_or(self.entries.len()),
        }
    }

    #[inline]
    fn key_at(&self, position: usize) -> &[u8] {
        &self.keys[self.entries[position].key.clone()]
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn hashing_changes_no_result(
            steps in prop::collection::vec(("a(b{33})?[\\x00ab]{0,2}", any::<u8>(), 0..8), 0..60),
        ) {
            let mut maps = [KeyMap::default(), KeyMap::default()];
            maps[0].hash_with(1);
            for (key, value, action) in steps {
                let key = key.as_bytes();
                let [hashed, plain] = maps.each_mut().map(|map| {
                    let (place, earlier) = map.insert(map.search(key, None).0, key, value);
                    assert_eq!(map.at(&place), Some((key, &value)));
                    match action {
                        0 | 1 => map.restore(place, earlier),
                        2 if value < 64 => map.clear(),
                        _ => {}
                    }
                    let listed = (action % 3 == 0).then(|| {
                        Vec::from_iter(map.range(Bound::Excluded(key)).map(|it| (it.0.clone(), *it.1)))
                    });
                    (earlier, map.get(key).copied(), map.iter().count(), listed)
                });
                assert_eq!(hashed, plain);
            }
            let [hashed, plain] = maps.each_ref().map(|map| BTreeMap::from_iter(map.iter()));
            assert_eq!(hashed, plain);
        }
    }
}
