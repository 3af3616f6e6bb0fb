//! Stores what a command has changed: its dirty pages, and its records for the journal.

use bytes::Bytes;
use ringfort_request::redis::keys::Pages;

use super::Pager;
use crate::buffer::EFFECT_BYTES;
use crate::collection::discards::Discards;
use crate::collection::fetching::fetching_in_any_order;
use crate::collection::journal::{DESCRIPTOR, Journal};
use crate::collection::page::Child;
use crate::collection::slots::{SLOT_BYTES, Slot, Status};
use crate::collection::stored::{self, Footprint, ROOT, checksum, part_number};
use crate::db::{Db, PageWrite};
use crate::error::{Error, Result};
use crate::guard::TreeGuard;
use crate::long;

/// A command keeps at most so many of its stored leaves in memory, and none that is larger than [`KEPT_BYTES_MAX`].
const KEPT_LEAVES_MAX: usize = 256;
const KEPT_BYTES_MAX: usize = 16 << 10;

/// The values that a command stores, each with its number.
type Writes = Vec<(u64, PageWrite)>;

impl Pager {
    /// Stores the changes. A tree of one page has no pages in the database: its entries are returned for the value of its key.
    /// `keeps_descriptor`: the tree gets a descriptor even without a journal, so that it can be [saved quietly](Self::save_quietly).
    pub(in crate::collection) fn save(
        &mut self,
        db: &mut Db<'_>,
        owner: &[u8],
        keeps_descriptor: bool,
    ) -> Result<(Option<Pages>, Vec<u8>)> {
        if self.get(ROOT)?.level == 0 {
            return Ok((None, self.dissolve(db)?));
        }
        if self.version.pages.is_none() || *self.owner != *owner {
            self.begin_change(db)?;
            // The earlier versions belong to another key.
            self.versions.clear();
            self.change(ROOT)?;
            self.owner = owner.into();
        } else if !self.command.is_changing {
            return Ok((self.version.pages, Vec::new()));
        }
        let new = || Pages { id: db.leader.random.next(), bytes: 0, checksum: 0 };
        let mut pages = self.version.pages.unwrap_or_else(new);
        let mut journal = self.store_pages(db, &mut pages)?;
        let has_descriptor = keeps_descriptor || !journal.is_empty();
        if has_descriptor {
            let mut stamps = (1..).map(|step| pages.checksum.wrapping_add(step));
            journal.stamp = stamps.find(|it| *it != journal.root_checksum).unwrap_or_default();
            pages.checksum = journal.stamp;
        } else {
            pages.checksum = journal.root_checksum;
        }
        self.finish(db, pages, has_descriptor.then_some(journal))?;
        Ok((Some(pages), Vec::new()))
    }

    /// Stores changes that no client can see, and deletes some segments of the journal. The tree needs a descriptor, and its owner keeps
    /// these `pages`. Returns by how many bytes the tree has grown.
    pub(in crate::collection) fn save_quietly(
        &mut self,
        db: &mut Db<'_>,
        segments: &[u64],
        pages: Pages,
    ) -> Result<i64> {
        self.command.freed.extend(segments);
        let mut changed = self.version.pages.unwrap_or(pages);
        let journal = self.store_pages(db, &mut changed)?;
        self.finish(db, pages, Some(journal))?;
        Ok(changed.bytes.wrapping_sub(pages.bytes).cast_signed())
    }

    /// Stores the dirty pages and the records, and corrects the size in `pages`. Returns the journal, which may be empty.
    fn store_pages(&mut self, db: &mut Db<'_>, pages: &mut Pages) -> Result<Journal> {
        let mut journal = self.version.journal.unwrap_or_default();
        if self.version.journal.is_none() {
            journal.root_checksum = pages.checksum;
        }
        let mut writes = Writes::new();
        if self.slots.dirty(ROOT).is_some() {
            journal.root_checksum = self.encode(db, ROOT, &mut writes)?.checksum;
        }
        self.write(db, pages, writes)?;
        journal.append(db, pages.id, &self.command.records)?;
        Ok(journal)
    }

    /// Stores or removes the descriptor, and adds the new version.
    fn finish(&mut self, db: &mut Db<'_>, pages: Pages, journal: Option<Journal>) -> Result<()> {
        let write = match (journal.as_ref().map(Journal::encode), self.version.journal) {
            (Some(value), None) => Some(PageWrite::New(value)),
            (Some(value), Some(_)) => Some(PageWrite::Changed(value)),
            (None, earlier) => earlier.map(|_| PageWrite::Removed),
        };
        write.map(|write| db.write_page((pages.id, DESCRIPTOR), &write)).transpose()?;
        (self.version.pages, self.version.journal) = (Some(pages), journal);
        self.versions.add(self.version);
        self.command.is_changing = false;
        Ok(())
    }

