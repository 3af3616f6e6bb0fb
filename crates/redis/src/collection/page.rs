//! One page of a tree. A page stays encoded in memory, with an array of offsets by which a search bisects the page.
//!
//! ```text
//! entry   length of the key(v)  length of the value(v)  key  value
//! child   number of the page(6)  elements(6)  checksum(4)            the value of an entry of an inner page
//! ```
//!
//! The key of an inner entry is a *separator*: the keys of earlier children are smaller, and no other key is. The first separator of a
//! page has no meaning. The two highest bits of a child's number are [`Child::behind`].

use std::hint::black_box;
use std::ops::Range;

use bytes::BufMut;
use prost::encoding::{decode_varint, encode_varint, encoded_len_varint};
use smallvec::SmallVec;

use crate::error::{Error, Result};

/// Inner pages have at least two children, so no tree reaches this level.
const LEVELS: u8 = 48;
/// A page that grows allocates space for so many further bytes.
const SPARE_BYTES: usize = 128;
/// A search first loads so many bytes of its page into the processor's cache, a line at a time.
const WARMED_BYTES: usize = 1024;
const LINE_BYTES: usize = 64;

#[derive(Clone, Debug, Default)]
pub(super) struct Page {
    /// The distance from the leaves.
    pub(super) level: u8,
    bytes: Vec<u8>,
    /// The offset of each entry.
    starts: SmallVec<[u32; 36]>,
}

#[derive(Clone, Copy)]
pub(super) struct Entry<'a> {
    pub(super) key: &'a [u8],
    pub(super) value: &'a [u8],
}

/// What an inner page knows about a page below it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Child {
    pub(super) number: u64,
    /// The number of elements in all leaves below the page, with the edits of the journal.
    pub(super) elements: u64,
    /// The checksum of the page as it is stored.
    pub(super) checksum: u32,
    /// One bit for each generation of the journal that has edits for a leaf below the page, or for the page itself.
    pub(super) behind: u8,
}

/// Where a tree has grown. A page at an end of the tree is split at that end, so that the pages of a queue are full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Front,
    Middle,
    Back,
}

impl Page {
    pub(super) fn empty(level: u8) -> Self {
        Self { level, ..Self::default() }
    }

    /// Finds the entries of a page. The caller still has to [check](Self::check) the page.
    pub(super) fn parse(level: u8, bytes: &[u8]) -> Result<Self> {
        let (mut page, mut rest) = (Self::empty(level), bytes);
        while !rest.is_empty() {
            page.starts.push(offset(bytes.len() - rest.len()));
            let entry = Entry::read(&mut rest);
            entry
                .filter(|it| level == 0 || it.value.len() == Child::BYTES)
                .ok_or(Error::DAMAGED)?;
        }
        page.bytes.reserve_exact(bytes.len() + SPARE_BYTES);
        page.bytes.extend_from_slice(bytes);
        Ok(page)
    }

    /// Checks a page whose children have numbers up to `last_number`, and returns the number of its elements.
    pub(super) fn check(&self, last_number: u64) -> Result<u64> {
        let elements = self.elements();
        let is_sound = self.children().all(|it| it.elements > 0 && it.number <= last_number)
            && self.level < LEVELS
            && (1..1 << LEVELS).contains(&elements);
        is_sound.then_some(elements).ok_or(Error::DAMAGED)
    }

