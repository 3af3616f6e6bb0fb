//! Remembers what the import has left in each key of Ringfort, and decides whether the import may change a key.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use xxhash_rust::xxh3::xxh3_128;

use super::expiring::{Expiring, JITTER, is_near};
use super::shadow::Shadow;
use crate::redis::key::TIME_TOLERANCE_MS;
use crate::redis::read::Whole;

/// The deadlines of a key and of its copy can differ by this much.
const DRIFT: Duration = Duration::from_millis(TIME_TOLERANCE_MS);

/// The state of a key.
#[derive(Clone)]
pub(super) struct Mark {
    pub(super) digest: u64,
    pub(super) deadline: Option<Instant>,
    pub(super) expiring: Expiring,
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
        Self { digest: shadow.digest(), deadline: key.deadline, expiring: shadow.expiring() }
    }

    /// Whether a later reading of the source shows the same state, apart from the fields that have expired.
    pub(super) fn is_same(&self, later: &Self) -> bool {
        self.is_within(later, JITTER, None)
    }

    pub(super) fn is_copy_of(&self, other: &Self) -> bool {
        self.is_within(other, DRIFT, Some(Instant::now() + JITTER))
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.end().is_some_and(|end| end <= now + JITTER)
    }

    /// When the key disappears by itself.
    fn end(&self) -> Option<Instant> {
        self.deadline.into_iter().chain(self.expiring.end()).min()
    }

    fn is_within(&self, later: &Self, tolerance: Duration, excused: Option<Instant>) -> bool {
        self.digest == later.digest
            && is_near(self.deadline, later.deadline, tolerance)
            && self.expiring.is_in(&later.expiring, tolerance, Some(Instant::now() + JITTER))
            && later.expiring.is_in(&self.expiring, tolerance, excused)
    }
}

impl Ledger {
    pub(super) fn has(&self, name: &[u8]) -> bool {
        self.0.contains_key(&xxh3_128(name))
    }

    pub(super) fn get(&self, name: &[u8]) -> Option<Mark> {
        self.0.get(&xxh3_128(name))?.clone()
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
        self.0.values().flatten().filter(|it| it.end().is_none_or(|at| at > now)).count()
    }

    /// `found` is the key's present state in Ringfort.
    pub(super) fn author(&self, name: &[u8], found: Option<&Mark>, now: Instant) -> Author {
        match (self.0.get(&xxh3_128(name)), found) {
            (None, Some(_)) => Author::Other,
            (Some(Some(left)), Some(found)) if !found.is_copy_of(left) => Author::Intruder,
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
        let mark = |digest, seconds: Option<u64>| {
            Some(Mark { digest, deadline: seconds.map(at), expiring: Expiring::default() })
        };
        assert_eq!(ledger.author(b"a", mark(1, None).as_ref(), start), Author::Other);
        ledger.set(b"a", mark(1, Some(100)));
        for found in [mark(2, Some(100)), mark(1, Some(200)), mark(1, None), None] {
            assert_eq!(ledger.author(b"a", found.as_ref(), start), Author::Intruder);
        }
        assert_eq!(ledger.author(b"a", mark(1, Some(105)).as_ref(), start), Author::Import);
        assert_eq!(ledger.author(b"a", None, at(100)), Author::Import);
        ledger.set(b"a", None);
        assert_eq!(ledger.author(b"a", mark(2, None).as_ref(), start), Author::Import);
    }

    #[test]
    fn a_field_may_expire_but_not_change_in_another_way() {
        let (mut ledger, start) = (Ledger::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let mark = |fields: &[(u64, u64)]| {
            let list = fields.iter().map(|&(hash, seconds)| (hash, at(seconds))).collect();
            Mark { digest: 0, deadline: None, expiring: Expiring::new(list, fields.len()) }
        };
        let left = mark(&[(1, 0), (2, 1000)]);
        ledger.set(b"a", Some(left.clone()));
        let expired = mark(&[(2, 1000)]);
        assert_eq!(ledger.author(b"a", Some(&expired), start), Author::Import);
        assert!(left.is_same(&expired) && !expired.is_same(&left));
        for found in [&[(1, 0)][..], &[(2, 2000)], &[(3, 1000)], &[(2, 1000), (3, 1000)]] {
            assert_eq!(ledger.author(b"a", Some(&mark(found)), start), Author::Intruder);
        }
        assert_eq!(ledger.author(b"a", None, start), Author::Intruder);
        assert_eq!(ledger.author(b"a", None, at(1000)), Author::Import);
        assert_eq!([start, at(1000)].map(|now| ledger.count(now)), [1, 0]);
    }
}
