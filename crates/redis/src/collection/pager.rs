//! Reads, checks and stores the pages of one tree. A command changes pages in memory, and stores each page once at its end.
//! Later commands of the round do not check these pages again.
//!
//! ```text
//! root page    marker(4)  7f  last number(6)  owner(v,…)  level(1)  entry…
//! other page   marker(4)  7f  level(1)  entry…
//! ```

use std::cell::Cell;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::{Buf, BufMut};
use prost::encoding::{encode_varint, encoded_len_varint};
use ringfort_request::redis::Obstacle;
use ringfort_request::redis::keys::{self, MARKER, PAGE, Pages};
use xxhash_rust::xxh3::xxh3_64;

use super::page::{Child, Page, read_len};
use crate::buffer::{Summary, Write};
use crate::db::{Db, PageId, StoredPage};
use crate::error::{Error, Result};
use crate::long::{self, Large};

/// The number of the root page.
pub(super) const ROOT: u64 = 0;
/// The most pages that one attempt of a command asks the disk for.
const FETCHES_MAX: usize = 256;
/// The estimated time for a search in a page, in nanoseconds, besides that for its bytes.
const VISIT_WORK: u64 = 100;
/// The memory of a decoded page, besides its entries.
const SLOT_BYTES: usize = 256;

#[derive(Debug, Default)]
struct Slot {
    page: Page,
    /// The page's value in the database. It is empty for a new page.
    stored: StoredPage,
    is_dirty: bool,
}

impl Slot {
    fn new(page: Page, stored: StoredPage) -> Box<Self> {
        Box::new(Self { page, stored, is_dirty: false })
    }
}

/// The pages that a command stores, each with its number.
type Writes = Vec<(u64, Cell<Write>)>;

#[derive(Debug)]
pub(super) struct Pager {
    /// `None`: the tree has no pages in the database.
    stored: Option<Pages>,
    /// Numbers are never reused.
    last_number: u64,
    /// The pages from this number on are not in the database.
    first_new: u64,
    slots: Large<BTreeMap<u64, Box<Slot>>>,
    /// The memory that has been counted for the pages, besides their values in the database.
    held_bytes: usize,
    /// The stored size of the pages that have changed.
    changed_bytes: usize,
    freed: Vec<u64>,
}

/// The content of a root page.
pub(crate) struct Root<'a> {
    pub(super) last_number: u64,
    /// The name of the key that holds the tree.
    pub(crate) owner: &'a [u8],
    pub(super) level: u8,
    pub(super) entries: &'a [u8],
}

impl<'a> Root<'a> {
    pub(crate) fn decode(value: &'a [u8]) -> Option<Self> {
        let mut rest = keys::page_content(value)?;
        let (last_number, len) = (rest.try_get_uint_le(6).ok()?, read_len(&mut rest)?);
        let (owner, [level, entries @ ..]) = rest.split_at_checked(len)? else { return None };
        let root = Self { last_number, owner, level: *level, entries };
        (len <= keys::NAME_BYTES_MAX).then_some(root)
    }
}

impl Pager {
    /// The pager of a tree that has only this page.
    pub(super) fn of_root(page: Page) -> Self {
        let slots = Large(BTreeMap::from([(ROOT, Slot::new(page, StoredPage::default()))]));
        Self {
            stored: None,
            last_number: ROOT,
            first_new: ROOT,
            slots,
            held_bytes: 0,
            changed_bytes: 0,
            freed: Vec::new(),
        }
    }

    /// Reads the root page, and also returns the number of elements.
    pub(super) fn open(db: &mut Db<'_>, owner: &[u8], pages: Pages) -> Result<(Self, u64)> {
        let stored = read(db, (pages.id, ROOT), pages.checksum)?;
        let root =
            Root::decode(&stored.value).filter(|it| it.owner == owner).ok_or(Error::DAMAGED)?;
        let last_number = root.last_number;
        let (page, elements) = decode(&stored, root.level, root.entries, last_number)?;
        let slots = Large(BTreeMap::from([(ROOT, Slot::new(page, stored))]));
        let (stored, first_new, freed) = (Some(pages), last_number + 1, Vec::new());
        Ok((
            Self { stored, last_number, first_new, slots, held_bytes: 0, changed_bytes: 0, freed },
            elements,
        ))
    }

    /// The size of the pages in the database.
    pub(super) fn stored_bytes(&self) -> u64 {
        self.stored.map_or(0, |pages| pages.bytes)
    }

    pub(super) fn changed_bytes(&self) -> usize {
        self.changed_bytes
    }

    pub(super) fn freed_pages(&self) -> usize {
        self.freed.len()
    }

