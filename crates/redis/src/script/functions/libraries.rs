//! The stored libraries: one key with their index, and one key for each text. `docs/formats/redis.md` describes the bytes.
//!
//! A restore or another API can change single keys, so each text is verified against the index.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message;
use ringfort_request::redis::{
    FoundLibraries, LIBRARY_INDEX_BYTES_MAX, LIBRARY_TEXT_BYTES_MAX, Library, LibraryEntry,
    LibraryIndex,
};

use crate::db::Db;
use crate::error::{Error, Result, shown};
use crate::reply::Reply;
use crate::revocation;
use crate::script::source::{self, Digest};

/// The internal name of the index, with which the names of the texts begin too.
const INDEX: &[u8] = b"f";
/// The estimated time to decode and search one byte of the index, in nanoseconds.
const INDEX_WORK: u64 = 20;
const DAMAGED: Error = Error::of(
    "ERR the libraries are damaged, because their keys were changed through another API: send FUNCTION FLUSH, and load the libraries again",
);

/// The index, by the names of the libraries.
pub(super) struct Libraries(BTreeMap<Bytes, LibraryEntry>);

impl Libraries {
    pub(super) fn read(db: &mut Db<'_>) -> Result<Self> {
        let Some(stored) = db.get_internal(INDEX)? else { return Ok(Self(BTreeMap::new())) };
        db.spend(INDEX_WORK * stored.len() as u64)?;
        let (stamp, content) = stored.split_at_checked(size_of::<Digest>()).ok_or(DAMAGED)?;
        let index = LibraryIndex::decode(stored.slice_ref(content)).map_err(|_| DAMAGED)?;
        let this = Self(index.libraries.into_iter().map(|it| (it.name.clone(), it)).collect());
        let is_sound = stamp == source::digest(content) && this.fits(content.len());
        is_sound.then_some(this).ok_or(DAMAGED)
    }

    pub(super) fn get(&self, name: &[u8]) -> Option<&LibraryEntry> {
        self.0.get(name)
    }

    pub(super) fn into_entries(self) -> impl Iterator<Item = LibraryEntry> {
        self.0.into_values()
    }

    /// Whether a library is stored with exactly this text.
    pub(super) fn has(
        &self,
        db: &mut Db<'_>,
        name: &[u8],
        (digest, text): (&Digest, &Bytes),
    ) -> Result<bool> {
        Ok(self.get(name).is_some_and(|entry| entry.digest == digest[..])
            && db.get_internal(&text_name(name))?.as_ref() == Some(text))
    }

    /// Adds or replaces a library.
    pub(super) fn put(mut self, db: &mut Db<'_>, entry: LibraryEntry, text: &Bytes) -> Result<()> {
        let replaces = self.0.remove(&entry.name).is_some();
        let mut names = BTreeSet::new();
        for function in self.0.values().chain([&entry]).flat_map(|it| &it.functions) {
            if !names.insert(function.name.to_ascii_lowercase()) {
                return Err(format!("ERR Function {} already exists", shown(&function.name)).into());
            }
        }
        db.set_internal(&text_name(&entry.name), Some(text.clone()))?;
        self.0.insert(entry.name.clone(), entry);
        self.write(db)?;
        db.running.replaces_library |= replaces;
        Ok(())
    }

    pub(super) fn remove(mut self, db: &mut Db<'_>, name: &[u8]) -> Result<()> {
        self.0.remove(name).ok_or(Error::of("ERR Library not found"))?;
        db.set_internal(&text_name(name), None)?;
        db.running.replaces_library = true;
        self.write(db)
    }

    fn write(self, db: &mut Db<'_>) -> Result<()> {
        let index = LibraryIndex { libraries: self.0.values().cloned().collect() }.encode_to_vec();
        if !self.fits(index.len()) {
            let [texts, index] = [LIBRARY_TEXT_BYTES_MAX, LIBRARY_INDEX_BYTES_MAX];
            return Err(format!(
                "ERR all libraries together may have {texts} bytes of text, and {index} bytes of names and descriptions: remove a library with FUNCTION DELETE"
            )
            .into());
        }
        let stored = (!index.is_empty()).then(|| [&source::digest(&index), &index[..]].concat());
        db.set_internal(INDEX, stored.map(Bytes::from)).map(drop)
    }

    fn fits(&self, index_bytes: usize) -> bool {
        let texts = self.0.values().map(|it| it.text_bytes).fold(0, u64::saturating_add);
        texts <= LIBRARY_TEXT_BYTES_MAX as u64 && index_bytes <= LIBRARY_INDEX_BYTES_MAX
    }
}

/// Finds the libraries with these functions, whose names are in lower case. That takes two reads if the caller knows the present stamp.
pub(super) fn look_up(db: &mut Db<'_>, known: &[u8], names: &[Bytes]) -> Result<Reply> {
    let stored = db.get_internal(INDEX)?.unwrap_or_default();
    let stamp = stored.slice(..stored.len().min(size_of::<Digest>()));
    let is_revoking = revocation::is_under_way(db)?;
    let mut found = FoundLibraries { stamp, libraries: Vec::new(), is_revoking };
    if found.stamp != known {
        let names = BTreeSet::from_iter(names.iter().map(|name| &name[..]));
        let own_names = |entry: &LibraryEntry| {
            Vec::from_iter(entry.functions.iter().map(|it| it.name.to_ascii_lowercase()))
        };
        let is_wanted = |it: &LibraryEntry| own_names(it).iter().any(|it| names.contains(&it[..]));
        let entries = Vec::from_iter(Libraries::read(db)?.into_entries().filter(is_wanted));
        for (entry, text) in entries.iter().zip(texts(db, &entries)?) {
            let functions = own_names(entry).join(&b' ').into();
            found.libraries.push(Library { digest: entry.digest.clone(), text, functions });
        }
    }
    Ok(Reply::bulk(found.encode_to_vec()))
}

pub(super) fn texts(db: &mut Db<'_>, entries: &[LibraryEntry]) -> Result<Vec<Bytes>> {
    for entry in entries {
        db.prefetch_internal(&text_name(&entry.name));
    }
    let read = |entry: &LibraryEntry| {
        let text = db.get_internal(&text_name(&entry.name))?.unwrap_or_default();
        db.spend((source::DIGEST_WORK * text.len()) as u64)?;
        let is_sound =
            text.len() as u64 == entry.text_bytes && entry.digest == source::digest(&text)[..];
        is_sound.then_some(text).ok_or(DAMAGED)
    };
    entries.iter().map(read).collect()
}

/// Removes every key, also of damaged libraries.
pub(super) fn flush(db: &mut Db<'_>) -> Result<()> {
    let mut after = None;
    loop {
        let listing = db.internal_names(INDEX, after.as_deref(), 1024)?;
        for name in &listing.keys {
            db.prefetch_internal(name);
        }
        listing.keys.iter().try_for_each(|name| db.set_internal(name, None).map(drop))?;
        db.running.replaces_library |= !listing.keys.is_empty();
        after = listing.resume_after;
        if after.is_none() {
            return Ok(());
        }
    }
}

fn text_name(library: &[u8]) -> Vec<u8> {
    [INDEX, b"/", library].concat()
}
