//! A block of sorted keys, packed: the leaf of the ordered index.
//!
//! ```text
//!  bytes  | a p p l e | f i g | p e a r |
//!  ends          5        8        12       end of each key, so key i is bytes[ends[i-1]..ends[i]]
//! ```
//!
//! The overhead is two bytes per key. A search is binary. An insertion moves at most a few KiB.

use std::hint::black_box;

use crate::store::STORED_KEY_BYTES_MAX;

/// A block with more bytes than this is split, unless it has only one key.
pub(crate) const BLOCK_BYTES_MAX: usize = 4096;

// Before an insertion, a block has at most `BLOCK_BYTES_MAX` bytes or one key. After it, all ends
// must fit into 16 bits.
const _: () = assert!(STORED_KEY_BYTES_MAX * 2 <= u16::MAX as usize);
const _: () = assert!(BLOCK_BYTES_MAX + STORED_KEY_BYTES_MAX <= u16::MAX as usize);

/// Sorted keys without duplicates.
#[derive(Default)]
pub(crate) struct Block {
    ends: Vec<u16>,
    bytes: Vec<u8>,
}

impl Block {
    /// Number of keys.
    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    /// Whether the block has no keys.
    pub(crate) fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Bytes of all keys.
    pub(crate) fn byte_len(&self) -> usize {
        self.bytes.len()
    }

    /// Whether the block is small enough. If not, it must be split.
    pub(crate) fn fits(&self) -> bool {
        self.bytes.len() <= BLOCK_BYTES_MAX || self.ends.len() <= 1
    }

    fn start(&self, position: usize) -> usize {
        match position {
            0 => 0,
            _ => usize::from(self.ends[position - 1]),
        }
    }

    /// Returns the key at a position, or `None` after the last.
    pub(crate) fn get(&self, position: usize) -> Option<&[u8]> {
        let end = usize::from(*self.ends.get(position)?);
        Some(&self.bytes[self.start(position)..end])
    }

    /// Returns the last key.
    pub(crate) fn last(&self) -> Option<&[u8]> {
        self.get(self.len().checked_sub(1)?)
    }

    /// Returns the position of a key (`Ok`), or the position where it would be inserted (`Err`).
    pub(crate) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low.midpoint(high);
            let found = &self.bytes[self.start(middle)..usize::from(self.ends[middle])];
            match found.cmp(key) {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Equal => return Ok(middle),
                std::cmp::Ordering::Greater => high = middle,
            }
        }
        Err(low)
    }

    /// The first key of each block that is not below `key`. The searches advance together, so that their reads of memory overlap.
    pub(crate) fn first_of_each<'a, const N: usize>(
        blocks: [Option<&'a Self>; N],
        key: &[u8],
    ) -> [Option<&'a [u8]>; N] {
        let mut spans = blocks.map(|block| 0..block.map_or(0, Self::len));
        while spans.iter().any(|span| !span.is_empty()) {
            let middle = |at: usize| spans[at].start.midpoint(spans[at].end);
            let keys: [_; N] = std::array::from_fn(|at| {
                blocks[at].filter(|_| !spans[at].is_empty())?.get(middle(at))
            });
            // No branch depends on these reads, so the processor begins all of them at once.
            black_box(keys.iter().flatten().fold(0, |sum, found| sum ^ found.last().unwrap_or(&0)));
            for (span, found) in spans.iter_mut().zip(keys) {
                let middle = span.start.midpoint(span.end);
                match found.map(|found| found < key) {
                    Some(true) => span.start = middle + 1,
                    Some(false) => span.end = middle,
                    None => {}
                }
            }
        }
        std::array::from_fn(|at| blocks[at]?.get(spans[at].start))
    }

    /// Inserts a key at the position that [`Block::search`] returned.
    pub(crate) fn insert(&mut self, position: usize, key: &[u8]) {
        let start = self.start(position);
        let len = end_of(key.len());
        grow(&mut self.ends, 1);
        grow(&mut self.bytes, key.len());
        let old_len = self.bytes.len();
        self.bytes.extend_from_slice(key);
        if start < old_len {
            self.bytes.copy_within(start..old_len, start + key.len());
            self.bytes[start..start + key.len()].copy_from_slice(key);
        }
        self.ends.insert(position, end_of(start));
        for end in &mut self.ends[position..] {
            *end += len;
        }
    }

    /// Removes the key at a position.
    pub(crate) fn remove(&mut self, position: usize) {
        let range = self.start(position)..usize::from(self.ends[position]);
        let len = end_of(range.len());
        self.bytes.drain(range);
        self.ends.remove(position);
        for end in &mut self.ends[position..] {
            *end -= len;
        }
        if self.bytes.len() * 2 < self.bytes.capacity() {
            self.shrink();
        }
    }

    /// Overwrites a key with a larger key of the same length, if the next key of the block is larger still. Returns whether it has done so.
    pub(crate) fn raise(&mut self, old: &[u8], new: &[u8]) -> bool {
        let Ok(position) = self.search(old) else { return false };
        let (start, fits) = (self.start(position), self.get(position + 1) > Some(new));
        if fits {
            self.bytes[start..start + old.len()].copy_from_slice(new);
        }
        fits
    }

    /// Appends a key that is larger than all others.
    pub(crate) fn push(&mut self, key: &[u8]) {
        self.bytes.extend_from_slice(key);
        self.ends.push(end_of(self.bytes.len()));
    }

    /// Removes the keys from a position on and returns them as a new block.
    pub(crate) fn split_off(&mut self, position: usize) -> Self {
        let mut right = Self::default();
        right.append_range(self, position);
        self.bytes.truncate(self.start(position));
        self.ends.truncate(position);
        self.shrink();
        right
    }

    /// The position where a split halves the bytes, with at least one key on each side.
    pub(crate) fn middle(&self) -> usize {
        let half = end_of(self.bytes.len() / 2);
        let position = self.ends.partition_point(|end| *end <= half);
        position.clamp(1, self.len() - 1)
    }

    /// Appends another block whose keys are all larger.
    pub(crate) fn append(&mut self, other: &Self) {
        self.append_range(other, 0);
    }

    fn append_range(&mut self, other: &Self, from: usize) {
        let start = other.start(from);
        let base = self.bytes.len();
        self.bytes.reserve_exact(other.bytes.len() - start);
        self.bytes.extend_from_slice(&other.bytes[start..]);
        self.ends.reserve_exact(other.len() - from);
        let shifted = other.ends[from..].iter();
        self.ends.extend(shifted.map(|end| end_of(usize::from(*end) - start + base)));
    }

    /// Frees all unused memory.
    pub(crate) fn shrink_to_fit(&mut self) {
        self.bytes.shrink_to_fit();
        self.ends.shrink_to_fit();
    }

    /// Frees unused memory beyond an eighth of the length.
    fn shrink(&mut self) {
        self.bytes.shrink_to(self.bytes.len() + self.bytes.len() / 8);
        self.ends.shrink_to(self.ends.len() + self.ends.len() / 8);
    }

    /// Allocated bytes, for tests of the memory usage.
    #[cfg(test)]
    pub(crate) fn allocated(&self) -> usize {
        self.bytes.capacity() + self.ends.capacity() * 2
    }
}

