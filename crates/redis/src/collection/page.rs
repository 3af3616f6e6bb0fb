//! One page of a tree. A page stays encoded in memory, because most commands change one entry and store the page again.
//!
//! ```text
//! entry   length of the key(v)  length of the value(v)  key  value
//! child   number of the page(6)  elements(6)  checksum(4)            the value of an entry of an inner page
//! ```
//!
//! The key of an inner entry is a *separator*: the keys of earlier children are smaller, and no other key is. The first separator of a
//! page has no meaning.

use std::ops::Range;

use bytes::BufMut;
use prost::encoding::{decode_varint, encode_varint};

use crate::error::{Error, Result};

/// Inner pages have at least two children, so no tree reaches this level.
const LEVELS: u8 = 48;
/// A search by key first compares only one of this many entries.
const STRIDE: usize = 4;

#[derive(Clone, Debug, Default)]
pub(super) struct Page {
    /// The distance from the leaves.
    pub(super) level: u8,
    pub(super) bytes: Vec<u8>,
}

pub(super) struct Entry<'a> {
    pub(super) key: &'a [u8],
    pub(super) value: &'a [u8],
    /// Where the entry lies in its page.
    pub(super) span: Range<usize>,
}

/// What an inner page knows about a page below it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Child {
    pub(super) number: u64,
    /// The number of elements in all leaves below the page.
    pub(super) elements: u64,
    pub(super) checksum: u32,
}

/// Where a tree has grown. A page at an end of the tree is split at that end, so that the pages of a queue are full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Front,
    Middle,
    Back,
}

impl Page {
    /// Checks the entries of a page, whose children have numbers up to `last_number`. Returns the page and the number of its elements.
    pub(super) fn decode(level: u8, bytes: &[u8], last_number: u64) -> Result<(Self, u64)> {
        let page = Self::copy_of(level, bytes);
        let (mut end, mut elements) = (0, 0_u64);
        for entry in page.entries() {
            let weight = page.weight(&entry);
            if weight == 0 || level > 0 && entry.child().number > last_number {
                return Err(Error::DAMAGED);
            }
            (end, elements) = (entry.span.end, elements.saturating_add(weight));
        }
        let is_sound = end == bytes.len() && level < LEVELS && (1..1 << LEVELS).contains(&elements);
        is_sound.then_some((page, elements)).ok_or(Error::DAMAGED)
    }

    pub(super) fn copy_of(level: u8, bytes: &[u8]) -> Self {
        // The additional space takes a new entry without a second copy.
        let mut page = Self { level, bytes: Vec::with_capacity(bytes.len() + 128) };
        page.bytes.extend_from_slice(bytes);
        page
    }

    /// Finds the child that would hold a key, or the first element whose key is not smaller. Returns the entry's offset, and the number of
    /// elements before the entry.
    pub(super) fn seek_key(&self, wanted: &[u8]) -> (usize, u64) {
        let skip = |(offset, passed): (usize, u64), _| {
            self.entry(offset).map(|entry| (entry.span.end, passed + self.weight(&entry)))
        };
        let mut start = (0, 0);
        while let Some(ahead) = (0..STRIDE).try_fold(start, skip)
            && self.entry(ahead.0).is_some_and(|entry| is_less(entry.key, wanted))
        {
            start = ahead;
        }
        match self.level {
            0 => self.seek(start, |key, _| !is_less(key, wanted)),
            _ => self.seek(start, |key, _| is_less(wanted, key)),
        }
    }

    /// Like [`Self::seek_key`], for the element that has this many elements of the page before it.
    pub(super) fn seek_position(&self, wanted: u64) -> (usize, u64) {
        self.seek((0, 0), |_, passed| passed + u64::from(self.level == 0) > wanted)
    }

    /// Finds the last child that `is_beyond` does not exclude, or the first element that it does. The function gets each key, and the
    /// number of elements before that key.
    #[inline]
    fn seek(&self, start: (usize, u64), is_beyond: impl Fn(&[u8], u64) -> bool) -> (usize, u64) {
        let (mut last, mut next) = (start, start);
        while let Some(entry) = self.entry(next.0)
            && !(is_beyond(entry.key, next.1) && (self.level == 0 || next.0 > 0))
        {
            (last, next) = (next, (entry.span.end, next.1 + self.weight(&entry)));
        }
        if self.level == 0 { next } else { last }
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        self.entries_from(0)
    }