    /// Removes the pages of a tree that has only its root page, and returns the entries of that page.
    fn dissolve(&mut self, db: &mut Db<'_>) -> Result<Vec<u8>> {
        self.versions.clear();
        let root = self.free(db, ROOT).ok_or(Error::DAMAGED)?;
        // A journal can have thousands of segments. The sweeper deletes them, and finds them as long as the root page exists.
        let is_swept = self.version.journal.is_some() && db.leader.has(TreeGuard::JournalsAreSwept);
        if let Some(mut pages) = self.version.pages.filter(|_| !is_swept) {
            self.write(db, &mut pages, Writes::new())?;
        }
        Ok(root.into_bytes())
    }

    /// Deletes the freed pages, writes others, and corrects the size in `pages`.
    fn write(&mut self, db: &mut Db<'_>, pages: &mut Pages, writes: Writes) -> Result<()> {
        let mut freed = std::mem::take(&mut self.command.freed);
        if freed.len() > db.leader.limits.freed_pages_max
            && db.defers_removal(EFFECT_BYTES * freed.len())
        {
            let mut discards = Discards::new(db, pages.id)?;
            fetching_in_any_order(db, long::paced(std::mem::take(&mut freed)), |db, number| {
                pages.bytes = pages.bytes.saturating_sub(discards.add(db, *number)?);
                Ok(())
            })?;
            discards.flush(db)?;
        }
        let all = freed.into_iter().map(|number| (number, PageWrite::Removed)).chain(writes);
        fetching_in_any_order(db, long::paced(all), |db, (number, write)| {
            let [removed, added] = db.write_page((pages.id, *number), write)?;
            // The buffer counts the page from now on.
            self.release(db, usize::try_from(2 * added).map_or(0, |it| it + SLOT_BYTES));
            pages.bytes = pages.bytes.saturating_add(added).saturating_sub(removed);
            Ok(())
        })
    }

    /// Encodes a dirty page and the dirty pages below it. Returns the page's checksum and bits for its parent.
    fn encode(&mut self, db: &Db<'_>, number: u64, writes: &mut Writes) -> Result<Child> {
        long::pause_if_due();
        let mut slot = self.slots.swap(number, None).ok_or(Error::DAMAGED)?;
        let (page, is_leaf) = (&mut slot.page, |slot: &Slot| slot.page.level == 0);
        for index in 0..if page.level > 0 { page.len() } else { 0 } {
            let child = page.child(index);
            if child.checksum == Child::CHANGED
                && self.slots.dirty(child.number).is_some_and(|it| it.page.level < page.level)
            {
                let Child { checksum, behind, .. } = self.encode(db, child.number, writes)?;
                page.set_child(index, Child { checksum, behind, ..child });
            }
        }
        let (value, checksum) = self.encode_value(number, &slot);
        let is_kept =
            !is_leaf(&slot) || writes.len() < KEPT_LEAVES_MAX && value.len() <= KEPT_BYTES_MAX;
        slot.stored = plan_writes(db, (number, &slot), (value, checksum), writes);
        let behind = slot.page.behind();
        if is_kept {
            slot.page.shrink();
            (slot.status, slot.growth) = (Status::Clean, 0);
            self.slots.swap(number, Some(slot));
        }
        Ok(Child { checksum, behind, ..Child::default() })
    }

    /// The value of a page, with its checksum. The checksum of a root page identifies a version, so no other version may have it.
    fn encode_value(&mut self, number: u64, slot: &Slot) -> (Bytes, u32) {
        loop {
            let root = (number == ROOT).then_some((self.version.last_number, &*self.owner));
            let value = stored::encode(&slot.page, root);
            let checksum = checksum(&value);
            if number != ROOT || !self.versions.has_checksum(checksum) {
                return (value.into(), checksum);
            }
            self.version.last_number += 1;
        }
    }
}

/// Adds the writes that replace a stored page with this value and checksum. Returns what the database then has.
fn plan_writes(
    db: &Db<'_>,
    (number, Slot { page, stored, .. }): (u64, &Slot),
    (value, checksum): (Bytes, u32),
    writes: &mut Writes,
) -> Footprint {
    // A write-back does not know the limit of a value, so the parts of a page never grow.
    let part_bytes =
        db.value_bytes_max().min(if stored.parts > 1 { stored.len } else { usize::MAX });
    let mut footprint = Footprint { parts: 0, len: value.len().min(part_bytes), checksum };
    let mut add = |value: Bytes, may_be_unchanged: bool| {
        let write = match footprint.parts < stored.parts {
            true if may_be_unchanged => PageWrite::PerhapsChanged(value),
            true => PageWrite::Changed(value),
            false => PageWrite::New(value),
        };
        writes.push((part_number(number, footprint.parts), write));
        footprint.parts += 1;
    };
    if value.len() > part_bytes && page.level > 0 && db.leader.allows_journals {
        stored::divide(value, page, part_bytes).into_iter().for_each(|part| add(part, true));
    } else {
        add(value, checksum == stored.checksum);
    }
    let unused = (footprint.parts..stored.parts).map(|part| part_number(number, part));
    writes.extend(unused.map(|number| (number, PageWrite::Removed)));
    footprint
}
