//! Empties a database at one moment (`docs/rfd/0057-flushes.md`).
//!
//! A flush deletes a few keys like any other command. With more keys, its program becomes long, and only [notes](Store::flush) the
//! flush. The replicas then remove the keys while the database is locked, so the program's memory does not grow with the database.

use bytes::Bytes;
use ringfort_request::redis::{Obstacle, Store, keys};

use crate::buffer::{Origin, Write};
use crate::db::Db;
use crate::error::{Error, Result};
use crate::program_limits::Mode;
use crate::reply::Reply;

/// The estimated times of a listing, and of the removal of one key, in nanoseconds.
const LISTING_WORK: u64 = 1_600;
const KEY_WORK: u64 = 2_300;
/// The deletes of one listing take less memory than this.
const LISTING_BYTES_MAX: usize = 2 << 20;

/// Those of the databases that store no key, not even an expired one. If a database cannot be read now, it counts as not empty.
///
/// # Errors
/// The engine has failed, or reads the database `wanted` from the disk.
pub fn empty_databases(
    store: &mut dyn Store,
    wanted: u32,
    databases: impl Iterator<Item = u32>,
) -> std::result::Result<Vec<u32>, Obstacle> {
    let mut empty = Vec::new();
    for database in databases {
        match store.list_stored(&keys::key(database, b""), None, 1) {
            Ok(found) if found.keys.is_empty() && found.resume_after.is_none() => {
                empty.push(database);
            }
            Err(Obstacle::Failure) => return Err(Obstacle::Failure),
            Err(Obstacle::Fetch) if database == wanted => return Err(Obstacle::Fetch),
            _ => {}
        }
    }
    Ok(empty)
}

/// Checks the arguments of `FLUSHDB` or `FLUSHALL`.
pub(crate) fn check_arguments(arguments: &[Bytes]) -> Result<()> {
    match arguments {
        [] => Ok(()),
        [mode] if mode.eq_ignore_ascii_case(b"async") || mode.eq_ignore_ascii_case(b"sync") => {
            Ok(())
        }
        _ => Err(Error::SYNTAX),
    }
}

pub(crate) fn flushdb(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    check_arguments(arguments)?;
    db.check_whole_database()?;
    db.check_write(0)?;
    let (prefix, mut after) = (keys::key(db.number(), b""), None);
    let (mut had_keys, mut is_store_flushed) = (false, false);
    loop {
        db.spend(LISTING_WORK)?;
        // Expired keys are removed too. A mirror has later deadlines, so its promotion could bring them back.
        let limit = db.leader.limits.flush_keys();
        let listing = db.store.list_stored(&prefix, after.as_deref(), limit)?;
        had_keys |= !listing.keys.is_empty();
        after = listing.resume_after;
        if after.is_some() && db.mode == Mode::FirstAttempt {
            return Err(Obstacle::Long.into());
        }
        if after.is_some() && db.leader.can_flush && db.store.flush() {
            db.running.removes_first.get_or_insert(true);
            // The stored value is removed before the effects are applied, so no write may become its patch.
            db.running.last_read = None;
            (had_keys, is_store_flushed) = (true, true);
            break;
        }
        listing.keys.iter().try_for_each(|key| delete(db, key))?;
        if after.is_none() {
            break;
        }
        check_memory(db)?;
    }
    had_keys |= forget_writes(db, &prefix, is_store_flushed)?;
    if had_keys {
        db.running.activity.flushed_unix_ms = Some(db.unix_ms());
    }
    Ok(Reply::OK)
}

/// Removes the keys that the round has set, and returns whether there were any. After a flush of the store, no write replaces a stored key.
fn forget_writes(db: &mut Db<'_>, prefix: &[u8], is_store_flushed: bool) -> Result<bool> {
    let (mut after, mut had_keys) = (None::<Bytes>, false);
    loop {
        let written = db.buffer.keys(prefix, after.as_deref()).take(1024);
        let written = Vec::from_iter(written.map(|(key, exists)| (key.clone(), exists)));
        if written.is_empty() {
            return Ok(had_keys);
        }
        for (key, exists) in written {
            db.spend(KEY_WORK / 8)?;
            if exists || is_store_flushed {
                let slot = db.buffer.get(&key).filter(|_| !is_store_flushed);
                let origin = slot.map_or_default(Origin::of);
                db.buffer.write(&key, Write::default(), origin);
            }
            (after, had_keys) = (Some(key), had_keys || exists);
        }
    }
}

/// Deletes a stored key, unless the round has written that key.
fn delete(db: &mut Db<'_>, key: &[u8]) -> Result<()> {
    db.spend(KEY_WORK)?;
    if db.buffer.get(key).is_none() {
        let origin = Origin::in_store(db.store.replaces(key)?);
        db.buffer.write(key, Write::default(), origin);
    }
    db.check_size(0)
}

/// Refuses a long program that has to name each key, before the general limit of its memory does so with less useful advice.
fn check_memory(db: &Db<'_>) -> Result<()> {
    let bytes_max = db.program_bytes_max();
    if !db.is_long() || db.buffer.memory_bytes() + LISTING_BYTES_MAX <= bytes_max {
        return Ok(());
    }
    Err(Error::Limit(format!(
        "ERR the flush needs more than {} MiB while the cluster is below feature level 8, and changed nothing: finish the upgrade, or delete the prefix {{redis{}}}/ with the command line",
        bytes_max >> 20,
        db.number()
    )))
}