    /// The number of entries.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.starts.len()
    }

    /// All entries, as they are stored.
    #[inline]
    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }

    /// Some entries, as they are stored.
    #[inline]
    pub(super) fn encoded(&self, span: Range<usize>) -> &[u8] {
        &self.bytes[self.start(span.start)..self.start(span.end)]
    }

    /// The memory that the page has allocated.
    pub(super) fn allocated_bytes(&self) -> usize {
        let spilled = if self.starts.spilled() { self.starts.capacity() } else { 0 };
        self.bytes.capacity() + spilled * size_of::<u32>()
    }

    /// Frees the memory that a split or a removal has left unused.
    pub(super) fn shrink(&mut self) {
        self.bytes.shrink_to(self.bytes.len() + 4 * SPARE_BYTES);
    }

    #[inline]
    pub(super) fn entry(&self, index: usize) -> Option<Entry<'_>> {
        Entry::read(&mut &self.bytes[*self.starts.get(index)? as usize..])
    }

    /// The child of an inner entry. An entry that does not exist has a child without elements.
    #[inline]
    pub(super) fn child(&self, index: usize) -> Child {
        let bytes = self.bytes[..self.start(index + 1)].last_chunk();
        bytes.filter(|_| self.level > 0 && index < self.len()).map_or_default(Child::decode)
    }

    /// The children of an inner page. A leaf has no children.
    pub(super) fn children(&self) -> impl Iterator<Item = Child> {
        (0..if self.level > 0 { self.len() } else { 0 }).map(|index| self.child(index))
    }

    /// The number of elements that the entries before this one stand for.
    #[inline]
    pub(super) fn elements_before(&self, index: usize) -> u64 {
        match self.level {
            0 => index as u64,
            _ => self.children().take(index).map(|it| it.elements).fold(0, u64::saturating_add),
        }
    }

    pub(super) fn elements(&self) -> u64 {
        self.elements_before(self.len())
    }

    /// The number of elements that an entry stands for.
    #[inline]
    pub(super) fn weight(&self, index: usize) -> u64 {
        if self.level == 0 { 1 } else { self.child(index).elements }
    }

    /// The bits of [`Child::behind`] that any child has.
    pub(super) fn behind(&self) -> u8 {
        self.children().fold(0, |bits, child| bits | child.behind)
    }

    /// Finds the child that would hold a key, or the first element whose key is not smaller.
    #[inline]
    pub(super) fn seek_key(&self, wanted: &[u8]) -> usize {
        // The processor waits for all lines together, instead of for one line in each step.
        let lines = self.bytes[..self.bytes.len().min(WARMED_BYTES)].iter().step_by(LINE_BYTES);
        black_box(lines.fold(0, |sum, byte| sum ^ byte));
        let key = |start: &u32| {
            Entry::read(&mut &self.bytes[*start as usize..]).map_or_default(|entry| entry.key)
        };
        match (self.level, &self.starts[..]) {
            (1.., [_, later @ ..]) => later.partition_point(|start| !is_less(wanted, key(start))),
            (_, all) => all.partition_point(|start| is_less(key(start), wanted)),
        }
    }

    /// Like [`Self::seek_key`], for the element that has this many elements of the page before it. Also returns the number of elements
    /// before the entry.
    pub(super) fn seek_position(&self, wanted: u64) -> (usize, u64) {
        if self.level == 0 {
            let index = usize::try_from(wanted).unwrap_or(usize::MAX).min(self.len());
            return (index, index as u64);
        }
        let (mut index, mut passed) = (0, 0);
        while index + 1 < self.len()
            && let next = passed + self.weight(index)
            && next <= wanted
        {
            (index, passed) = (index + 1, next);
        }
        (index, passed)
    }

    /// Whether this is an inner page with only one child.
    pub(super) fn is_redundant(&self) -> bool {
        self.level > 0 && self.len() < 2
    }

    /// Whether the page should be joined with a sibling.
    pub(super) fn is_nearly_empty(&self, page_bytes: usize) -> bool {
        self.bytes.len() < page_bytes / 4 || self.is_redundant()
    }

    /// Replaces some entries with at most one entry.
    pub(super) fn replace(&mut self, span: Range<usize>, entry: Option<Entry<'_>>) {
        let (start, end, len) = (self.start(span.start), self.start(span.end), self.bytes.len());
        let new_end = start + entry.map_or(0, Entry::encoded_len);
        if new_end != end {
            let new_len = new_end + len - end;
            if new_len > self.bytes.capacity() {
                self.bytes.reserve_exact(new_len - len + SPARE_BYTES);
            }
            self.bytes.resize(len.max(new_len), 0);
            self.bytes.copy_within(end..len, new_end);
            self.bytes.truncate(new_len);
            let shift = offset(new_end).wrapping_sub(offset(end));
            self.starts[span.end..].iter_mut().for_each(|it| *it = it.wrapping_add(shift));
        }
        if let Some(entry) = entry {
            entry.write(&mut &mut self.bytes[start..new_end]);
        }
        match (entry.is_some(), span.is_empty()) {
            (true, true) => self.starts.insert(span.start, offset(start)),
            (is_kept, _) => drop(self.starts.drain(span.start + usize::from(is_kept)..span.end)),
        }
    }

    /// Like [`Self::replace`], for the entry of a child.
    pub(super) fn put_child(&mut self, span: Range<usize>, separator: &[u8], child: Child) {
        self.replace(span, Some(Entry { key: separator, value: &child.encode() }));
    }

    /// Changes the child of an inner entry that exists.
    #[inline]
    pub(super) fn set_child(&mut self, index: usize, child: Child) {
        let end = self.start(index + 1);
        self.bytes[end - Child::BYTES..end].copy_from_slice(&child.encode());
    }

    /// Appends the entries of the next page, which has this separator in the parent.
    pub(super) fn append(&mut self, separator: &[u8], mut next: Self) {
        next.swap_first_separator(separator);
        let shift = offset(self.bytes.len());
        self.starts.extend(next.starts.iter().map(|start| start + shift));
        self.bytes.append(&mut next.bytes);
    }

    /// Splits the page until every piece has at most `bytes_max` bytes or too few entries. Returns the pieces with their separators.
    pub(super) fn split(
        mut self,
        separator: Vec<u8>,
        bytes_max: usize,
        place: Place,
    ) -> Vec<(Vec<u8>, Self)> {
        let Some(index) = self.split_index(bytes_max, place) else {
            return vec![(separator, self)];
        };
        let cut = self.starts[index];
        let starts = self.starts.drain(index..).map(|start| start - cut).collect();
        let mut next =
            Self { level: self.level, bytes: self.bytes.split_off(cut as usize), starts };
        let next_separator = next.swap_first_separator(b"").unwrap_or_else(|| {
            let before = self.entry(index - 1).map_or_default(|entry| entry.key);
            let after = next.entry(0).map_or_default(|entry| entry.key);
            let shared = before.iter().zip(after).take_while(|(left, right)| left == right).count();
            after[..after.len().min(shared + 1)].to_vec()
        });
        let mut pieces = self.split(separator, bytes_max, Place::Middle);
        pieces.extend(next.split(next_separator, bytes_max, Place::Middle));
        pieces
    }

    /// The first entry of the second piece. `None`: the page is small enough, or cannot be split.
    pub(super) fn split_index(&self, bytes_max: usize, place: Place) -> Option<usize> {
        if self.bytes.len() <= bytes_max {
            return None;
        }
        let entries_min = if self.level == 0 { 1 } else { 2 };
        let wanted = match place {
            Place::Front => 0,
            Place::Middle => self.bytes.len() / 2,
            Place::Back => self.bytes.len(),
        };
        (entries_min..=self.len().checked_sub(entries_min)?)
            .min_by_key(|index| self.start(*index).abs_diff(wanted))
    }

    /// Returns the earlier separator. `None`: the page is a leaf.
    fn swap_first_separator(&mut self, separator: &[u8]) -> Option<Vec<u8>> {
        let earlier = self.entry(0).filter(|_| self.level > 0)?.key.to_vec();
        self.put_child(0..1, separator, self.child(0));
        Some(earlier)
    }

    /// The offset of an entry, or of the end of the page.
    #[inline]
    fn start(&self, index: usize) -> usize {
        self.starts.get(index).map_or(self.bytes.len(), |start| *start as usize)
    }
}

