//! Remembers when Redis keys were removed, so that `WATCH` notices a key that was created and removed again.
//!
//! Every replica notes each removal in a table of fixed size, so a `WATCH` survives an election. Keys share the slots of that table, and
//! on a busy shard every slot soon has a removal. The leader therefore also keeps the absent keys that clients have watched, until such a
//! key is removed. The slots decide only about a key that the leader does not have, and the next attempt of the client watches it again.

use std::cell::RefCell;
use std::time::Duration;

use hashbrown::HashTable;
use ringfort_request::redis::keys;
use ringfort_types::{Monotonic, Version};
use xxhash_rust::xxh3::xxh3_64_with_seed;

const SLOTS: usize = 1 << 14;
/// A watched key is kept until so many other keys have been watched, or for this time. So many keys fill a table of 2 to 4 MiB.
const GENERATION_KEYS: usize = 110_000;
const GENERATION_TIME: Duration = Duration::from_mins(10);

#[derive(Debug)]
pub(crate) struct Removals {
    /// Nothing is known about the removals up to this revision.
    since: Version,
    seed: u64,
    /// The revision of the last removal of any key in each slot. Empty until a Redis key is removed.
    slots: Vec<Version>,
    /// `WATCH` is a read, so it has no exclusive access to the state.
    watched: RefCell<WatchedKeys>,
}

/// The hash of each watched key, with a revision after which the key has not been removed.
#[derive(Debug, Default)]
struct WatchedKeys {
    /// The current generation and the previous generation. No key is in both.
    generations: [HashTable<(u64, Version)>; 2],
    /// The first tick of the current generation.
    began: Option<Monotonic>,
}

impl Removals {
    pub(crate) fn new(since: Version, seed: u64) -> Self {
        Self { since, seed, slots: Vec::new(), watched: RefCell::default() }
    }

    #[inline]
    pub(crate) fn note(&mut self, key: &[u8], revision: Version) {
        if keys::is_name(key) {
            self.slots.resize(SLOTS, Version::ABSENT);
            let hash = self.hash(key);
            self.slots[slot(hash)] = self.slots[slot(hash)].max(revision);
            self.watched.get_mut().take(hash);
        }
    }

    /// Tells the removals of a key after the `current` revision from those of other keys.
    pub(crate) fn watch(&self, key: &[u8], current: Version) {
        let (hash, mut watched) = (self.hash(key), self.watched.borrow_mut());
        let since = watched.take(hash).unwrap_or(current);
        if watched.generations[0].len() == GENERATION_KEYS {
            watched.begin_generation();
        }
        watched.generations[0].insert_unique(hash, (hash, since), |it| it.0);
    }

    /// Whether a key may have been removed after a revision. A removal beyond the `current` revision was rolled back.
    pub(crate) fn has_since(&self, key: &[u8], revision: Version, current: Version) -> bool {
        let hash = self.hash(key);
        let may_have = revision < self.since
            || self.slots.get(slot(hash)).is_some_and(|at| current.min(*at) > revision);
        may_have && self.watched.borrow().get(hash).is_none_or(|since| since > revision)
    }

    /// Whether ticks have to free the memory of watches.
    pub(crate) fn has_watches(&self) -> bool {
        self.watched.borrow().generations.iter().any(|keys| !keys.is_empty())
    }

    /// Frees the memory of old watches.
    pub(crate) fn handle_tick(&mut self, now: Monotonic) {
        let watched = self.watched.get_mut();
        if now.since(*watched.began.get_or_insert(now)) >= GENERATION_TIME {
            watched.begin_generation();
        }
    }

    fn hash(&self, key: &[u8]) -> u64 {
        xxh3_64_with_seed(key, self.seed)
    }
}

impl WatchedKeys {
    fn get(&self, hash: u64) -> Option<Version> {
        self.generations.iter().find_map(|keys| Some(keys.find(hash, |it| it.0 == hash)?.1))
    }

    fn take(&mut self, hash: u64) -> Option<Version> {
        let mut used = self.generations.iter_mut().filter(|keys| !keys.is_empty());
        used.find_map(|keys| Some(keys.find_entry(hash, |it| it.0 == hash).ok()?.remove().0.1))
    }

    fn begin_generation(&mut self) {
        self.generations[1] = std::mem::take(&mut self.generations[0]);
        self.began = None;
    }
}

fn slot(hash: u64) -> usize {
    usize::try_from(hash % SLOTS as u64).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const WATCHED: Version = Version(7);
    const NOW: Version = Version(9);

    /// Every slot has a removal after the revision [`WATCHED`].
    fn busy() -> Removals {
        Removals { slots: vec![Version(8); SLOTS], ..Removals::new(Version::ABSENT, 1) }
    }

    #[test]
    fn a_removal_that_was_rolled_back_does_not_abort_every_later_watch() {
        let (mut removals, key) = (Removals::new(Version::ABSENT, 1), keys::key(0, b"a"));
        removals.note(&key, Version(8));
        assert!(removals.has_since(&key, Version(7), Version(8)));
        assert!(!removals.has_since(&key, Version(7), Version(7)));
    }

    #[test]
    fn only_its_own_removal_counts_for_a_watched_key() {
        let (mut removals, key) = (busy(), keys::key(0, b"a"));
        removals.watch(&key, WATCHED);
        removals.note(&keys::key(0, b"other"), Version(8));
        // The watch of a second client changes nothing for the first client.
        removals.watch(&key, Version(8));
        assert!(!removals.has_since(&key, WATCHED, NOW));
        assert!(removals.has_since(&key, Version(6), NOW));
        removals.note(&key, NOW);
        removals.watch(&key, NOW);
        assert!(removals.has_since(&key, WATCHED, NOW));
        assert!(!removals.has_since(&key, NOW, NOW));
    }

    #[test]
    fn watched_keys_are_kept_for_one_whole_generation_and_then_forgotten() {
        let (mut removals, key) = (busy(), keys::key(0, b"a"));
        let watch_others = |removals: &Removals, generation: usize| {
            let numbers = generation * GENERATION_KEYS..(generation + 1) * GENERATION_KEYS;
            numbers.for_each(|number| removals.watch(&number.to_le_bytes(), WATCHED));
        };
        removals.handle_tick(Monotonic(0));
        removals.watch(&key, WATCHED);
        watch_others(&removals, 0);
        removals.handle_tick(Monotonic(0) + GENERATION_TIME);
        assert!(!removals.has_since(&key, WATCHED, NOW));
        watch_others(&removals, 1);
        assert!(removals.has_since(&key, WATCHED, NOW));
        (2..6).for_each(|times| removals.handle_tick(Monotonic(0) + GENERATION_TIME * times));
        assert!(removals.watched.borrow().generations.iter().all(|keys| keys.capacity() == 0));
    }
}
