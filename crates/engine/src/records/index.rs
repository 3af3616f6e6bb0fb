//! The ordered index: all keys of a store, sorted and packed. It has no values and no pointers, so
//! an overwrite does not change it, and it needs little more memory than the bytes of the keys.
//!
//! ```text
//!  separator   block
//!  ""       →  | apple | apricot | fig |
//!  "k"      →  | kiwi | lemon |              a separator is at most the first key of its block
//!  "p"      →  | pear | plum | quince |      and larger than every key before it
//! ```
//!
//! Invariants:
//! - The first separator is empty.
//! - No block is empty.
//! - A block of several keys has at most [`BLOCK_BYTES_MAX`] bytes.
//!
//! If a block shrinks below a quarter of that, it is merged with a neighbour, provided that both
//! together fill at most three quarters. So deletions free memory, and a merged block is not split
//! again at once.

use std::collections::BTreeMap;
use std::collections::btree_map;
use std::ops::Bound;

use super::block::{BLOCK_BYTES_MAX, Block};
use crate::store::Range;

const MERGE_BELOW: usize = BLOCK_BYTES_MAX / 4;
const MERGED_BYTES_MAX: usize = BLOCK_BYTES_MAX / 4 * 3;

/// The number of blocks that are searched side by side.
const SEARCHES: usize = 16;

/// Sorted keys without duplicates.
#[derive(Default)]
pub(crate) struct OrderedIndex {
    blocks: BTreeMap<Box<[u8]>, Block>,
}

impl OrderedIndex {
    /// Inserts a key that does not exist yet.
    pub(crate) fn insert(&mut self, key: &[u8]) {
        let Some(block) = self.block_mut(key) else {
            let mut block = Block::default();
            block.insert(0, key);
            self.blocks.insert(Box::default(), block);
            return;
        };
        let Err(position) = block.search(key) else {
            unreachable!("the index has the same keys as the records");
        };
        block.insert(position, key);
        if !block.fits() {
            // Keys inserted in order leave full blocks behind. Other insertions halve the block.
            let appended = position + 1 == block.len();
            let at = if appended { position } else { block.middle() };
            let mut separators = Vec::new();
            split(block, at, &mut separators);
            self.blocks.extend(separators);
        }
    }

    /// Removes a key that exists.
    pub(crate) fn remove(&mut self, key: &[u8]) {
        let found = self.block_mut(key).and_then(|block| Some((block.search(key).ok()?, block)));
        let Some((position, block)) = found else {
            unreachable!("the index has the same keys as the records");
        };
        block.remove(position);
        if block.is_empty() {
            self.remove_block_of(key);
        } else if block.byte_len() < MERGE_BELOW {
            self.merge_block_of(key);
        }
    }

    /// Removes a key that exists, and inserts one that does not exist then. If the new key is as long as the old key and directly follows
    /// it, no other key has to move.
    pub(crate) fn replace(&mut self, old: &[u8], new: &[u8]) {
        let may_follow = old.len() == new.len() && old < new;
        if !(may_follow && self.block_mut(old).is_some_and(|block| block.raise(old, new))) {
            self.remove(old);
            self.insert(new);
        }
    }

