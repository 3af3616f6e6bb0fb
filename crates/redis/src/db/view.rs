//! Reads and changes of a key that cost only as much as the bytes that they touch, however large the value is.

use std::ops::Range;

use bytes::Bytes;
use ringfort_request::redis::keys::{CollectionHead, Kind, MARKER};
use ringfort_types::ShardTime;

use super::{Db, Entry};
use crate::buffer::Edits;
use crate::error::{Error, Result};

/// A string up to this size is cheaper to copy than to edit.
const COPIED_BYTES_MAX: usize = 1024;

/// A key that shares its value with the store or the buffer. Changes take effect with [`Db::put_view`].
#[derive(Clone, Debug)]
pub(crate) struct View {
    /// The stored value before the edits, which has the same type.
    base: Entry,
    edits: Edits,
}

impl Default for View {
    /// An empty string without a deadline.
    fn default() -> Self {
        Self::new(Entry { stored: Bytes::new(), due: None }, None)
    }
}

impl View {
    fn new(base: Entry, edits: Option<Edits>) -> Self {
        Self { edits: edits.unwrap_or_else(|| Edits::new(&base.stored)), base }
    }

    pub(crate) fn due(&self) -> Option<ShardTime> {
        self.base.due
    }

    pub(crate) fn with_due(mut self, due: Option<ShardTime>) -> Self {
        self.base.due = due;
        self
    }

    pub(crate) fn kind(&self) -> Result<Kind> {
        self.base.kind()
    }

    /// `None`: the key is no collection.
    pub(crate) fn collection(&self) -> Option<CollectionHead> {
        CollectionHead::decode(&self.base.stored).map(|(head, _)| head)
    }

    /// The length of the value as it is stored.
    pub(crate) fn stored_len(&self) -> usize {
        self.edits.len
    }
}

/// The bytes of a string, which [`Db::view_string`] has returned.
impl View {
    pub(crate) fn len(&self) -> usize {
        self.edits.len - self.start()
    }

    /// A part that lies within the string.
    pub(crate) fn read(&self, Range { start, end }: Range<usize>) -> Bytes {
        self.edits.read(&self.base.stored, self.start() + start..self.start() + end)
    }

    /// Fills `out` with the bytes at an offset. Zeros follow the string.
    pub(crate) fn copy_to(&self, offset: usize, out: &mut [u8]) {
        self.edits.copy_to(&self.base.stored, self.start() + offset, out);
    }

    /// Overwrites the bytes at an offset. A shorter string is first extended with zeros.
    pub(crate) fn write(&mut self, offset: usize, bytes: &[u8]) {
        self.edits.write(&self.base.stored, self.start() + offset, bytes);
    }

    /// The place of the string in the stored value, which is after the escape of a string that begins with the marker.
    fn start(&self) -> usize {
        if self.base.stored.starts_with(MARKER) { MARKER.len() + 1 } else { 0 }
    }

    /// Whether the edited string still needs an escape exactly if its base has one.
    fn keeps_start(&self) -> bool {
        let mut first = [0; MARKER.len()];
        self.copy_to(0, &mut first);
        (first == *MARKER) == (self.start() > 0)
    }
}

impl Db<'_> {
    /// Like [`Self::get`], for a command that needs only a part of the value. The command has to count the work for that part.
    pub(crate) fn view(&mut self, name: &[u8]) -> Result<Option<View>> {
        self.select_name(name, false)?;
        let found = self.read_unedited(false)?;
        self.count_hit(found.is_some());
        Ok(found.map(|(base, edits)| View::new(base, edits)))
    }

    /// Like [`Self::view`], for a key that has to be a string.
    pub(crate) fn view_string(&mut self, name: &[u8]) -> Result<Option<View>> {
        match self.view(name)? {
            Some(view) if view.kind()? != Kind::String => Err(Error::WRONG_TYPE),
            view => Ok(view),
        }
    }

    /// Reads a part of a string for a reply, and counts that part.
    pub(crate) fn read_part(&mut self, view: &View, range: Range<usize>) -> Result<Bytes> {
        self.count_read(range.len()).map(|()| view.read(range))
    }

    /// Sets a key to a view that the current command has taken of that key.
    pub(crate) fn put_view(&mut self, name: &[u8], view: View) -> Result<()> {
        if view.kind() != Ok(Kind::String) {
            return self.put(name, view.base);
        }
        // The copy of a string that has doubled costs no more than its growth, and later reads can share that copy.
        let has_doubled = view.stored_len() > 2 * view.base.stored.len();
        if view.stored_len() <= COPIED_BYTES_MAX || has_doubled || !view.keeps_start() {
            // Another API may have stored an escape that the string does not need. A new deadline must not remove that escape.
            let is_edited =
                view.edits.covered_bytes > 0 || view.stored_len() != view.base.stored.len();
            let edited = is_edited.then(|| Entry::of_string(view.read(0..view.len()), view.due()));
            return self.put(name, edited.unwrap_or(view.base));
        }
        self.put_edited(name, view.base, Some(view.edits))
    }
}