impl<'a> Entry<'a> {
    /// Takes an entry from the front of some bytes. `None`: the bytes end within the entry.
    #[inline(always)]
    #[expect(
        clippy::inline_always,
        reason = "every search and every check of a page loops over this"
    )]
    pub(super) fn read(bytes: &mut &'a [u8]) -> Option<Self> {
        let (key_len, value_len, rest) = match *bytes {
            [key @ ..0x80, value @ ..0x80, rest @ ..] => ((*key).into(), (*value).into(), rest),
            rest => read_long_lengths(rest)?,
        };
        let (key, rest) = rest.split_at_checked(key_len)?;
        let (value, rest) = rest.split_at_checked(value_len)?;
        *bytes = rest;
        Some(Self { key, value })
    }

    #[inline]
    pub(super) fn write(self, out: &mut impl BufMut) {
        encode_varint(self.key.len() as u64, out);
        encode_varint(self.value.len() as u64, out);
        out.put_slice(self.key);
        out.put_slice(self.value);
    }

    #[inline]
    pub(super) fn encoded_len(self) -> usize {
        [self.key, self.value].map(|it| encoded_len_varint(it.len() as u64) + it.len()).iter().sum()
    }
}

impl Child {
    const BYTES: usize = 16;
    const NUMBER_BITS: u32 = 46;
    pub(super) const ELEMENTS_MAX: u64 = (1 << 48) - 1;
    /// The checksum of a page that the current command will store. A stored page may have this checksum too.
    pub(super) const CHANGED: u32 = 0;

    /// The entry of a page that the current command will store.
    pub(super) fn changed(number: u64, elements: u64) -> Self {
        Self { number, elements, checksum: Self::CHANGED, behind: 0 }
    }

    #[inline]
    fn decode(bytes: &[u8; Self::BYTES]) -> Self {
        let bits = u128::from_le_bytes(*bytes);
        let field = |shift: u32, width: u32| {
            u64::try_from(bits >> shift & ((1 << width) - 1)).unwrap_or_default()
        };
        Self {
            number: field(0, Self::NUMBER_BITS),
            behind: bytes[5] >> 6,
            elements: field(48, 48),
            checksum: (bits >> 96) as u32,
        }
    }

    #[inline]
    fn encode(self) -> [u8; Self::BYTES] {
        let field = |value: u64, width: u32| u128::from(value) & ((1 << width) - 1);
        let bits = field(self.number, Self::NUMBER_BITS)
            | field(self.behind.into(), 2) << Self::NUMBER_BITS
            | field(self.elements, 48) << 48
            | u128::from(self.checksum) << 96;
        bits.to_le_bytes()
    }
}

/// A page consists of a few values, each of which fits into a message between nodes.
#[inline]
fn offset(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("a page is far smaller than 4 GiB")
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

#[inline]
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