    pub(super) fn entries_from(&self, mut offset: usize) -> impl Iterator<Item = Entry<'_>> {
        std::iter::from_fn(move || self.entry(offset).inspect(|entry| offset = entry.span.end))
    }

    /// The entry that begins at an offset. `None`: the page ends there.
    #[inline(always)]
    #[expect(
        clippy::inline_always,
        reason = "every search and every check of a page loops over this"
    )]
    pub(super) fn entry(&self, offset: usize) -> Option<Entry<'_>> {
        let (key_len, value_len, rest) = match self.bytes.get(offset..)? {
            [] => return None,
            [key @ ..0x80, value @ ..0x80, rest @ ..] => ((*key).into(), (*value).into(), rest),
            rest => read_long_lengths(rest)?,
        };
        let (key, rest) = rest.split_at_checked(key_len)?;
        let (value, rest) = rest.split_at_checked(value_len)?;
        Some(Entry { key, value, span: offset..self.bytes.len() - rest.len() })
    }

    /// The number of elements that an entry of this page stands for.
    #[inline]
    pub(super) fn weight(&self, entry: &Entry<'_>) -> u64 {
        if self.level == 0 { 1 } else { entry.child().elements }
    }

    pub(super) fn elements(&self) -> u64 {
        self.entries().map(|entry| self.weight(&entry)).fold(0, u64::saturating_add)
    }

    /// Whether this is an inner page with only one child.
    pub(super) fn is_redundant(&self) -> bool {
        self.level > 0 && self.entries().nth(1).is_none()
    }

    /// Whether the page should be joined with a sibling.
    pub(super) fn is_nearly_empty(&self, page_bytes: usize) -> bool {
        self.bytes.len() < page_bytes / 4 || self.is_redundant()
    }

    /// Replaces the entries in a span with one entry, and returns where that entry ends.
    pub(super) fn replace(&mut self, span: Range<usize>, key: &[u8], value: &[u8]) -> usize {
        self.bytes.drain(span.clone());
        let end = self.bytes.len();
        encode_varint(key.len() as u64, &mut self.bytes);
        encode_varint(value.len() as u64, &mut self.bytes);
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value);
        let len = self.bytes.len() - end;
        self.bytes[span.start..].rotate_right(len);
        span.start + len
    }

    /// Changes the child of the entry that ends at an offset.
    pub(super) fn set_child(&mut self, end: usize, child: Child) {
        self.bytes[end - Child::BYTES..end].copy_from_slice(&child.encode());
    }

    /// Appends the entries of the next page, which has this separator in the parent.
    pub(super) fn append(&mut self, separator: &[u8], mut next: Self) {
        next.swap_first_separator(separator);
        self.bytes.append(&mut next.bytes);
    }

    /// Splits the page until every piece has at most `bytes_max` bytes or too few entries. Returns the pieces with their separators.
    pub(super) fn split(
        mut self,
        separator: Vec<u8>,
        bytes_max: usize,
        place: Place,
    ) -> Vec<(Vec<u8>, Self)> {
        let Some(offset) = self.split_offset(bytes_max, place) else {
            return vec![(separator, self)];
        };
        let mut next = Self { level: self.level, bytes: self.bytes.split_off(offset) };
        let next_separator = next.swap_first_separator(b"").unwrap_or_else(|| {
            let before = self.entries().last().map_or_default(|entry| entry.key);
            let after = next.entry(0).map_or_default(|entry| entry.key);
            let shared = before.iter().zip(after).take_while(|(left, right)| left == right).count();
            after[..after.len().min(shared + 1)].to_vec()
        });
        let mut pieces = self.split(separator, bytes_max, Place::Middle);
        pieces.extend(next.split(next_separator, bytes_max, Place::Middle));
        pieces
    }

    /// `None`: the page is small enough, or cannot be split.
    pub(super) fn split_offset(&self, bytes_max: usize, place: Place) -> Option<usize> {
        if self.bytes.len() <= bytes_max {
            return None;
        }
        let entries_min = if self.level == 0 { 1 } else { 2 };
        let starts = Vec::from_iter(self.entries().map(|entry| entry.span.start));
        let allowed = starts.get(entries_min..=starts.len().checked_sub(entries_min)?)?;
        let wanted = match place {
            Place::Front => 0,
            Place::Middle => self.bytes.len() / 2,
            Place::Back => self.bytes.len(),
        };
        allowed.iter().copied().min_by_key(|start| start.abs_diff(wanted))
    }

    /// Returns the earlier separator. `None`: the page is a leaf.
    fn swap_first_separator(&mut self, separator: &[u8]) -> Option<Vec<u8>> {
        let first = self.entry(0).filter(|_| self.level > 0)?;
        let (earlier, child, span) = (first.key.to_vec(), first.child(), first.span);
        self.replace(span, separator, &child.encode());
        Some(earlier)
    }
}

impl Entry<'_> {
    /// The child of an inner entry. A malformed child has no elements.
    #[inline]
    pub(super) fn child(&self) -> Child {
        const SIX_BYTES: u128 = (1 << 48) - 1;
        let bits = self.value.try_into().map_or(0, u128::from_le_bytes);
        let field = |shift: u32| u64::try_from(bits >> shift & SIX_BYTES).unwrap_or_default();
        Child { number: field(0), elements: field(48), checksum: (bits >> 96) as u32 }
    }
}

impl Child {
    const BYTES: usize = 16;
    /// The checksum of a page that has changed in memory. A stored page may have this checksum too.
    pub(super) const CHANGED: u32 = 0;

    pub(super) fn encode(self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        let mut out = &mut bytes[..];
        out.put_uint_le(self.number, 6);
        out.put_uint_le(self.elements, 6);
        out.put_u32_le(self.checksum);
        bytes
    }
}

/// Whether a key is smaller than another. For short keys, this takes less time than a call of `memcmp`.
#[inline]
fn is_less(left: &[u8], right: &[u8]) -> bool {
    let Some(last) = left.len().min(right.len()).checked_sub(8) else {
        return left.iter().lt(right);
    };
    let word = |key: &[u8], at: usize| key[at..].first_chunk().map(|it| u64::from_be_bytes(*it));
    let mut at = 0;
    // The last word overlaps the one before it.
    while at < last && word(left, at) == word(right, at) {
        at = last.min(at + 8);
    }
    (word(left, at), left.len()) < (word(right, at), right.len())
}

#[inline(never)]
fn read_long_lengths(mut rest: &[u8]) -> Option<(usize, usize, &[u8])> {
    Some((read_len(&mut rest)?, read_len(&mut rest)?, rest))
}

pub(super) fn read_len(rest: &mut &[u8]) -> Option<usize> {
    decode_varint(rest).ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn keys_compare_like_slices(shared in "a{0,26}", ends in ["[\\x00ab]{0,10}"; 2]) {
            let [left, right] = ends.map(|end| format!("{shared}{end}").into_bytes());
            prop_assert_eq!(is_less(&left, &right), left < right);
        }
    }
}
