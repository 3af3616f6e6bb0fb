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

/// The value under a digest, which may not be the script with that digest.
pub(super) fn get(db: &mut Db<'_>, digest: &Digest) -> Result<Option<Bytes>> {
    db.get_internal(&name(digest))
}

pub(super) fn get_verified(db: &mut Db<'_>, digest: &Digest) -> Result<Option<Bytes>> {
    let Some(text) = get(db, digest)?.filter(|text| text.len() <= source::BYTES_MAX) else {
        return Ok(None);
    };
    db.spend((source::DIGEST_WORK * text.len()) as u64)?;
    Ok(Some(text).filter(|text| source::digest(text) == *digest))
}

/// Stores a script, and drops the oldest scripts beyond the limits. Returns whether the script is new.
pub(super) fn put(db: &mut Db<'_>, digest: &Digest, text: &Bytes) -> Result<bool> {
    if get(db, digest)?.as_ref() == Some(text) {
        return Ok(false);
    }
    let mut head = db.get_internal(&[SCRIPTS])?.unwrap_or_default();
    let [mut first, mut count, mut bytes] = [SCRIPTS_MAX, SCRIPTS_MAX, BYTES_MAX]
        .map(|limit| head.try_get_u64_le().unwrap_or_default().min(limit));
    let len = text.len() as u64;
    while count == SCRIPTS_MAX || count > 0 && bytes + len > BYTES_MAX {
        bytes = bytes.saturating_sub(clear_slot(db, first)?);
        (first, count) = ((first + 1) % SCRIPTS_MAX, count - 1);
    }
    // The slot is still in use if the head was lost.
    clear_slot(db, first + count)?;
    let head = [first, count + 1, if count == 0 { len } else { bytes + len }];
    db.set_internal(&[SCRIPTS], Some(head.map(u64::to_le_bytes).concat().into()))?;
    db.set_internal(&slot(first + count), Some([&len.to_le_bytes()[..], digest].concat().into()))?;
    db.set_internal(&name(digest), Some(text.clone())).map(|_| true)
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
fn clear_slot(db: &mut Db<'_>, number: u64) -> Result<u64> {
    let Some(mut value) = db.get_internal(&slot(number))? else { return Ok(0) };
    let len = value.try_get_u64_le().unwrap_or_default();
    if let Ok(digest) = Digest::try_from(&value[..]) {
        db.set_internal(&name(&digest), None)?;
    }
    db.set_internal(&slot(number), None).map(|_| len)
}

fn name(digest: &Digest) -> Vec<u8> {
    [&[SCRIPTS][..], digest].concat()
}

fn slot(number: u64) -> Vec<u8> {
    format!("{}-{:03}", char::from(SCRIPTS), number % SCRIPTS_MAX).into_bytes()
}
