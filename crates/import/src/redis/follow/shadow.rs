//! Hashes of the elements of a key in Ringfort, from which the changes of a large collection are found without reading Ringfort.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Instant;

use ringfort_request::redis::keys::Kind;

use super::expiring::{Expiring, JITTER, is_near};
use crate::redis::deadlines;
use crate::redis::key::{Element, Word, score, without_cache};

pub(super) struct Shadow {
    kind: Kind,
    /// The elements of a list, or the value of a string.
    pub(super) sequence: Vec<u64>,
    /// The elements of other types, by their field or member.
    pub(super) members: HashMap<Word, Member>,
}

pub(super) struct Member {
    hash: u64,
    deadline: Option<Instant>,
    /// Whether the running scan of the source has returned the member.
    pub(super) is_seen: bool,
}

/// A run of elements that two lists share, with its position in each list.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Overlap {
    pub(super) old: usize,
    pub(super) new: usize,
    pub(super) length: usize,
}

impl Member {
    pub(super) fn of(kind: Kind, element: &Element, is_seen: bool) -> Self {
        Self { hash: hash_element(kind, element), deadline: deadlines::of(element), is_seen }
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.hash == other.hash && is_near(self.deadline, other.deadline, JITTER)
    }
}

impl Shadow {
    pub(super) fn new(kind: Kind) -> Self {
        Self { kind, sequence: Vec::new(), members: HashMap::new() }
    }

    pub(super) fn extend(&mut self, elements: &[Element]) {
        for element in elements {
            if matches!(self.kind, Kind::String | Kind::List) {
                self.sequence.push(hash_element(self.kind, element));
            } else {
                self.members.insert(element[0].clone(), Member::of(self.kind, element, false));
            }
        }
    }

    pub(super) fn len(&self) -> usize {
        self.sequence.len() + self.members.len()
    }

    /// Whether the key can have this length now, because some of its fields may have expired.
    pub(super) fn allows_len(&self, len: usize) -> bool {
        let soon = Instant::now() + JITTER;
        let due = self.members.values().filter(|it| it.deadline.is_some_and(|due| due <= soon));
        len == self.len() || (self.len() - due.count()..self.len()).contains(&len)
    }

    pub(super) fn expiring(&self) -> Expiring {
        let fields = self.members.values().filter_map(|it| Some((it.hash, it.deadline?)));
        Expiring::new(fields.collect(), self.len())
    }

    /// An estimate of the memory.
    pub(super) fn bytes(&self) -> usize {
        8 * self.sequence.len() + self.members.keys().map(|name| 96 + name.len()).sum::<usize>()
    }

    /// A hash of the type and of all elements without a deadline.
    pub(super) fn digest(&self) -> u64 {
        let lasting = self.members.values().filter(|it| it.deadline.is_none());
        let members = lasting.map(|it| it.hash).fold(0, u64::wrapping_add);
        hash(&(self.kind as u8, &self.sequence, members))
    }
}

impl Overlap {
    /// Finds a long shared run in linear time. If a list of distinct elements has changed only at its ends, that run is the longest.
    pub(super) fn find(old: &[u64], new: &[u64]) -> Self {
        let probes = |list: &[u64]| {
            let last = list.len().checked_sub(1);
            (0..=4).filter_map(move |quarter| Some(last? * quarter / 4))
        };
        let position = |list: &[u64], hash| list.iter().position(|it| *it == hash);
        let from_old = probes(old).filter_map(|at| Some((at, position(new, old[at])?)));
        let from_new = probes(new).filter_map(|at| Some((position(old, new[at])?, at)));
        let grow = |(in_old, in_new): (usize, usize)| {
            let before = old[..in_old].iter().rev().zip(new[..in_new].iter().rev());
            let before = before.take_while(|(old, new)| old == new).count();
            let after =
                old[in_old..].iter().zip(&new[in_new..]).take_while(|(old, new)| old == new);
            Self { old: in_old - before, new: in_new - before, length: before + after.count() }
        };
        from_old.chain(from_new).map(grow).max_by_key(|it| it.length).unwrap_or_default()
    }
}

/// Equal elements have the same hash, however a server prints them.
fn hash_element(kind: Kind, element: &Element) -> u64 {
    match kind {
        Kind::String => hash(&without_cache(&element[0])),
        // The addition turns -0 into 0.
        Kind::SortedSet => hash(&(&element[0], score(&element[1]).map(|it| (it + 0.0).to_bits()))),
        Kind::Hash => hash(&(&element[0], &element[1])),
        _ => hash(element),
    }
}

pub(super) fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_keeps_all_elements_that_were_not_popped() {
        let old = Vec::from_iter(100..200);
        for (new, expected) in [
            (103..250, (3, 0, 97)),
            (0..101, (0, 100, 1)),
            (0..900, (0, 100, 100)),
            (130..133, (30, 0, 3)),
            (0..50, (0, 0, 0)),
            (0..0, (0, 0, 0)),
        ] {
            let found = Overlap::find(&old, &Vec::from_iter(new));
            assert_eq!((found.old, found.new, found.length), expected);
        }
        assert_eq!(Overlap::find(&[7; 50], &[7; 60]).length, 50);
    }
}
