//! The reads and writes of the pages of collections.

use bytes::Bytes;
use ringfort_request::redis::{Obstacle, Stored, keys};
use ringfort_types::Version;

use super::{Db, READ_WORK, WRITE_WORK};
use crate::buffer::{Origin, Summary, Write};
use crate::error::{Error, Result};

/// The id of a tree, and the number of one of its pages.
pub(crate) type PageId = (u64, u64);

/// A page as the database has it.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoredPage {
    pub(crate) value: Bytes,
    /// Is present if an earlier command of the round has written the page.
    pub(crate) summary: Option<Summary>,
    /// The version in the store, if a change of the page may become a patch.
    version: Option<Version>,
}

impl StoredPage {
    /// The write that replaces this page.
    pub(crate) fn replaced_by(self, value: Bytes, summary: Summary) -> Write {
        let base = self.version.map(|version| Stored { version, due: None, value: self.value });
        Write { value: Some(value), due: None, base, summary: Some(summary) }
    }
}

impl Db<'_> {
    /// Reads a page that has to exist.
    pub(crate) fn get_page(&mut self, page: PageId) -> Result<StoredPage> {
        self.probe_page(page)?;
        self.select_page(page);
        self.spend(READ_WORK)?;
        if let Some(slot) = self.buffer.get(&self.key) {
            let value = slot.value.clone().ok_or(Error::DAMAGED)?;
            return Ok(StoredPage { value, summary: slot.summary, version: None });
        }
        let Stored { version, value, .. } = self.read_from_store()?.ok_or(Error::DAMAGED)?;
        // The earlier pages would double the memory of a long program.
        let version = (self.may_patch(&value) && !self.is_long()).then_some(version);
        Ok(StoredPage { value, summary: None, version })
    }

    /// Sets or removes a page, and returns its earlier and its new size, each with its key. A page that `is_new` never waits for the disk.
    pub(crate) fn write_page(
        &mut self,
        page: PageId,
        write: Write,
        is_new: bool,
    ) -> Result<[u64; 2]> {
        self.select_page(page);
        let new = write.value.as_ref().map(Bytes::len);
        let earlier = match new.filter(|_| is_new) {
            Some(len) => {
                self.check_write(len)?;
                self.spend(WRITE_WORK + 2 * len as u64)?;
                self.buffer.write(&self.key, write, Origin::default());
                self.running.adds_pages = true;
                self.check_size(0).map(|()| None)?
            }
            None => self.write_to_buffer(write)?,
        };
        Ok([earlier, new].map(|len| len.map_or(0, |len| (self.key.len() + len) as u64)))
    }

    /// Begins to read a page from the disk. Returns whether the page is in memory.
    pub(crate) fn prefetch_page(&mut self, page: PageId) -> bool {
        self.select_page(page);
        self.prefetch_selected()
    }

    /// Meets an obstacle if a long program is probing, and would have to wait for this page.
    pub(crate) fn probe_page(&mut self, page: PageId) -> Result<()> {
        let is_ready = !self.running.is_probing || self.prefetch_page(page);
        if is_ready { Ok(()) } else { Err(Obstacle::Fetch.into()) }
    }

    fn select_page(&mut self, (id, number): PageId) {
        self.select(keys::INTERNAL, b"");
        keys::write_page_name(id, number, |bytes| self.key.extend_from_slice(bytes));
    }
}
