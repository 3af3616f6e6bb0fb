//! Reads and pops the elements of one list.

use std::ops::Range;

use bytes::Bytes;
use ringfort_request::redis::keys::Kind::List;

use crate::collection::Collection;
use crate::commands::positions::End;
use crate::commands::positions::End::Front;
use crate::db::Db;
use crate::error::Result;
use crate::long::Large;
use crate::reply::Reply;

/// Removes and returns up to `count` elements. `None`: the key does not exist.
pub(in crate::commands) fn pop(
    db: &mut Db<'_>,
    name: &Bytes,
    end: End,
    count: u64,
) -> Result<Option<Vec<Reply>>> {
    let mut list = Collection::open(db, name, List)?;
    if !list.exists() {
        return Ok(None);
    }
    let positions = end.take(0..list.len(), 0, count);
    let popped = Large(end.arrange(read(db, &mut list, positions.clone())?));
    list.remove_range(db, positions)?;
    list.save(db, pop_event(end)).map(|()| Some(popped.into_inner()))
}

pub(super) fn pop_event(end: End) -> &'static str {
    if end == Front { "lpop" } else { "rpop" }
}

pub(super) fn read(
    db: &mut Db<'_>,
    list: &mut Collection,
    positions: Range<u64>,
) -> Result<Vec<Reply>> {
    Ok(list.range(db, positions)?.into_iter().map(|(_, value)| Reply::Bulk(value)).collect())
}
