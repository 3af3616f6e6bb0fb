//! The pages of one tree that are in memory, and the memory that they take.

use hashbrown::HashTable;

use super::edit::Edit;
use super::page::Page;
use super::stored::{Footprint, ROOT};
use crate::error::{Error, Result};
use crate::long::Large;

/// The memory of a page, besides what the page allocates.
pub(super) const SLOT_BYTES: usize = size_of::<Slot>() + 32;
/// One step of eviction looks at so many buckets of the table.
const EVICTED_BUCKETS: usize = 256;

#[derive(Clone, Debug, Default)]
pub(super) struct Slot {
    pub(super) page: Page,
    pub(super) status: Status,
    pub(super) stored: Footprint,
    /// By how many bytes edits have made the page larger than the stored page.
    pub(super) growth: i64,
    /// The [epoch](super::versions::Versions::epoch) of the last edit. The undo log of that epoch needs the page.
    pub(super) edited: u64,
    /// Whether the page has been used since eviction last passed it.
    pub(super) is_used: bool,
}

/// How a page in memory differs from the stored page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Status {
    #[default]
    Clean,
    /// The journal has edits that the stored page lacks.
    Behind,
    /// Like `Behind`, but the page has not been read. These are its encoded edits.
    Unread(Vec<u8>),
    /// The current command will store the page.
    Dirty,
}

#[derive(Debug, Default)]
pub(super) struct Slots {
    table: Large<HashTable<(u64, Box<Slot>)>>,
    census: Census,
    /// The bucket at which eviction continues.
    hand: usize,
}

/// The sums over some slots.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Census {
    /// The memory of the pages that are not dirty. The current command counts the dirty pages.
    pub(super) bytes: usize,
    pub(super) behind: usize,
    pub(super) dirty: usize,
}

impl Slot {
    /// Applies an edit to the page, and turns the edit into its inverse.
    #[inline]
    pub(super) fn apply(&mut self, edit: &mut Edit) -> Result<()> {
        let len = |page: &Page| i64::try_from(page.bytes().len()).unwrap_or_default();
        let before = len(&self.page);
        edit.apply(&mut self.page).ok_or(Error::DAMAGED)?;
        self.growth += len(&self.page) - before;
        Ok(())
    }

    pub(super) fn is_behind(&self) -> bool {
        matches!(self.status, Status::Behind | Status::Unread(_))
    }

    #[inline]
    pub(super) fn census(&self) -> Census {
        let bytes = SLOT_BYTES + self.page.allocated_bytes();
        match &self.status {
            Status::Clean => Census { bytes, behind: 0, dirty: 0 },
            Status::Behind => Census { bytes, behind: 1, dirty: 0 },
            Status::Unread(edits) => {
                Census { bytes: bytes + edits.capacity(), behind: 1, dirty: 0 }
            }
            Status::Dirty => Census { bytes: 0, behind: 0, dirty: 1 },
        }
    }

    /// Whether the page can be read again from the database, and the undo log of this epoch does not need the page.
    pub(super) fn is_disposable(&self, number: u64, epoch: u64) -> bool {
        number != ROOT && self.status == Status::Clean && self.edited != epoch
    }
}

impl Slots {
    pub(super) fn len(&self) -> usize {
        self.table.len()
    }

    pub(super) fn census(&self) -> Census {
        Census { bytes: self.census.bytes + self.table.allocation_size(), ..self.census }
    }

    #[inline]
    pub(super) fn get(&self, number: u64) -> Option<&Slot> {
        self.table.find(hash(number), |it| it.0 == number).map(|it| &*it.1)
    }

    /// Marks a page that has been read as used, and returns its place for [`Self::at`].
    #[inline]
    pub(super) fn touch(&mut self, number: u64) -> Option<usize> {
        let bucket = self.table.find_bucket_index(hash(number), |it| it.0 == number)?;
        let (_, slot) = self.table.get_bucket_mut(bucket)?;
        slot.is_used = true;
        (!matches!(slot.status, Status::Unread(_))).then_some(bucket)
    }

