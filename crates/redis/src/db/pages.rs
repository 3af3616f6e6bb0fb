//! The reads and writes of the pages of collections.

use bytes::Bytes;
use ringfort_request::redis::{Obstacle, Stored, keys};

use super::{Db, READ_WORK, WRITE_WORK};
use crate::buffer::{Origin, Write};
use crate::error::Result;

/// The id of a tree, and the number of one of its pages.
pub(crate) type PageId = (u64, u64);

/// What becomes of a page.
#[derive(Debug)]
pub(crate) enum PageWrite {
    /// The store lacks the page, so the write never waits for the disk.
    New(Bytes),
    Changed(Bytes),
    /// The page is written only if it has another value.
    PerhapsChanged(Bytes),
    Removed,
}

impl Db<'_> {
    pub(crate) fn get_page(&mut self, page: PageId) -> Result<Option<Bytes>> {
        self.probe_page(page)?;
        self.spend(READ_WORK)?;
        match self.written_page(page) {
            Some(value) => Ok(value),
            None => Ok(self.read_from_store()?.map(|stored| stored.value)),
        }
    }

    /// The state of a page that the round has written or removed.
    #[expect(clippy::option_option, reason = "a round can have removed the page")]
    pub(crate) fn written_page(&mut self, page: PageId) -> Option<Option<Bytes>> {
        self.select_page(page);
        self.buffer.get(&self.key).map(|slot| slot.value.clone())
    }

    pub(crate) fn has_written_page(&mut self, page: PageId) -> bool {
        self.select_page(page);
        self.buffer.get(&self.key).is_some()
    }

    /// Sets or removes a page, and returns its earlier and its new size, each with its key.
    pub(crate) fn write_page(&mut self, page: PageId, write: &PageWrite) -> Result<[u64; 2]> {
        let (value, compares) = match write {
            PageWrite::New(value) => return self.add_page(page, value),
            PageWrite::Changed(value) => (Some(value), false),
            PageWrite::PerhapsChanged(value) => (Some(value), true),
            PageWrite::Removed => (None, false),
        };
        self.probe_page(page)?;
        // The earlier pages would double the memory of a long program, so its worker makes the patches when it stages the effects.
        let patches = value.is_some_and(|value| self.may_patch(value)) && !self.is_long();
        let (mut earlier, mut base) = (self.written_page(page), None);
        if earlier.is_none() && (patches || compares) {
            base = self.read_from_store()?;
            self.release_read(base.as_ref().map_or(0, |base| base.value.len()));
            earlier = Some(base.as_ref().filter(|_| compares).map(|base| base.value.clone()));
        }
        if compares && earlier.flatten().as_ref() == value {
            return Ok([0; 2]);
        }
        let base = base.filter(|_| patches);
        let earlier = self.write_to_buffer(page_write(value, base))?;
        Ok(self.sizes([earlier, value.map(Bytes::len)]))
    }

    /// Counts a stored page as removed, although only the sweeper will delete it. Returns its size with its key.
    pub(crate) fn abandon_page(&mut self, page: PageId) -> Result<u64> {
        self.probe_page(page)?;
        self.spend(READ_WORK)?;
        self.select_page(page);
        let bytes = self.store.replaces(&self.key)?.map_or(0, |len| self.key.len() + len);
        self.buffer.totals.replaced += bytes;
        Ok(bytes as u64)
    }

    /// Begins to read a page from the disk. Returns whether the page is in memory.
    pub(crate) fn prefetch_page(&mut self, page: PageId) -> bool {
        self.select_page(page);
        self.prefetch_selected()
    }

    fn add_page(&mut self, page: PageId, value: &Bytes) -> Result<[u64; 2]> {
        let earlier = match self.has_written_page(page) {
            true => self.write_to_buffer(page_write(Some(value), None))?,
            false => {
                self.check_write(value.len())?;
                self.spend(WRITE_WORK + 2 * value.len() as u64)?;
                self.buffer.write(&self.key, page_write(Some(value), None), Origin::default());
                self.running.adds_pages = true;
                self.check_size(0).map(|()| None)?
            }
        };
        Ok(self.sizes([earlier, Some(value.len())]))
    }

    fn sizes(&self, lengths: [Option<usize>; 2]) -> [u64; 2] {
        lengths.map(|len| len.map_or(0, |len| (self.key.len() + len) as u64))
    }

    /// Meets an obstacle if a long program is probing, and would have to wait for this page.
    fn probe_page(&mut self, page: PageId) -> Result<()> {
        let is_ready = !self.running.is_probing || self.prefetch_page(page);
        if is_ready { Ok(()) } else { Err(Obstacle::Fetch.into()) }
    }

    fn select_page(&mut self, (id, number): PageId) {
        self.select(keys::INTERNAL, b"");
        keys::write_page_name(id, number, |bytes| self.key.extend_from_slice(bytes));
    }
}

fn page_write(value: Option<&Bytes>, base: Option<Stored>) -> Write {
    Write { value: value.cloned(), due: None, base, is_page: true }
}
