//! A B+ tree whose inner pages count their elements, so that a search by position is as quick as a search by key.
//!
//! # Invariants
//!
//! - All leaves have the same depth, and only the root of an empty tree has no entry.
//! - An inner page has at least two children.
//! - A page exceeds the page size only if it is a leaf with one element, or an inner page with fewer than four children.

use std::ops::Range;

use ringfort_request::redis::Obstacle;

use super::page::{Child, Entry, Page, Place};
use super::pager::{Pager, ROOT, fetching_together};
use crate::db::Db;
use crate::error::{Error, Result};
use crate::program_limits::Mode;

/// The estimated time for an element that is returned, in nanoseconds.
const ELEMENT_WORK: u64 = 100;
/// The disk reads about this much of a range at once. More pages could push each other out of the engine's cache.
const READ_AHEAD_BYTES: u64 = 2 << 20;

#[derive(Debug)]
pub(super) struct Tree {
    pub(super) pager: Pager,
    pub(super) elements: u64,
    pub(super) is_changed: bool,
}

/// What a search looks for.
#[derive(Clone, Copy)]
pub(super) enum Target<'a> {
    /// The first element whose key is not smaller.
    Key(&'a [u8]),
    Position(u64),
}

/// The way from the root to an entry, or to the end of a leaf.
pub(super) struct Path {
    /// The number of each page above, and the offset of the entry that leads down.
    above: Vec<(u64, usize)>,
    pub(super) page: u64,
    offset: usize,
    /// The number of elements before the entry.
    pub(super) position: u64,
}

/// The element that [`Tree::splice`] adds.
#[derive(Clone, Copy)]
pub(super) struct Inserted<'a> {
    pub(super) key: &'a [u8],
    pub(super) value: &'a [u8],
}

impl Tree {
    pub(super) fn new((pager, elements): (Pager, u64)) -> Self {
        Self { pager, elements, is_changed: false }
    }

    pub(super) fn empty() -> Self {
        Self::new((Pager::of_root(Page::default()), 0))
    }

    pub(super) fn find(&mut self, db: &mut Db<'_>, target: Target<'_>) -> Result<Path> {
        self.descend(db, target, 0)
    }