    #[inline]
    pub(super) fn at(&self, bucket: usize) -> Option<&Slot> {
        self.table.get_bucket(bucket).map(|it| &*it.1)
    }

    /// A page that is dirty.
    pub(super) fn dirty(&mut self, number: u64) -> Option<&mut Slot> {
        let slot = self.table.find_mut(hash(number), |it| it.0 == number).map(|it| &mut *it.1);
        slot.filter(|slot| slot.status == Status::Dirty)
    }

    #[inline]
    pub(super) fn update<T>(
        &mut self,
        number: u64,
        change: impl FnOnce(&mut Slot) -> T,
    ) -> Result<T> {
        let (_, slot) =
            self.table.find_mut(hash(number), |it| it.0 == number).ok_or(Error::DAMAGED)?;
        let (before, result) = (slot.census(), change(slot));
        self.census.replace(before, slot.census());
        Ok(result)
    }

    /// Sets or removes a slot, and returns the earlier slot.
    pub(super) fn swap(&mut self, number: u64, slot: Option<Box<Slot>>) -> Option<Box<Slot>> {
        let found = self.table.find_entry(hash(number), |it| it.0 == number).ok();
        let earlier = found.map(|entry| entry.remove().0.1);
        let [before, after] =
            [&earlier, &slot].map(|it| it.as_deref().map_or_default(Slot::census));
        self.census.replace(before, after);
        if let Some(slot) = slot {
            self.table.insert_unique(hash(number), (number, slot), |it| hash(it.0));
        }
        earlier
    }

    /// Notes a record of the journal, for a page that has not been read.
    pub(super) fn note(&mut self, number: u64, edit: Option<&[u8]>) {
        let Some(edit) = edit else { return drop(self.swap(number, None)) };
        let add = |slot: &mut Slot| {
            if let Status::Unread(edits) = &mut slot.status {
                edits.extend_from_slice(edit);
            }
        };
        if self.update(number, add).is_err() {
            let slot = Slot { status: Status::Unread(edit.to_vec()), ..Slot::default() };
            self.swap(number, Some(Box::new(slot)));
        }
    }

    /// Makes the slot of a page that has just been read, with the edits that were noted for that page.
    pub(super) fn complete(&self, number: u64, page: Page, stored: Footprint) -> Result<Box<Slot>> {
        let mut slot = Box::new(Slot { page, stored, ..Slot::default() });
        if let Some(Slot { status: Status::Unread(edits), .. }) = self.get(number) {
            let mut rest = &edits[..];
            while let Some(mut edit) = Edit::read(&mut rest) {
                slot.apply(&mut edit)?;
            }
            slot.status = Status::Behind;
        }
        Ok(slot)
    }

    /// Drops some disposable pages. Unless that `is_urgent`, the pages that have been used lately stay.
    pub(super) fn evict(&mut self, epoch: u64, is_urgent: bool) {
        for _ in 0..EVICTED_BUCKETS.min(self.table.num_buckets()) {
            self.hand = (self.hand + 1) % self.table.num_buckets();
            if let Some((number, slot)) = self.table.get_bucket_mut(self.hand)
                && (!std::mem::take(&mut slot.is_used) || is_urgent)
                && slot.is_disposable(*number, epoch)
            {
                let number = *number;
                self.swap(number, None);
            }
        }
        if self.table.len() < self.table.num_buckets() / 8 {
            self.table.shrink_to_fit(|it| hash(it.0));
        }
    }
}

impl Census {
    #[inline]
    fn replace(&mut self, before: Self, after: Self) {
        self.bytes = self.bytes + after.bytes - before.bytes;
        self.behind = self.behind + after.behind - before.behind;
        self.dirty = self.dirty + after.dirty - before.dirty;
    }
}

/// Clients do not choose the numbers of pages, so the hash needs no secret.
#[inline]
fn hash(number: u64) -> u64 {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}