    /// Brings a page of this level into memory.
    pub(super) fn load(&mut self, db: &mut Db<'_>, child: Child, level: u8) -> Result<&Page> {
        let slot = match self.slots.entry(child.number) {
            Entry::Occupied(occupied) => occupied.into_mut(),
            Entry::Vacant(vacant) => {
                let id = self.stored.ok_or(Error::DAMAGED)?.id;
                let stored = read(db, (id, child.number), child.checksum)?;
                let content = keys::page_content(&stored.value).and_then(<[u8]>::split_first);
                let (level, entries) = content.ok_or(Error::DAMAGED)?;
                let (page, elements) = decode(&stored, *level, entries, self.last_number)?;
                if elements != child.elements {
                    return Err(Error::DAMAGED);
                }
                self.held_bytes += SLOT_BYTES + stored.value.len();
                db.running.held_bytes += SLOT_BYTES + stored.value.len();
                vacant.insert(Slot::new(page, stored))
            }
        };
        db.spend(VISIT_WORK + slot.page.bytes.len() as u64 / 8)?;
        Some(&slot.page).filter(|page| page.level == level).ok_or(Error::DAMAGED)
    }

    /// Drops a page from memory, unless the page is the root or has changed.
    pub(super) fn unload(&mut self, db: &mut Db<'_>, number: u64) {
        if let Entry::Occupied(slot) = self.slots.entry(number)
            && number != ROOT
            && !slot.get().is_dirty
        {
            let len = slot.remove().stored.value.len();
            db.release_read(len);
            self.release(db, SLOT_BYTES + len);
        }
    }

    /// Counts the memory of an inserted element.
    pub(super) fn hold(&mut self, db: &mut Db<'_>, bytes: usize) {
        self.held_bytes += bytes;
        db.running.held_bytes += bytes;
    }

    fn release(&mut self, db: &mut Db<'_>, bytes: usize) {
        let bytes = bytes.min(self.held_bytes);
        self.held_bytes -= bytes;
        db.running.held_bytes = db.running.held_bytes.saturating_sub(bytes);
    }

    /// If the first of these pages is on the disk, lets the disk also read the next pages.
    pub(super) fn read_ahead(&self, db: &mut Db<'_>, numbers: impl Iterator<Item = u64>) {
        let Some(Pages { id, .. }) = self.stored else { return };
        let mut in_memory = numbers
            .take(FETCHES_MAX)
            .map(|number| self.slots.contains_key(&number) || db.prefetch_page((id, number)));
        if in_memory.next() == Some(false) {
            in_memory.for_each(drop);
        }
    }

    /// A page that is in memory.
    pub(super) fn get(&self, number: u64) -> Result<&Page> {
        Ok(&self.slots.get(&number).ok_or(Error::DAMAGED)?.page)
    }

    /// A page that is in memory. The caller also has to mark the entries that lead to this page as [changed](Child::CHANGED).
    pub(super) fn change(&mut self, number: u64) -> Result<&mut Page> {
        let slot = self.slots.get_mut(&number).ok_or(Error::DAMAGED)?;
        if !std::mem::replace(&mut slot.is_dirty, true) {
            self.changed_bytes += slot.stored.value.len();
        }
        Ok(&mut slot.page)
    }

    /// Whether the database has these entries under this number.
    pub(super) fn has_stored(&self, number: u64, page: &Page) -> bool {
        let content =
            self.slots.get(&number).and_then(|slot| keys::page_content(&slot.stored.value));
        content.and_then(|content| content.get(1..)) == Some(&page.bytes)
    }

    /// Returns the number of the new page.
    pub(super) fn add(&mut self, page: Page) -> u64 {
        self.last_number += 1;
        self.slots
            .insert(self.last_number, Box::new(Slot { page, is_dirty: true, ..Slot::default() }));
        self.last_number
    }

    /// Removes a page, and returns the page if it is in memory.
    pub(super) fn free(&mut self, number: u64) -> Option<Page> {
        let slot = self.slots.remove(&number);
        if slot.as_ref().is_none_or(|slot| !slot.stored.value.is_empty()) {
            self.freed.push(number);
        }
        slot.map(|slot| slot.page)
    }

    /// Stores the changes. A tree of one page has no pages in the database: its entries are returned for the value of its key.
    pub(super) fn save(
        mut self,
        db: &mut Db<'_>,
        owner: &[u8],
        elements: u64,
    ) -> Result<(Option<Pages>, Vec<u8>)> {
        let only = if self.get(ROOT)?.level == 0 { self.free(ROOT) } else { None };
        let mut writes = Writes::with_capacity(self.slots.len().min(256));
        writes.extend(self.freed.drain(..).map(|number| (number, Cell::default())));
        let new = || Pages { id: db.leader.random.next(), bytes: 0, checksum: 0 };
        let mut pages = self.stored.unwrap_or_else(new);
        if only.is_none() {
            let root = Child { number: ROOT, elements, checksum: Child::CHANGED };
            pages.checksum = self.encode(root, owner, &mut writes)?;
        }
        fetching_in_any_order(db, long::paced(writes), |db, (number, write)| {
            let is_new = *number >= self.first_new;
            // A visit is repeated only after this obstacle, so each write is taken once.
            if !is_new {
                db.probe_page((pages.id, *number))?;
            }
            let [removed, added] = db.write_page((pages.id, *number), write.take(), is_new)?;
            // The buffer counts the page from now on.
            self.release(db, usize::try_from(2 * added).unwrap_or_default());
            pages.bytes = pages.bytes.saturating_add(added).saturating_sub(removed);
            Ok(())
        })?;
        Ok(only.map_or((Some(pages), Vec::new()), |page| (None, page.bytes)))
    }