/// Reserves space in steps of an eighth. Doubling would leave a third of the index unused.
fn grow<T>(vec: &mut Vec<T>, more: usize) {
    if vec.capacity() - vec.len() < more {
        vec.reserve_exact(more.max(vec.len() / 8));
    }
}

fn end_of(offset: usize) -> u16 {
    u16::try_from(offset).expect("a block has less than 64 KiB")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(block: &Block) -> Vec<&[u8]> {
        (0..block.len()).filter_map(|i| block.get(i)).collect()
    }

    fn block_of(keys: &[&[u8]]) -> Block {
        let mut block = Block::default();
        for key in keys {
            block.push(key);
        }
        block
    }

    #[test]
    fn search_finds_inserted_keys() {
        let mut block = Block::default();
        for key in [&b"pear"[..], b"apple", b"fig", b"zoo", b"a"] {
            let position = block.search(key).unwrap_err();
            block.insert(position, key);
        }
        assert_eq!(keys(&block), [&b"a"[..], b"apple", b"fig", b"pear", b"zoo"]);
        assert_eq!(block.search(b"fig"), Ok(2));
        assert_eq!(block.search(b"figs"), Err(3));
        assert_eq!(block.last(), Some(&b"zoo"[..]));
        block.remove(2);
        block.remove(0);
        assert_eq!(keys(&block), [&b"apple"[..], b"pear", b"zoo"]);
    }

    #[test]
    fn split_keeps_the_order_and_append_restores_the_block() {
        let mut left = block_of(&[b"a", b"bb", b"ccc", b"dddd"]);
        assert_eq!(left.middle(), 2);
        let right = left.split_off(2);
        assert_eq!(keys(&left), [&b"a"[..], b"bb"]);
        assert_eq!(keys(&right), [&b"ccc"[..], b"dddd"]);
        left.append(&right);
        assert_eq!(keys(&left), [&b"a"[..], b"bb", b"ccc", b"dddd"]);
    }

    #[test]
    fn a_block_of_two_keys_can_always_be_split() {
        let long = vec![b'x'; STORED_KEY_BYTES_MAX];
        assert_eq!(block_of(&[b"a", &long]).middle(), 1);
        let longer = vec![b'y'; STORED_KEY_BYTES_MAX];
        assert_eq!(block_of(&[&long, &longer]).middle(), 1);
    }
}