    pub(super) fn entry(&self, path: &Path) -> Result<Option<Entry<'_>>> {
        Ok(self.pager.get(path.page)?.entry(path.offset))
    }

    /// Removes the entries at the end of a path, as far as they hold at most `removed_max` elements, and inserts an element there.
    /// Returns the number of removed elements.
    pub(super) fn splice(
        &mut self,
        db: &mut Db<'_>,
        path: &Path,
        removed_max: u64,
        inserted: Option<Inserted<'_>>,
    ) -> Result<u64> {
        let page = self.pager.change(path.page)?;
        let (mut span, mut removed, mut leaves) = (path.offset..path.offset, 0, Vec::new());
        for entry in page.entries_from(path.offset) {
            if removed + page.weight(&entry) > removed_max {
                break;
            }
            (span.end, removed) = (entry.span.end, removed + page.weight(&entry));
            leaves.extend((page.level > 0).then(|| entry.child().number));
        }
        let len_before = page.bytes.len();
        match inserted {
            Some(Inserted { key, value }) => drop(page.replace(span, key, value)),
            None => drop(page.bytes.drain(span)),
        }
        let (has_shrunk, page_bytes) = (page.bytes.len() < len_before, db.page_bytes());
        let is_unbalanced = |page: &Page| {
            page.bytes.len() > page_bytes || has_shrunk && page.is_nearly_empty(page_bytes)
        };
        let mut is_child_unbalanced = is_unbalanced(page);
        db.spend(ELEMENT_WORK * (1 + leaves.len() as u64) + page.bytes.len() as u64 / 8)?;
        // A page that grows has about as much unused capacity as content.
        self.pager.hold(db, inserted.map_or(0, |new| 2 * (2 + new.key.len() + new.value.len())));
        leaves.into_iter().for_each(|leaf| drop(self.pager.free(leaf)));
        let place = match path.position {
            0 => Place::Front,
            position if position == self.elements => Place::Back,
            _ => Place::Middle,
        };
        let recount = |count: u64| (count + u64::from(inserted.is_some())).saturating_sub(removed);
        (self.elements, self.is_changed) = (recount(self.elements), true);
        for &(parent, offset) in path.above.iter().rev() {
            let mut page = self.pager.change(parent)?;
            let entry = page.entry(offset).ok_or(Error::DAMAGED)?;
            let (Child { number, elements, .. }, span) = (entry.child(), entry.span);
            let child = Child { number, elements: recount(elements), checksum: Child::CHANGED };
            page.set_child(span.end, child);
            if child.elements == 0 {
                page.bytes.drain(span);
                self.pager.free(number);
                page = self.pager.change(parent)?;
            } else if is_child_unbalanced {
                let offset = if has_shrunk { self.merge(db, parent, offset)? } else { offset };
                self.split(db, parent, offset, place)?;
                page = self.pager.change(parent)?;
            }
            is_child_unbalanced = is_unbalanced(page);
        }
        self.adjust_height(db, place).map(|()| removed)
    }

    /// Removes the first elements of a range that lie in one page, and returns their number. Whole leaves are removed unread.
    pub(super) fn remove_some(&mut self, db: &mut Db<'_>, range: Range<u64>) -> Result<u64> {
        let (target, count) = (Target::Position(range.start), range.end - range.start);
        let mut path = self.descend(db, target, u8::from(count > 1))?;
        let is_whole = |entry: Entry<'_>| entry.child().elements <= count;
        if self.pager.get(path.page)?.level > 0
            && !(path.position == range.start && self.entry(&path)?.is_some_and(is_whole))
        {
            path = self.find(db, target)?;
        }
        self.splice(db, &path, count, None)
    }

    /// Removes those elements from the end of a path to the end of its leaf that `is_chosen` accepts, and returns their number.
    pub(super) fn remove_in_leaf(
        &mut self,
        db: &mut Db<'_>,
        path: &Path,
        mut is_chosen: impl FnMut(&Entry<'_>) -> Result<bool>,
    ) -> Result<u64> {
        let page = self.pager.change(path.page)?;
        let (mut count, mut chosen, mut kept) = (0, Vec::new(), Vec::new());
        for entry in page.entries_from(path.offset) {
            let is_chosen = is_chosen(&entry)?;
            count += u64::from(is_chosen);
            let part = if is_chosen { &mut chosen } else { &mut kept };
            part.extend_from_slice(&page.bytes[entry.span]);
        }
        // The chosen elements move to the end of the path, where one splice removes them all.
        page.bytes.truncate(path.offset);
        page.bytes.append(&mut chosen);
        page.bytes.append(&mut kept);
        self.splice(db, path, count, None)
    }

    /// Visits the elements at some positions, and drops the leaves that it has passed. The pages are read level by level, so that the disk
    /// reads those of one level at once.
    pub(super) fn visit(
        &mut self,
        db: &mut Db<'_>,
        range: Range<u64>,
        mut visit: impl FnMut(&mut Db<'_>, u64, Entry<'_>) -> Result<()>,
    ) -> Result<()> {
        let ahead = 1 + READ_AHEAD_BYTES / (1 + self.pager.stored_bytes() / self.elements.max(1));
        let ahead = usize::try_from(ahead).unwrap_or(usize::MAX);
        let mut pages = vec![(Child::default(), 0)];
        for level in (0..=self.pager.get(ROOT)?.level).rev() {
            let current = std::mem::take(&mut pages);
            fetching_together(current.iter().enumerate(), |(index, &(child, start))| {
                if db.is_long() && current.len() > 1 {
                    self.pager.read_ahead(
                        db,
                        current[index..].iter().take(ahead).map(|(it, _)| it.number),
                    );
                }
                let mut position = start;
                let page = match self.pager.load(db, child, level) {
                    // Only a long program keeps the pages that it has read while it waits for the others.
                    Err(Error::Obstacle(Obstacle::Fetch))
                        if current.len() > ahead && db.mode == Mode::FirstAttempt =>
                    {
                        return Err(Obstacle::Long.into());
                    }
                    page => page?,
                };
                for entry in page.entries() {
                    let first = position;
                    position += page.weight(&entry);
                    if first >= range.end {
                        break;
                    } else if position > range.start {
                        db.spend(ELEMENT_WORK)?;
                        match level {
                            0 => visit(db, first, entry)?,
                            _ => pages.push((entry.child(), first)),
                        }
                    }
                }
                // A command often goes on to change the only leaf of its range, or a leaf that it has read in part.
                if level == 0 && current.len() > 1 && range.start <= start && position <= range.end
                {
                    self.pager.unload(db, child.number);
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Follows a target down to a level.
    fn descend(&mut self, db: &mut Db<'_>, target: Target<'_>, last_level: u8) -> Result<Path> {
        let (mut child, mut level) = (Child::default(), self.pager.get(ROOT)?.level);
        let above = Vec::with_capacity(level.into());
        let mut path = Path { above, page: ROOT, offset: 0, position: 0 };
        loop {
            let page = self.pager.load(db, child, level)?;
            let (offset, passed) = match target {
                Target::Key(wanted) => page.seek_key(wanted),
                Target::Position(wanted) => page.seek_position(wanted - path.position),
            };
            (path.page, path.offset, path.position) =
                (child.number, offset, path.position + passed);
            if level <= last_level {
                return Ok(path);
            }
            path.above.push((path.page, path.offset));
            child = page.entry(offset).map_or_default(|entry| entry.child());
            level -= 1;
        }
    }

    fn child(&self, parent: u64, offset: usize) -> Result<(Child, Range<usize>)> {
        let entry = self.pager.get(parent)?.entry(offset).ok_or(Error::DAMAGED)?;
        Ok((entry.child(), entry.span))
    }

    /// Joins a nearly empty child with a sibling. Returns the offset of the entry that now leads to the child's elements.
    fn merge(&mut self, db: &mut Db<'_>, parent: u64, offset: usize) -> Result<usize> {
        let page = self.pager.get(self.child(parent, offset)?.0.number)?;
        let (level, is_redundant) = (page.level, page.is_redundant());
        if !page.is_nearly_empty(db.page_bytes()) {
            return Ok(offset);
        }
        let mut pair = self.pager.get(parent)?.entries().skip_while(|it| it.span.end < offset);
        let (left, right) = pair.next().zip(pair.next()).ok_or(Error::DAMAGED)?;
        let (first, second, separator) = (left.child(), right.child(), right.key.to_vec());
        let (left, right) = (left.span, right.span);
        drop(pair);
        let first_len = self.pager.load(db, first, level)?.bytes.len();
        let len = first_len + self.pager.load(db, second, level)?.bytes.len();
        if !is_redundant && len > db.page_bytes() * 7 / 8 {
            return Ok(offset);
        }
        let next = self.pager.free(second.number).ok_or(Error::DAMAGED)?;
        self.pager.change(first.number)?.append(&separator, next);
        let parent = self.pager.change(parent)?;
        let elements = first.elements + second.elements;
        parent.set_child(left.end, Child { elements, checksum: Child::CHANGED, ..first });
        parent.bytes.drain(right);
        Ok(left.start)
    }

    /// Splits a child that has grown too large.
    fn split(&mut self, db: &Db<'_>, parent: u64, offset: usize, place: Place) -> Result<()> {
        let entry = self.pager.get(parent)?.entry(offset).ok_or(Error::DAMAGED)?;
        let number = entry.child().number;
        if self.pager.get(number)?.bytes.len() <= db.page_bytes() {
            return Ok(());
        }
        let (separator, mut span) = (entry.key.to_vec(), entry.span);
        let page = std::mem::take(self.pager.change(number)?);
        let pieces = page.split(separator, db.page_bytes(), place);
        // An unchanged piece keeps its number, so a large element is not written again for a new neighbour.
        let kept = pieces.iter().position(|(_, piece)| self.pager.has_stored(number, piece));
        for (position, (separator, piece)) in pieces.into_iter().enumerate() {
            let mut child = Child { number, elements: piece.elements(), checksum: Child::CHANGED };
            match position == kept.unwrap_or(0) {
                true => *self.pager.change(number)? = piece,
                false => child.number = self.pager.add(piece),
            }
            let end = self.pager.change(parent)?.replace(span, &separator, &child.encode());
            span = end..end;
        }
        Ok(())
    }

    /// Removes a root that has one child, and adds a root above one that is too large.
    fn adjust_height(&mut self, db: &mut Db<'_>, place: Place) -> Result<()> {
        loop {
            let root = self.pager.change(ROOT)?;
            if root.bytes.is_empty() {
                root.level = 0;
                return Ok(());
            } else if root.is_redundant() {
                let level = root.level - 1;
                let (child, _) = self.child(ROOT, 0)?;
                self.pager.load(db, child, level)?;
                *self.pager.change(ROOT)? = self.pager.free(child.number).ok_or(Error::DAMAGED)?;
            } else if root.split_offset(db.page_bytes(), place).is_some() {
                let above = Page { level: root.level + 1, bytes: Vec::new() };
                let below = std::mem::replace(root, above);
                let child = Child { number: self.pager.add(below), ..Child::default() };
                self.pager.change(ROOT)?.replace(0..0, b"", &child.encode());
                self.split(db, ROOT, 0, place)?;
            } else {
                return Ok(());
            }
        }
    }
}