    /// Encodes a page and the changed pages below it, and returns the page's checksum.
    fn encode(
        &mut self,
        Child { number, elements, .. }: Child,
        owner: &[u8],
        writes: &mut Writes,
    ) -> Result<u32> {
        long::pause_if_due();
        let Slot { mut page, stored, .. } = *self.slots.remove(&number).ok_or(Error::DAMAGED)?;
        let (mut offset, level) = (0, page.level);
        while level > 0
            && !self.slots.is_empty()
            && let Some(entry) = page.entry(offset)
        {
            let child = entry.child();
            offset = entry.span.end;
            if child.checksum == Child::CHANGED
                && self
                    .slots
                    .get(&child.number)
                    .is_some_and(|it| it.is_dirty && it.page.level < level)
            {
                let checksum = self.encode(child, b"", writes)?;
                page.set_child(offset, Child { checksum, ..child });
            }
        }
        // With the exact capacity, `Bytes` needs no second allocation.
        let of_root = usize::from(number == ROOT) * (6 + encoded_len_varint(owner.len() as u64));
        let mut value =
            Vec::with_capacity(MARKER.len() + 2 + of_root + owner.len() + page.bytes.len());
        value.put_slice(MARKER);
        value.put_u8(PAGE);
        if number == ROOT {
            value.put_uint_le(self.last_number, 6);
            encode_varint(owner.len() as u64, &mut value);
            value.put_slice(owner);
        }
        value.put_u8(level);
        value.put_slice(&page.bytes);
        let checksum = checksum(&value);
        if value != stored.value {
            let write = stored.replaced_by(value.into(), Summary { checksum, elements });
            writes.push((number, write.into()));
        }
        Ok(checksum)
    }
}

/// Visits items, and continues after those that wait for the disk. The disk then reads many pages at once, and not one in each attempt.
pub(crate) fn fetching_together<T>(
    items: impl IntoIterator<Item = T>,
    mut visit: impl FnMut(T) -> Result<()>,
) -> Result<()> {
    let mut fetches = 0;
    for item in items {
        match visit(item) {
            Err(Error::Obstacle(Obstacle::Fetch)) if fetches < FETCHES_MAX => fetches += 1,
            result => result?,
        }
    }
    if fetches == 0 { Ok(()) } else { Err(Obstacle::Fetch.into()) }
}

/// Like [`fetching_together`], but the disk also reads many pages at once for a long program. Such a program has no further attempt, so it
/// repeats the visits that have missed a page.
pub(crate) fn fetching_in_any_order<T>(
    db: &mut Db<'_>,
    items: impl IntoIterator<Item = T>,
    mut visit: impl FnMut(&mut Db<'_>, &T) -> Result<()>,
) -> Result<()> {
    /// After so many misses of one item, the cache is probably too small for the pages of all waiting items.
    const MISSES_MAX: u32 = 16;
    if !db.is_long() {
        return fetching_together(items, |item| visit(db, &item));
    }
    let (mut items, mut waiting) = (items.into_iter().map(|item| (item, 0)).fuse(), Vec::new());
    loop {
        for (item, misses) in std::mem::take(&mut waiting).into_iter().chain(&mut items) {
            db.running.is_probing = misses < MISSES_MAX;
            let result = visit(db, &item);
            db.running.is_probing = false;
            match result {
                Err(Error::Obstacle(Obstacle::Fetch)) => waiting.push((item, misses + 1)),
                result => result?,
            }
            if waiting.len() == FETCHES_MAX {
                break;
            }
        }
        // This visit pauses the program while the disk reads.
        let Some((last, _)) = waiting.pop() else { return Ok(()) };
        visit(db, &last)?;
    }
}

pub(crate) fn checksum(value: &[u8]) -> u32 {
    (xxh3_64(value) >> 32) as u32
}

fn read(db: &mut Db<'_>, page: PageId, expected: u32) -> Result<StoredPage> {
    let stored = db.get_page(page)?;
    let found = stored.summary.map_or_else(|| checksum(&stored.value), |it| it.checksum);
    (found == expected).then_some(stored).ok_or(Error::DAMAGED)
}

/// Like [`Page::decode`], but does not parse a page that this round has written.
fn decode(stored: &StoredPage, level: u8, entries: &[u8], last_number: u64) -> Result<(Page, u64)> {
    match stored.summary {
        Some(summary) => Ok((Page::copy_of(level, entries), summary.elements)),
        None => Page::decode(level, entries, last_number),
    }
}
