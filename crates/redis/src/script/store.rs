//! The scripts of a database, in its internal keys. `docs/formats/redis.md` describes the bytes.
//!
//! A ring of slots records the order in which the scripts were stored. Other APIs can change all these keys, so none is trusted.

use bytes::{Buf, Bytes};
use ringfort_request::redis::keys::SCRIPTS;

use super::source::{self, Digest};
use crate::db::Db;
use crate::error::Result;

const SCRIPTS_MAX: u64 = 1000;
const BYTES_MAX: u64 = 8 << 20;

/// How a script was stored. Each origin has its own ring, because some clients never send a loaded script again.
#[derive(Clone, Copy)]
#[repr(u8)]
pub(super) enum Origin {
    Load = b'l',
    Eval = b'e',
}

/// The value under a digest, which may not be the script with that digest.
pub(super) fn get(db: &mut Db<'_>, digest: &Digest) -> Result<Option<Bytes>> {
    let loaded = db.get_internal(&name(Origin::Load, digest))?;
    if loaded.is_some() { Ok(loaded) } else { db.get_internal(&name(Origin::Eval, digest)) }
}

pub(super) fn get_verified(db: &mut Db<'_>, digest: &Digest) -> Result<Option<Bytes>> {
    for origin in [Origin::Load, Origin::Eval] {
        let text = db.get_internal(&name(origin, digest))?;
        let Some(text) = text.filter(|text| text.len() <= source::BYTES_MAX) else { continue };
        db.spend((source::DIGEST_WORK * text.len()) as u64)?;
        if source::digest(&text) == *digest {
            return Ok(Some(text));
        }
    }
    Ok(None)
}

/// Stores a script, and drops the oldest scripts beyond the limits. Returns whether the script is new.
pub(super) fn put(db: &mut Db<'_>, origin: Origin, digest: &Digest, text: &Bytes) -> Result<bool> {
    if db.get_internal(&name(origin, digest))?.as_ref() == Some(text) {
        return Ok(false);
    }
    let mut head = db.get_internal(&name(origin, b""))?.unwrap_or_default();
    let [mut first, mut count, mut bytes] = [SCRIPTS_MAX, SCRIPTS_MAX, BYTES_MAX]
        .map(|limit| head.try_get_u64_le().unwrap_or_default().min(limit));
    let len = text.len() as u64;
    while count == SCRIPTS_MAX || count > 0 && bytes + len > BYTES_MAX {
        bytes = bytes.saturating_sub(clear_slot(db, origin, first)?);
        (first, count) = ((first + 1) % SCRIPTS_MAX, count - 1);
    }
    // The slot is still in use if the head was lost.
    clear_slot(db, origin, first + count)?;
    let head = [first, count + 1, if count == 0 { len } else { bytes + len }];
    db.set_internal(&name(origin, b""), Some(head.map(u64::to_le_bytes).concat().into()))?;
    db.set_internal(
        &slot(origin, first + count),
        Some([&len.to_le_bytes()[..], digest].concat().into()),
    )?;
    db.set_internal(&name(origin, digest), Some(text.clone())).map(|_| true)
}

pub(super) fn flush(db: &mut Db<'_>) -> Result<()> {
    let mut after = None;
    loop {
        let listing = db.internal_names(&[SCRIPTS], after.as_deref(), 1024)?;
        for name in &listing.keys {
            db.prefetch_internal(name);
        }
        listing.keys.iter().try_for_each(|name| db.set_internal(name, None).map(drop))?;
        after = listing.resume_after;
        if after.is_none() {
            return Ok(());
        }
    }
}

/// Removes a slot and its script, and returns the script's length.
fn clear_slot(db: &mut Db<'_>, origin: Origin, number: u64) -> Result<u64> {
    let Some(mut value) = db.get_internal(&slot(origin, number))? else { return Ok(0) };
    let len = value.try_get_u64_le().unwrap_or_default();
    if let Ok(digest) = Digest::try_from(&value[..]) {
        db.set_internal(&name(origin, &digest), None)?;
    }
    db.set_internal(&slot(origin, number), None).map(|_| len)
}

fn name(origin: Origin, rest: &[u8]) -> Vec<u8> {
    [&[SCRIPTS, origin as u8], rest].concat()
}

fn slot(origin: Origin, number: u64) -> Vec<u8> {
    name(origin, format!("-{:03}", number % SCRIPTS_MAX).as_bytes())
}
