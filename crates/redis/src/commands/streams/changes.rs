//! Tells the changes of a stream apart. Each attempt of a consumer writes the stream's key, but must neither wake the other consumers nor
//! abort a transaction that watches the key.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::groups::Counter;
use super::layout::Stream;
use crate::db::Db;
use crate::error::{Error, Result};

/// The number of entries that a group has not delivered. `None`: the group does not exist.
pub fn undelivered(db: &mut Db<'_>, name: &Bytes, group: &Bytes) -> Result<Option<u64>> {
    let mut stream = Stream::open(db, name)?;
    let Some(group) = stream.group(db, group)? else { return Ok(None) };
    stream.after(db, group.last_id).map(Some)
}

/// A fingerprint that changes whenever a group gets something to deliver, or is destroyed. `None`: the key has no groups.
pub fn of_supply(db: &mut Db<'_>, name: &Bytes) -> Result<Option<u64>> {
    fingerprint(db, name, |_, counter| [counter.last, 0])
}

/// A fingerprint that changes with the entries and the deadline. `None`: the key has no groups.
pub(crate) fn of_entries(db: &mut Db<'_>, name: &Bytes) -> Result<Option<u64>> {
    db.set_counts_hits(false);
    fingerprint(db, name, |stream, _| [stream.len(), stream.collection.due.map_or(0, |due| due.0)])
}

/// Gives the copy of a stream fingerprints of its own.
pub(crate) fn distinguish(db: &mut Db<'_>, name: &Bytes) -> Result<()> {
    db.set_counts_hits(false);
    let mut stream = Stream::open(db, name)?;
    stream.renew_origin(db)?;
    stream.collection.save_quietly(db)
}

fn fingerprint(
    db: &mut Db<'_>,
    name: &Bytes,
    further: fn(&Stream, Counter) -> [u64; 2],
) -> Result<Option<u64>> {
    let read = Stream::open(db, name).and_then(|mut stream| {
        let counter = if stream.has_had_groups() { stream.counter(db)? } else { None };
        Ok(counter.map(|counter| {
            let [first, second] = further(&stream, counter);
            let numbers =
                [counter.origin, stream.entries_added, first, second].map(u64::to_le_bytes);
            xxh3_64(&[numbers.as_flattened(), &stream.last_id.key()].concat())
        }))
    });
    // The next command on the key reports its wrong type or its damage.
    if let Err(Error::Failed(_)) = read { Ok(None) } else { read }
}
