//! Finds the watchers of a change.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

/// The watchers by the length of their prefix, and by their prefix.
#[derive(Debug)]
pub(super) struct Index<T>(BTreeMap<usize, BTreeMap<Bytes, BTreeSet<T>>>);

impl<T: Copy + Ord> Index<T> {
    pub(super) fn new() -> Self {
        Self(BTreeMap::new())
    }

    pub(super) fn insert(&mut self, prefix: &Bytes, watcher: T) {
        self.0.entry(prefix.len()).or_default().entry(prefix.clone()).or_default().insert(watcher);
    }

    pub(super) fn remove(&mut self, prefix: &[u8], watcher: T) {
        let Some(prefixes) = self.0.get_mut(&prefix.len()) else { return };
        if prefixes
            .get_mut(prefix)
            .is_some_and(|watchers| watchers.remove(&watcher) && watchers.is_empty())
        {
            prefixes.remove(prefix);
        }
        if prefixes.is_empty() {
            self.0.remove(&prefix.len());
        }
    }

    /// The entries whose prefix matches the beginning of `name`.
    pub(super) fn of(&self, name: &[u8]) -> impl Iterator<Item = T> {
        self.0
            .range(..=name.len())
            .filter_map(|(len, prefixes)| prefixes.get(&name[..*len]))
            .flatten()
            .copied()
    }
}
