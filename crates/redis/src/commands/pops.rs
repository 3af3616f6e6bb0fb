//! Pops from the first of several lists or sorted sets that has an element.

use bytes::Bytes;
use ringfort_request::redis::keys::Kind;

use super::arguments::{at_least, counted_keys, timeout_of_seconds};
use super::positions::End;
use super::{lists, sorted_sets};
use crate::command::{Command, Function};
use crate::db::Db;
use crate::error::{Error, Result};
use crate::reply::Reply;

/// A blocking pop whose arguments are its keys and a timeout.
pub(super) const fn blocking(name: &'static str, arity: i32, function: Function) -> Command {
    Command::remove(name, arity, function).with(Command::BLOCKS).with_keys(1, -2, 1)
}

/// `BLPOP`, `BRPOP`, `BZPOPMIN` and `BZPOPMAX`.
pub(super) fn bpop(db: &mut Db<'_>, arguments: &[Bytes], kind: Kind, end: End) -> Result<Reply> {
    let (timeout, names) = arguments.split_last().ok_or(Error::SYNTAX)?;
    let timeout_ms = timeout_of_seconds(db, timeout)?;
    for name in names {
        let mut reply = match pop(db, name, kind, end, 1)?.pop() {
            Some(Reply::Array(member_and_score)) => member_and_score,
            Some(element) => vec![element],
            None => continue,
        };
        reply.insert(0, Reply::Bulk(name.clone()));
        return Ok(Reply::Array(reply));
    }
    db.block((names, kind), timeout_ms, None);
    Ok(Reply::NullArray)
}

/// `LMPOP` and `ZMPOP`. With a timeout, `BLMPOP` and `BZMPOP`.
pub(super) fn mpop(
    db: &mut Db<'_>,
    arguments: &[Bytes],
    kind: Kind,
    timeout: Option<&Bytes>,
) -> Result<Reply> {
    let Some((names, [end, options @ ..])) = counted_keys(arguments)? else {
        return Err(Error::SYNTAX);
    };
    let (end, mut count) = (End::parse(end, kind)?, None);
    for option in options.chunks(2) {
        match option {
            [name, value] if count.is_none() && name.eq_ignore_ascii_case(b"count") => {
                count = Some(at_least(1, value, "ERR count should be greater than 0")?);
            }
            _ => return Err(Error::SYNTAX),
        }
    }
    let timeout_ms = timeout.map(|text| timeout_of_seconds(db, text)).transpose()?;
    for name in names {
        let popped = pop(db, name, kind, end, count.unwrap_or(1))?;
        if !popped.is_empty() {
            return Ok(Reply::Array(vec![Reply::Bulk(name.clone()), Reply::Array(popped)]));
        }
    }
    if let Some(timeout_ms) = timeout_ms {
        db.block((names, kind), timeout_ms, None);
    }
    Ok(Reply::NullArray)
}

/// Returns the elements of a list, or one array with member and score for each member of a sorted set.
fn pop(db: &mut Db<'_>, name: &Bytes, kind: Kind, end: End, count: u64) -> Result<Vec<Reply>> {
    match kind {
        Kind::List => Ok(lists::pop(db, name, end, count)?.unwrap_or_default()),
        _ => {
            Ok(sorted_sets::pop(db, name, end, count)?.into_iter().map(sorted_sets::pair).collect())
        }
    }
}