    /// Iterates over keys from a bound on, in order.
    pub(crate) fn range(&self, from: Bound<&[u8]>) -> Keys<'_> {
        let start = match from {
            Bound::Included(key) | Bound::Excluded(key) => key,
            Bound::Unbounded => &[],
        };
        let Some((separator, _)) = self.entry_at(start) else {
            return Keys {
                blocks: self.blocks.range::<[u8], _>(..),
                current: None,
                reverse: false,
            };
        };
        let from_block = (Bound::Included(separator), Bound::Unbounded);
        let mut blocks = self.blocks.range::<[u8], _>(from_block);
        let current = blocks.next().map(|(_, block)| {
            let position = match (block.search(start), from) {
                (Ok(position), Bound::Excluded(_)) => position + 1,
                (Ok(position) | Err(position), _) => position,
            };
            (block, position)
        });
        Keys { blocks, current, reverse: false }
    }

    /// Iterates over keys in the order of a range, from its first one on. The caller stops at its other bound.
    pub(crate) fn walk(&self, range: Range<'_>) -> Keys<'_> {
        if !range.reverse {
            return self.range(Bound::Included(range.start));
        }
        let below = range.end.map_or(Bound::Unbounded, Bound::Excluded);
        let mut blocks = self.blocks.range::<[u8], _>((Bound::Unbounded, below));
        let current = blocks.next_back().map(|(_, block)| {
            let (Ok(behind) | Err(behind)) =
                range.end.map_or(Ok(block.len()), |end| block.search(end));
            (block, behind)
        });
        Keys { blocks, current, reverse: true }
    }

    /// The first key of a range in each index that has one, with the position of the index.
    pub(crate) fn firsts<'a>(indexes: &[&'a Self], range: Range<'_>) -> Vec<(&'a [u8], usize)> {
        let mut firsts = Vec::new();
        for (chunk, indexes) in indexes.chunks(SEARCHES).enumerate() {
            let block_of = |at: usize| {
                Some(indexes.get(at).filter(|_| !range.reverse)?.entry_at(range.start)?.1)
            };
            let found =
                Block::first_of_each::<SEARCHES>(std::array::from_fn(block_of), range.start);
            for (position, (index, found)) in (chunk * SEARCHES..).zip(indexes.iter().zip(found)) {
                let first = found.or_else(|| index.walk(range).next());
                firsts.extend(first.filter(|key| range.contains(key)).map(|key| (key, position)));
            }
        }
        firsts
    }

    fn entry_at(&self, key: &[u8]) -> Option<(&[u8], &Block)> {
        let up_to = (Bound::Unbounded, Bound::Included(key));
        let (separator, block) = self.blocks.range::<[u8], _>(up_to).next_back()?;
        Some((separator, block))
    }

    fn block_mut(&mut self, key: &[u8]) -> Option<&mut Block> {
        let up_to = (Bound::Unbounded, Bound::Included(key));
        let (_, block) = self.blocks.range_mut::<[u8], _>(up_to).next_back()?;
        Some(block)
    }

    fn remove_block_of(&mut self, key: &[u8]) {
        let Some((separator, _)) = self.entry_at(key) else {
            return;
        };
        let separator: Box<[u8]> = separator.into();
        self.blocks.remove(&separator);
        if separator.is_empty()
            && let Some((_, first)) = self.blocks.pop_first()
        {
            self.blocks.insert(Box::default(), first);
        }
    }

    /// Merges the small block of a key with its successor or predecessor, if both fit into one
    /// block.
    fn merge_block_of(&mut self, key: &[u8]) {
        let Some((separator, block)) = self.entry_at(key) else {
            return;
        };
        let fits = |other: &Block| block.byte_len() + other.byte_len() <= MERGED_BYTES_MAX;
        let after = (Bound::Excluded(separator), Bound::Unbounded);
        let before = (Bound::Unbounded, Bound::Excluded(separator));
        let next = self.blocks.range::<[u8], _>(after).next();
        let previous = self.blocks.range::<[u8], _>(before).next_back();
        let (left, right): (Box<[u8]>, Box<[u8]>) = match (next, previous) {
            (Some((next, other)), _) if fits(other) => (separator.into(), next.clone()),
            (_, Some((previous, other))) if fits(other) => (previous.clone(), separator.into()),
            _ => return,
        };
        if let Some(right) = self.blocks.remove(&right)
            && let Some(left) = self.blocks.get_mut(&left)
        {
            left.append(&right);
        }
    }

    /// Allocated bytes of all blocks, without the nodes of the tree.
    #[cfg(test)]
    fn allocated(&self) -> usize {
        self.blocks.values().map(Block::allocated).sum()
    }

    #[cfg(test)]
    fn check(&self) {
        let mut last: Option<Vec<u8>> = None;
        for (number, (separator, block)) in self.blocks.iter().enumerate() {
            assert_eq!(separator.is_empty(), number == 0);
            assert!(!block.is_empty());
            assert!(block.fits());
            assert!(last.as_deref() < Some(separator) || number == 0);
            for position in 0..block.len() {
                let key = block.get(position).unwrap();
                assert!(key >= &**separator);
                assert!(last.as_deref() < Some(key));
                last = Some(key.to_vec());
            }
        }
    }
}

/// Splits a block at a position. Splits the parts again if they are still too large, which can
/// happen with very long keys.
fn split(left: &mut Block, at: usize, parts: &mut Vec<(Box<[u8]>, Block)>) {
    let mut right = left.split_off(at);
    let separator = separator_between(left, &right);
    for part in [left, &mut right] {
        if !part.fits() {
            split(part, part.middle(), parts);
        }
    }
    parts.push((separator, right));
}

/// Returns the shortest separator that is larger than every key on the left and not larger than any
/// key on the right.
fn separator_between(left: &Block, right: &Block) -> Box<[u8]> {
    let (last, first) = (left.last().unwrap_or_default(), right.get(0).unwrap_or_default());
    let common = last.iter().zip(first).take_while(|(a, b)| a == b).count();
    first[..common + 1].into()
}

/// Iterator over keys in order. Created by [`OrderedIndex::range`].
pub(crate) struct Keys<'a> {
    blocks: btree_map::Range<'a, Box<[u8]>, Block>,
    /// A block, and the number of its keys below the position.
    current: Option<(&'a Block, usize)>,
    reverse: bool,
}

impl<'a> Keys<'a> {
    fn previous(&mut self) -> Option<&'a [u8]> {
        loop {
            let (block, position) = self.current.as_mut()?;
            if let Some(before) = position.checked_sub(1) {
                *position = before;
                return block.get(before);
            }
            self.current = self.blocks.next_back().map(|(_, block)| (block, block.len()));
        }
    }
}

impl<'a> Iterator for Keys<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        if self.reverse {
            return self.previous();
        }
        loop {
            let (block, position) = self.current.as_mut()?;
            if let Some(key) = block.get(*position) {
                *position += 1;
                return Some(key);
            }
            self.current = self.blocks.next().map(|(_, block)| (block, 0));
        }
    }
}

/// Builds an index from keys in order. Its blocks are full. The first insertion into a block splits
/// it.
#[derive(Default)]
pub(crate) struct IndexBuilder {
    index: OrderedIndex,
    separator: Box<[u8]>,
    block: Block,
}

impl IndexBuilder {
    /// Appends a key that is larger than all others.
    pub(crate) fn push(&mut self, key: &[u8]) {
        if self.block.byte_len() + key.len() > BLOCK_BYTES_MAX && !self.block.is_empty() {
            let mut next = Block::default();
            next.push(key);
            let separator = separator_between(&self.block, &next);
            self.seal();
            (self.separator, self.block) = (separator, next);
        } else {
            self.block.push(key);
        }
    }

    fn seal(&mut self) {
        let mut block = std::mem::take(&mut self.block);
        block.shrink_to_fit();
        let separator = std::mem::take(&mut self.separator);
        self.index.blocks.insert(separator, block);
    }

    /// Returns the index.
    pub(crate) fn finish(mut self) -> OrderedIndex {
        if !self.block.is_empty() {
            self.seal();
        }
        self.index
    }
}

#[cfg(test)]
#[path = "index_tests.rs"]
mod tests;
