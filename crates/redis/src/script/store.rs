//! The scripts of a database, in its internal keys. `docs/formats/redis.md` describes the bytes.
//!
//! A ring of slots records the order in which the scripts were stored. Each user has rings of their own, so that no user displaces the
//! scripts of another. Every user can run every script, so users share one text, which counts the rings that hold it.
//!
//! Other APIs can change all these keys, so none is trusted.

use bytes::{Buf, Bytes};
use ringfort_request::redis::keys::SCRIPTS;

use super::source::{self, Digest};
use crate::db::Db;
use crate::error::Result;

const SCRIPTS_MAX: u64 = 1000;
const BYTES_MAX: u64 = 8 << 20;
/// Each of these follows [`SCRIPTS`]: in the keys of a user's ring, of a shared text, and of the number of that text's holders.
const OF_USER: u8 = b'u';
const SHARED: u8 = b'x';
const HOLDERS: u8 = b'n';

/// How a script was stored. Each origin has its own ring, because some clients never send a loaded script again.
#[derive(Clone, Copy)]
#[repr(u8)]
pub(super) enum Origin {
    Load = b'l',
    Eval = b'e',
}

/// The value under a digest, which may not be the script with that digest.
pub(super) fn get(db: &mut Db<'_>, digest: &Digest) -> Result<Option<Bytes>> {
    for place in places(db) {
        if let Some(text) = db.get_internal(&name(place, digest))? {
            return Ok(Some(text));
        }
    }
    Ok(None)
}

pub(super) fn get_verified(db: &mut Db<'_>, digest: &Digest) -> Result<Option<Bytes>> {
    for place in places(db) {
        let text = db.get_internal(&name(place, digest))?;
        let Some(text) = text.filter(|text| text.len() <= source::BYTES_MAX) else { continue };
        db.spend((source::DIGEST_WORK * text.len()) as u64)?;
        if source::digest(&text) == *digest {
            return Ok(Some(text));
        }
    }
    Ok(None)
}

/// Stores a script, and drops the caller's oldest scripts beyond the limits. Returns whether anything was written.
pub(super) fn put(db: &mut Db<'_>, origin: Origin, digest: &Digest, text: &Bytes) -> Result<bool> {
    let ring = Ring::of(db, origin);
    let place = if ring.is_of_user { name(SHARED, digest).into() } else { ring.name(digest) };
    let is_stored = db.get_internal(&place)?.as_ref() == Some(text);
    let is_held =
        if ring.is_of_user { db.get_internal(&ring.name(digest))?.is_some() } else { is_stored };
    if !is_held {
        ring.add(db, digest, text.len() as u64)?;
    }
    if !is_stored {
        db.set_internal(&place, Some(text.clone()))?;
    }
    Ok(!is_held || !is_stored)
}

/// Works in steps if it can, because the number of users has no limit.
pub(super) fn flush(db: &mut Db<'_>) -> Result<()> {
    let mut after = db.resumed_after();
    loop {
        let listing = db.internal_names(&[SCRIPTS], after.as_deref(), 1024)?;
        for name in &listing.keys {
            db.prefetch_internal(name);
        }
        listing.keys.iter().try_for_each(|name| db.set_internal(name, None).map(drop))?;
        let Some(name) = listing.resume_after else { return Ok(()) };
        if db.can_work_in_steps() {
            db.continue_after(name);
            return Ok(());
        }
        after = Some(name);
    }
}

/// The scripts of one origin and one user.
struct Ring {
    prefix: Vec<u8>,
    /// Otherwise the ring belongs to the anonymous user, and has its own texts.
    is_of_user: bool,
}

impl Ring {
    fn of(db: &Db<'_>, origin: Origin) -> Self {
        let is_of_user = !db.user().is_empty();
        let mut prefix = if is_of_user {
            name(OF_USER, &source::digest(db.user())).into()
        } else {
            vec![SCRIPTS]
        };
        prefix.push(origin as u8);
        Self { prefix, is_of_user }
    }

    fn add(&self, db: &mut Db<'_>, digest: &Digest, len: u64) -> Result<()> {
        let mut head = db.get_internal(&self.prefix)?.unwrap_or_default();
        let [mut first, mut count, mut bytes] = [SCRIPTS_MAX, SCRIPTS_MAX, BYTES_MAX]
            .map(|limit| head.try_get_u64_le().unwrap_or_default().min(limit));
        while count == SCRIPTS_MAX || count > 0 && bytes + len > BYTES_MAX {
            bytes = bytes.saturating_sub(self.clear_slot(db, first)?);
            (first, count) = ((first + 1) % SCRIPTS_MAX, count - 1);
        }
        // The slot is still in use if the head was lost.
        self.clear_slot(db, first + count)?;
        let head = [first, count + 1, if count == 0 { len } else { bytes + len }];
        db.set_internal(&self.prefix, Some(head.map(u64::to_le_bytes).concat().into()))?;
        let slot = [&len.to_le_bytes()[..], digest].concat();
        db.set_internal(&self.slot(first + count), Some(slot.into()))?;
        if self.is_of_user {
            db.set_internal(&self.name(digest), Some(Bytes::new()))?;
            add_holders(db, digest, 1)?;
        }
        Ok(())
    }

    /// Removes a slot and its script, and returns the script's length.
    fn clear_slot(&self, db: &mut Db<'_>, number: u64) -> Result<u64> {
        let Some(mut value) = db.get_internal(&self.slot(number))? else { return Ok(0) };
        let len = value.try_get_u64_le().unwrap_or_default();
        if let Ok(digest) = Digest::try_from(&value[..])
            && db.set_internal(&self.name(&digest), None)?
            && self.is_of_user
        {
            add_holders(db, &digest, -1)?;
        }
        db.set_internal(&self.slot(number), None).map(|_| len)
    }

    fn name(&self, rest: &[u8]) -> Vec<u8> {
        [&self.prefix, rest].concat()
    }

    fn slot(&self, number: u64) -> Vec<u8> {
        self.name(format!("-{:03}", number % SCRIPTS_MAX).as_bytes())
    }
}

/// Changes the number of rings that hold a shared text. The last holder removes the text.
fn add_holders(db: &mut Db<'_>, digest: &Digest, change: i64) -> Result<()> {
    let mut stored = db.get_internal(&name(HOLDERS, digest))?.unwrap_or_default();
    let holders = stored.try_get_u64_le().unwrap_or_default().saturating_add_signed(change);
    if holders == 0 {
        db.set_internal(&name(SHARED, digest), None)?;
    }
    let value = (holders > 0).then(|| Bytes::copy_from_slice(&holders.to_le_bytes()));
    db.set_internal(&name(HOLDERS, digest), value).map(drop)
}

/// The places of texts, beginning with the place of the caller's own scripts.
fn places(db: &Db<'_>) -> [u8; 3] {
    let (load, eval) = (Origin::Load as u8, Origin::Eval as u8);
    if db.user().is_empty() { [load, eval, SHARED] } else { [SHARED, load, eval] }
}

fn name(place: u8, digest: &Digest) -> [u8; 42] {
    let mut name = [SCRIPTS; 42];
    name[1] = place;
    name[2..].copy_from_slice(digest);
    name
}
