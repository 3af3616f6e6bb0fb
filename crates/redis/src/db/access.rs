//! The reads, writes and listings of a [`Db`]: each selects a Ringfort key, and then looks in the buffer and in the store.

use std::collections::BTreeSet;

use bytes::Bytes;
use ringfort_request::redis::{Events, Listing, Obstacle, Stored, keys};
use ringfort_types::Version;

use super::{Db, Entry, GUESSES_MAX, LIST_WORK, READ_WORK, WRITE_WORK};
use crate::buffer::{Edits, Origin, Write};
use crate::error::{Error, Result, shown};

impl Db<'_> {
    #[inline]
    pub(super) fn select(&mut self, separator: u8, name: &[u8]) {
        self.search = None;
        self.key.truncate(self.tag_len + 1);
        self.key[self.tag_len] = separator;
        self.key.extend_from_slice(name);
    }

    pub(super) fn select_name(&mut self, name: &[u8], is_write: bool) -> Result<()> {
        if name.len() > keys::NAME_BYTES_MAX {
            let limit = keys::NAME_BYTES_MAX;
            return Err(format!("ERR a key or channel may have at most {limit} bytes").into());
        }
        let is_selected = is_write
            && self.search.is_some()
            && self.key[self.tag_len..].split_first() == Some((&keys::NAMES, name));
        if !is_selected {
            self.select(keys::NAMES, name);
        }
        if self.is_granted(is_write) { Ok(()) } else { Err(self.denied(is_write)) }
    }

    #[cold]
    fn denied(&self, is_write: bool) -> Error {
        let (verb, key) = (if is_write { "write" } else { "read" }, shown(&self.key));
        Error::Denied(format!("NOPERM this user lacks the permission {verb} on '{key}'"))
    }

    /// Begins to read the key from the disk. Returns whether the key is in memory.
    pub(super) fn prefetch_selected(&mut self) -> bool {
        self.buffer.get(&self.key).is_some() || self.store.prefetch(&self.key)
    }

    #[inline]
    pub(super) fn is_granted(&self, is_write: bool) -> bool {
        self.request.grants.as_ref().is_none_or(|grants| {
            let prefixes = if is_write { &grants.write } else { &grants.read };
            prefixes.iter().any(|prefix| self.key.starts_with(prefix))
        })
    }

    #[inline]
    pub(super) fn read(&mut self) -> Result<Option<Entry>> {
        let Some((mut entry, edits)) = self.read_unedited(true)? else { return Ok(None) };
        if let Some(edits) = edits {
            self.count_read(edits.len)?;
            entry.stored = edits.read(&entry.stored, 0..edits.len);
        }
        Ok(Some(entry))
    }

    /// Reads a key, with the edits that its value lacks. A stored value counts as read if the caller `needs_all` of it.
    #[inline(always)]
    pub(super) fn read_unedited(
        &mut self,
        needs_all: bool,
    ) -> Result<Option<(Entry, Option<Edits>)>> {
        self.spend(READ_WORK)?;
        let slot = match self.request.is_write() {
            true => {
                let (search, slot) = self.buffer.search(&self.key, None);
                self.search = Some(search);
                slot
            }
            false => self.buffer.get(&self.key),
        };
        if let Some(slot) = slot {
            let entry = slot.value.clone().map(|stored| Entry { stored, due: slot.due });
            return Ok(entry.map(|entry| (entry, slot.edits().cloned())));
        }
        let stored = if needs_all { self.read_from_store()? } else { self.share_from_store()? };
        let Some(stored) = stored else { return Ok(None) };
        if self.may_patch(&stored.value) && self.key[self.tag_len] == keys::NAMES {
            self.running.last_read = Some((self.key.clone(), stored.clone()));
        }
        Ok(Some((Entry { stored: stored.value, due: stored.due }, None)))
    }

    #[inline]
    pub(super) fn read_from_store(&mut self) -> Result<Option<Stored>> {
        let stored = self.store.get(&self.key);
        let Some(stored) = self.guess_if_fetching(stored)? else { return Ok(None) };
        self.count_read(stored.value.len())?;
        Ok(Some(stored))
    }

    /// Like [`Self::read_from_store`], for a command that neither passes over the value nor keeps it.
    fn share_from_store(&mut self) -> Result<Option<Stored>> {
        let stored = self.store.get(&self.key);
        let stored = self.guess_if_fetching(stored)?;
        self.count_copy(stored.as_ref()).map(|()| stored)
    }

    #[inline]
    pub(super) fn count_read(&mut self, len: usize) -> Result<()> {
        self.spend(len as u64 / 4)?;
        self.running.read_bytes += len;
        if self.running.read_bytes > 2 * self.program_bytes_max() {
            return Err(self.too_large());
        }
        Ok(())
    }

    /// Counts the work of the last read, if the store could not share the value.
    fn count_copy(&mut self, stored: Option<&Stored>) -> Result<()> {
        let copied = stored.filter(|_| self.store.has_copied());
        self.spend(copied.map_or(0, |stored| stored.value.len() as u64 / 4))
    }

    /// Whether a change of this stored value may be logged as a patch.
    pub(super) fn may_patch(&self, value: &[u8]) -> bool {
        value.len() >= self.leader.limits.patched_bytes_min && self.request.is_write()
    }

    /// Lets a program go on as if a key that is not in memory were absent. The program is undone in the end, but the disk then reads
    /// many of its keys at once, also keys that a script computes.
    pub(super) fn guess_if_fetching<T>(
        &mut self,
        read: std::result::Result<Option<T>, Obstacle>,
    ) -> Result<Option<T>> {
        let is_name = self.key[self.tag_len] == keys::NAMES;
        match read {
            Err(Obstacle::Fetch) if is_name && self.guess() => Ok(None),
            read => Ok(read?),
        }
    }

    /// Counts a guess, and returns whether the program may go on.
    pub(crate) fn guess(&mut self) -> bool {
        self.running.guesses += 1;
        self.running.guesses < GUESSES_MAX
    }

    /// The result of a program, unless the program has guessed.
    pub(crate) fn unless_guessed<T>(&self, result: Result<T>) -> Result<T> {
        let has_failed = matches!(result, Err(Error::Obstacle(Obstacle::Failure)));
        if self.running.guesses == 0 || has_failed { result } else { Err(Obstacle::Fetch.into()) }
    }

    /// Also returns whether the key is a stream.
    pub(super) fn stored_version(&mut self) -> Result<(Version, bool)> {
        let stored = self.store.get(&self.key)?;
        self.count_copy(stored.as_ref()).and_then(|()| self.spend(READ_WORK))?;
        let head = stored.as_ref().and_then(|stored| keys::CollectionHead::decode(&stored.value));
        let is_stream = head.is_some_and(|(head, _)| head.kind == keys::Kind::Stream);
        Ok((stored.map_or(Version::ABSENT, |stored| stored.version), is_stream))
    }

    #[inline]
    pub(super) fn put_edited(
        &mut self,
        name: &[u8],
        base: Entry,
        edits: Option<Edits>,
    ) -> Result<()> {
        self.select_name(name, true)?;
        let write = self.write_of(Some(base));
        match self.write_edited(write, edits)? {
            Some(_) => Ok(()),
            None => self.notify(Events::NEW, "new", name),
        }
    }

    /// Returns the length of the earlier value.
    #[inline]
    pub(super) fn write(&mut self, entry: Option<Entry>) -> Result<Option<usize>> {
        let write = self.write_of(entry);
        self.write_to_buffer(write)
    }

    #[inline]
    fn write_of(&mut self, entry: Option<Entry>) -> Write {
        let base =
            self.running.last_read.take_if(|(key, _)| *key == self.key).map(|(_, base)| base);
        let (value, due) = entry.map_or((None, None), |entry| (Some(entry.stored), entry.due));
        Write { value, due, base, is_page: false }
    }

    /// Returns the length of the earlier value.
    #[inline]
    pub(super) fn write_to_buffer(&mut self, write: Write) -> Result<Option<usize>> {
        self.write_edited(write, None)
    }

    /// Like [`Self::write_to_buffer`], for a value that may be only the base of edits. The command counts the work of its own edits.
    fn write_edited(&mut self, write: Write, edits: Option<Edits>) -> Result<Option<usize>> {
        let len = edits.as_ref().map_or(write.value.as_ref().map_or(0, Bytes::len), |it| it.len);
        // A trial goes on after the removal of an absent key.
        if !self.request.is_trial {
            self.check_write(len)?;
        }
        let (search, slot) = self.buffer.search(&self.key, self.search);
        let (earlier, origin, (work, copied)) = match slot {
            Some(slot) => (slot.value_len(), Origin::of(slot), (READ_WORK, len / 4)),
            None => {
                let stored_len = self.store.replaces(&self.key);
                let stored_len = self.guess_if_fetching(stored_len)?;
                let copied = if write.base.is_some() { len } else { 2 * len };
                (stored_len, Origin::in_store(stored_len), (WRITE_WORK, copied))
            }
        };
        // Edits cost only what they add to the value.
        let bytes =
            if edits.is_some() { 2 * len.saturating_sub(earlier.unwrap_or(0)) } else { copied };
        self.spend(work + bytes as u64)?;
        if earlier.is_some() || write.value.is_some() {
            if self.request.is_trial {
                return Err(Obstacle::Write.into());
            }
            self.buffer.write_found(search, &self.key, write, origin);
            if let Some(edits) = edits {
                self.buffer.edit(&self.key, edits, self.store.patches_in_place(&self.key, len));
            }
        }
        self.check_size(0).map(|()| earlier)
    }

    #[inline]
    pub(crate) fn check_write(&self, len: usize) -> Result<()> {
        if !self.request.is_write() {
            return Err(match self.request.is_trial {
                true => Obstacle::Write.into(),
                false => Error::of("ERR a request that only reads cannot write"),
            });
        }
        let limit = self.value_bytes_max();
        match len <= limit {
            true => Ok(()),
            false => Err(format!(
                "ERR a string, element or message may have at most {limit} bytes (limits.max_value_bytes)"
            )
            .into()),
        }
    }

    pub(super) fn list(
        &mut self,
        separator: u8,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Listing> {
        if prefix.len() > keys::NAME_BYTES_MAX {
            return Ok(Listing::default());
        }
        let after = after.map(|after| [&self.key[..self.tag_len], &[separator], after].concat());
        self.select(separator, prefix);
        let listing = self.store.list(&self.key, after.as_deref(), limit)?;
        let (mut end, mut examined) = (listing.resume_after, listing.keys.len());
        let mut found = BTreeSet::from_iter(listing.keys);
        for (passed, (key, exists)) in self.buffer.keys(&self.key, after.as_deref()).enumerate() {
            if end.as_ref().is_some_and(|end| key > end) {
                break;
            }
            // A long program may have written millions of keys.
            if passed == limit.max(1024) {
                found.retain(|it| it <= key);
                end = Some(key.clone());
            }
            examined += 1;
            if exists {
                found.insert(key.clone());
            } else {
                found.remove(key);
            }
        }
        let examined = if end.is_some() { examined.max(limit.min(1024)) } else { examined };
        self.spend(4 * READ_WORK + LIST_WORK * examined as u64)?;
        let name = |key: Bytes| key.slice(self.tag_len + 1..);
        Ok(Listing { keys: found.into_iter().map(name).collect(), resume_after: end.map(name) })
    }
}
