//! One page of a [tree](super::tree).

use std::ops::Range;

use prost::Message;

use crate::machine::MachineError;

/// A page with more entries is split.
const ENTRIES_MAX: usize = if cfg!(test) { 4 } else { 48 };
pub(super) const MALFORMED: MachineError = MachineError::Malformed("index of a stream");

pub(crate) type Key = (u64, u64);

/// A page, which is also the root of the pages below it.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Tree {
    /// Three numbers for each entry: its key and its value. The entries are sorted.
    #[prost(uint64, repeated, tag = 1)]
    pub(super) numbers: Vec<u64>,
    /// Whether the values are the numbers of pages. Such a page has the keys from its entry's key on, and the first has all lower keys too.
    #[prost(bool, tag = 2)]
    pub(super) is_inner: bool,
}

impl Tree {
    /// Whether the tree is larger than its root.
    pub(super) fn has_pages(&self) -> bool {
        self.is_inner
    }

    /// The entries of a leaf whose keys are in a range.
    pub(super) fn within(&self, keys: &Range<Key>) -> impl Iterator<Item = (Key, u64)> {
        let all = self.entries().iter().map(|&[major, minor, value]| ((major, minor), value));
        all.filter(move |(key, _)| keys.contains(key))
    }

    pub(super) fn entries(&self) -> &[[u64; 3]] {
        self.numbers.as_chunks().0
    }

    pub(super) fn search(&self, key: Key) -> Result<usize, usize> {
        self.entries().binary_search_by_key(&key, |[major, minor, _]| (*major, *minor))
    }

    /// The position and the number of the child to which a key belongs.
    pub(super) fn child(&self, key: Key) -> Result<(usize, u64), MachineError> {
        let others = self.entries().get(1..).ok_or(MALFORMED)?;
        let position = others.partition_point(|[major, minor, _]| (*major, *minor) <= key);
        Ok((position, self.entries()[position][2]))
    }

    pub(super) fn insert_at(&mut self, position: usize, (major, minor): Key, value: u64) {
        self.numbers.splice(3 * position..3 * position, [major, minor, value]);
    }

    pub(super) fn remove_at(&mut self, position: usize) {
        self.numbers.drain(3 * position..3 * position + 3);
    }

    /// Takes the upper half of a page that is too large, with the half's first key.
    pub(super) fn split(&mut self) -> Option<(Key, Self)> {
        let len = self.entries().len();
        (len > ENTRIES_MAX).then(|| {
            let numbers = self.numbers.split_off(3 * (len / 2));
            ((numbers[0], numbers[1]), Self { numbers, is_inner: self.is_inner })
        })
    }
}
