//! Remembers when Redis keys were removed, so that `WATCH` notices a key that was created and removed again.
//!
//! Keys share the slots of a table of fixed size. A collision aborts a `MULTI` block without need, which clients expect and retry.
//! Every replica keeps the table, so a `WATCH` survives an election.

use ringfort_request::redis::keys;
use ringfort_types::Version;
use xxhash_rust::xxh3::xxh3_64_with_seed;

const SLOTS: usize = 1 << 14;

#[derive(Debug)]
pub(crate) struct Removals {
    /// Nothing is known about the removals up to this revision.
    since: Version,
    seed: u64,
    /// The revision of the last removal of any key in each slot. Empty until a Redis key is removed.
    slots: Vec<Version>,
}

impl Removals {
    pub(crate) fn new(since: Version, seed: u64) -> Self {
        Self { since, seed, slots: Vec::new() }
    }

    #[inline]
    pub(crate) fn note(&mut self, key: &[u8], revision: Version) {
        if keys::is_name(key) {
            self.slots.resize(SLOTS, Version::ABSENT);
            let slot = self.slot(key);
            self.slots[slot] = self.slots[slot].max(revision);
        }
    }

    /// Whether a key may have been removed after a revision. A removal beyond the `current` revision was rolled back.
    pub(crate) fn has_since(&self, key: &[u8], revision: Version, current: Version) -> bool {
        revision < self.since
            || self.slots.get(self.slot(key)).is_some_and(|at| current.min(*at) > revision)
    }

    fn slot(&self, key: &[u8]) -> usize {
        usize::try_from(xxh3_64_with_seed(key, self.seed) % SLOTS as u64).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_that_was_rolled_back_does_not_abort_every_later_watch() {
        let (mut removals, key) = (Removals::new(Version::ABSENT, 1), keys::key(0, b"a"));
        removals.note(&key, Version(8));
        assert!(removals.has_since(&key, Version(7), Version(8)));
        assert!(!removals.has_since(&key, Version(7), Version(7)));
    }
}
