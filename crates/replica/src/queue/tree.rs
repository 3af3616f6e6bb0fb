//! A sorted map of numbers, as a B+ tree whose pages are records of the store.
//!
//! The state machine cannot scan its staged writes, and a scan of an engine on disk has to pass all keys that were deleted recently. A tree
//! finds the next entry with a few gets instead. The root page is a field of the tree's owner, so a small tree costs no record.
//! Pages are never merged; a page is removed when it becomes empty.

use std::ops::Range;

use bytes::Bytes;
use prost::Message;

use super::Records;
use super::page::{Key, MALFORMED, Tree};
use crate::machine::MachineError;
use crate::{layout, messages};

/// Bounds the work of a command that counts the ids of a set. Replicas have to agree on this number.
const COUNTED_RUNS_MAX: usize = 16;

/// The pages of all trees of one stream. An empty tree is `None`.
pub(super) struct Pages<'a> {
    pub(super) records: &'a mut dyn Records,
    pub(super) generation: u64,
    /// The number of the newest page.
    pub(super) newest: &'a mut u64,
}

impl Pages<'_> {
    /// The first entry whose key is at least `from`.
    pub(super) fn next(
        &mut self,
        tree: Option<&Tree>,
        from: Key,
    ) -> Result<Option<(Key, u64)>, MachineError> {
        let Some(page) = tree else { return Ok(None) };
        if !page.is_inner {
            let (Ok(position) | Err(position)) = page.search(from);
            return Ok(page
                .entries()
                .get(position)
                .map(|&[major, minor, value]| ((major, minor), value)));
        }
        // No page is empty, so at most two children are read.
        for [.., number] in &page.entries()[page.child(from)?.0..] {
            let child = self.load(*number)?;
            if let Some(found) = self.next(Some(&child), from)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// The first entries in a range, from at most so many leaves with the same parent. Also returns the key at which the rest of the range begins.
    pub(super) fn run(
        &mut self,
        tree: Option<&Tree>,
        keys: Range<Key>,
        leaves_max: usize,
    ) -> Result<(Vec<(Key, u64)>, Key), MachineError> {
        let Some(page) = tree else { return Ok((Vec::new(), keys.end)) };
        if !page.is_inner {
            return Ok((page.within(&keys).collect(), keys.end));
        }
        let (position, number) = page.child(keys.start)?;
        let child = self.load(number)?;
        let later = page.entries()[position + 1..].iter();
        let later = later.map(|&[major, minor, number]| ((major, minor), number));
        let mut later = later.take_while(|(first, _)| *first < keys.end);
        if child.is_inner {
            let end = later.next().map_or(keys.end, |(first, _)| first);
            return self.run(Some(&child), keys.start..end, leaves_max);
        }
        // All leaves are asked for before the first error counts, so that a preview finds them at once.
        let siblings = later.by_ref().take(leaves_max - 1);
        let siblings = Vec::from_iter(siblings.map(|(_, number)| self.load(number)));
        let mut entries = Vec::from_iter(child.within(&keys));
        for sibling in siblings {
            entries.extend(sibling?.within(&keys));
        }
        Ok((entries, later.next().map_or(keys.end, |(first, _)| first)))
    }

    /// Adds an entry, or replaces its value.
    pub(super) fn insert(
        &mut self,
        tree: &mut Option<Tree>,
        key: Key,
        value: u64,
    ) -> Result<(), MachineError> {
        let root = tree.get_or_insert_default();
        self.insert_below(root, key, value)?;
        if let Some(((major, minor), upper)) = root.split() {
            let numbers = vec![0, 0, self.add(root), major, minor, self.add(&upper)];
            *root = Tree { numbers, is_inner: true };
        }
        Ok(())
    }

    /// Returns whether `page` itself has changed.
    fn insert_below(
        &mut self,
        page: &mut Tree,
        key: Key,
        value: u64,
    ) -> Result<bool, MachineError> {
        if !page.is_inner {
            match page.search(key) {
                Ok(position) => page.numbers[3 * position + 2] = value,
                Err(position) => page.insert_at(position, key, value),
            }
            return Ok(true);
        }
        let (position, number) = page.child(key)?;
        let mut child = self.load(number)?;
        if !self.insert_below(&mut child, key, value)? {
            return Ok(false);
        }
        let upper = child.split();
        self.save(number, &child);
        let Some((first, upper)) = upper else { return Ok(false) };
        page.insert_at(position + 1, first, self.add(&upper));
        Ok(true)
    }

    pub(super) fn remove(&mut self, tree: &mut Option<Tree>, key: Key) -> Result<(), MachineError> {
        let Some(root) = tree else { return Ok(()) };
        self.remove_below(root, key)?;
        while let (true, &[[.., only]]) = (root.is_inner, root.entries()) {
            *root = self.load(only)?;
            self.records.delete(layout::page_key(self.generation, only));
        }
        tree.take_if(|root| root.numbers.is_empty());
        Ok(())
    }

    /// Returns whether `page` itself has changed.
    fn remove_below(&mut self, page: &mut Tree, key: Key) -> Result<bool, MachineError> {
        if !page.is_inner {
            return Ok(page.search(key).map(|position| page.remove_at(position)).is_ok());
        }
        let (position, number) = page.child(key)?;
        let mut child = self.load(number)?;
        if !self.remove_below(&mut child, key)? {
            return Ok(false);
        }
        if child.numbers.is_empty() {
            self.records.delete(layout::page_key(self.generation, number));
            page.remove_at(position);
        } else {
            self.save(number, &child);
        }
        Ok(child.numbers.is_empty())
    }

    fn load(&mut self, number: u64) -> Result<Tree, MachineError> {
        messages::decode(
            &self.records.get(&layout::page_key(self.generation, number))?.ok_or(MALFORMED)?,
        )
    }

    fn save(&mut self, number: u64, page: &Tree) {
        let key = layout::page_key(self.generation, number);
        self.records.put(key, page.encode_to_vec().into(), Bytes::new());
    }

    fn add(&mut self, page: &Tree) -> u64 {
        *self.newest += 1;
        self.save(*self.newest, page);
        *self.newest
    }
}

/// A set of ids is a tree that maps the last id of each range to its first. Ranges that touch each other are joined.
impl Pages<'_> {
    /// The first range that has `id` or lies after it.
    pub(super) fn range_from(
        &mut self,
        set: Option<&Tree>,
        id: u64,
    ) -> Result<Option<(u64, u64)>, MachineError> {
        Ok(self.next(set, (id, 0))?.map(|((last, _), first)| (first, last)))
    }

    /// The lowest id from `id` on that is not in the set.
    pub(super) fn skip(&mut self, set: Option<&Tree>, id: u64) -> Result<u64, MachineError> {
        Ok(self
            .range_from(set, id)?
            .filter(|(first, _)| *first <= id)
            .map_or(id, |(_, last)| last + 1))
    }

    /// The number of ids in the set from `id` on. It is a lower bound if thousands of ranges follow.
    pub(super) fn count_from(&mut self, set: Option<&Tree>, id: u64) -> Result<u64, MachineError> {
        let (mut keys, mut count) = ((id, 0)..(u64::MAX, 0), 0);
        for _ in 0..COUNTED_RUNS_MAX {
            let (ranges, end) = self.run(set, keys.clone(), usize::MAX)?;
            count += ranges.iter().map(|&((last, _), first)| last + 1 - first.max(id)).sum::<u64>();
            keys.start = end;
            if keys.is_empty() {
                break;
            }
        }
        Ok(count)
    }

    pub(super) fn include(
        &mut self,
        set: &mut Option<Tree>,
        (mut first, mut last): (u64, u64),
    ) -> Result<(), MachineError> {
        while let Some(other) = self
            .range_from(set.as_ref(), first.saturating_sub(1))?
            .filter(|other| other.0 <= last + 1)
        {
            self.remove_range(set, other.1)?;
            (first, last) = (first.min(other.0), last.max(other.1));
        }
        self.insert(set, (last, 0), first)
    }

    pub(super) fn exclude(&mut self, set: &mut Option<Tree>, id: u64) -> Result<(), MachineError> {
        let Some((first, last)) = self.range_from(set.as_ref(), id)?.filter(|range| range.0 <= id)
        else {
            return Ok(());
        };
        if id < last {
            self.insert(set, (last, 0), id + 1)?;
        } else {
            self.remove(set, (last, 0))?;
        }
        if first < id { self.insert(set, (id - 1, 0), first) } else { Ok(()) }
    }

    /// Removes the ranges that end before `id`.
    pub(super) fn drop_before(
        &mut self,
        set: &mut Option<Tree>,
        id: u64,
    ) -> Result<(), MachineError> {
        while let Some((_, last)) = self.range_from(set.as_ref(), 0)?.filter(|range| range.1 < id) {
            self.remove_range(set, last)?;
        }
        Ok(())
    }

    /// Fails if a damaged tree keeps the range, because the caller would then find the range again and again.
    fn remove_range(&mut self, set: &mut Option<Tree>, last: u64) -> Result<(), MachineError> {
        let before = self.range_from(set.as_ref(), last)?.map(|range| range.1);
        self.remove(set, (last, 0))?;
        let after = self.range_from(set.as_ref(), last)?.map(|range| range.1);
        if before == Some(last) && after != before { Ok(()) } else { Err(MALFORMED) }
    }
}
