//! Remembers what the import has left in each key of Ringfort, and decides whether the import may change a key.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use xxhash_rust::xxh3::xxh3_128;

use super::shadow::Shadow;
use crate::redis::key::TIME_TOLERANCE_MS;
use crate::redis::read::Whole;

/// Two readings of one deadline on the same server can differ by this much.
pub(super) const JITTER: Duration = Duration::from_secs(1);
/// The deadlines of a key and of its copy can differ by this much.
const DRIFT: Duration = Duration::from_millis(TIME_TOLERANCE_MS);

/// The state of a key.
#[derive(Clone, Copy)]
pub(super) struct Mark {
    pub(super) digest: u64,
    pub(super) deadline: Option<Instant>,
}

/// The marks by the hashes of the names. A key whose write has begun and was not confirmed has `None`.
#[derive(Default)]
pub(super) struct Ledger(HashMap<u128, Option<Mark>>);

/// Who has last written a key of Ringfort.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Author {
    /// The import, or the key has never existed.
    Import,
    /// Another client, and the import has never written the key.
    Other,
    /// Another client, after the import.
    Intruder,
}

impl Mark {
    pub(super) fn of((key, elements): &Whole) -> Self {
        let mut shadow = Shadow::new(key.kind);
        shadow.extend(elements);
        Self { digest: shadow.digest(), deadline: key.deadline }
    }

    /// Whether two readings of the source show the same state.
    pub(super) fn is_same(self, other: Self) -> bool {
        self.is_within(other, JITTER)
    }

    pub(super) fn is_copy_of(self, other: Self) -> bool {
        self.is_within(other, DRIFT)
    }

    pub(super) fn is_due(self, now: Instant) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= now + JITTER)
    }

    fn is_within(self, other: Self, tolerance: Duration) -> bool {
        self.digest == other.digest
            && match (self.deadline, other.deadline) {
                (Some(this), Some(that)) => this.max(that) - this.min(that) <= tolerance,
                (this, that) => this == that,
            }
    }
}

impl Ledger {
    pub(super) fn has(&self, name: &[u8]) -> bool {
        self.0.contains_key(&xxh3_128(name))
    }

    pub(super) fn get(&self, name: &[u8]) -> Option<Mark> {
        *self.0.get(&xxh3_128(name))?
    }

    pub(super) fn set(&mut self, name: &[u8], mark: Option<Mark>) {
        self.0.insert(xxh3_128(name), mark);
    }

    pub(super) fn remove(&mut self, name: &[u8]) {
        self.0.remove(&xxh3_128(name));
    }

    /// Moves the entry of a key into another ledger.
    pub(super) fn hand_over(&mut self, name: &[u8], other: &mut Self) {
        other.0.extend(self.0.remove_entry(&xxh3_128(name)));
    }

    /// The number of confirmed keys that have not expired.
    pub(super) fn count(&self, now: Instant) -> usize {
        self.0.values().flatten().filter(|it| it.deadline.is_none_or(|at| at > now)).count()
    }

    /// `found` is the key's present state in Ringfort.
    pub(super) fn author(&self, name: &[u8], found: Option<Mark>, now: Instant) -> Author {
        match (self.0.get(&xxh3_128(name)), found) {
            (None, Some(_)) => Author::Other,
            (Some(Some(left)), Some(found)) if !found.is_copy_of(*left) => Author::Intruder,
            (Some(Some(left)), None) if !left.is_due(now) => Author::Intruder,
            _ => Author::Import,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_a_new_time_to_live_and_a_delete_are_noticed_but_an_expiry_is_not() {
        let (mut ledger, start) = (Ledger::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let mark = |digest, seconds: Option<u64>| Some(Mark { digest, deadline: seconds.map(at) });
        assert_eq!(ledger.author(b"a", mark(1, None), start), Author::Other);
        ledger.set(b"a", mark(1, Some(100)));
        for found in [mark(2, Some(100)), mark(1, Some(200)), mark(1, None), None] {
            assert_eq!(ledger.author(b"a", found, start), Author::Intruder);
        }
        assert_eq!(ledger.author(b"a", mark(1, Some(105)), start), Author::Import);
        assert_eq!(ledger.author(b"a", None, at(100)), Author::Import);
        ledger.set(b"a", None);
        assert_eq!(ledger.author(b"a", mark(2, None), start), Author::Import);
    }
}
