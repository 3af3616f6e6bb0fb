//! `MEMORY USAGE` and `OBJECT`, with which tools look for large keys. Their replies are estimates, because Ringfort stores keys otherwise.

use bytes::Bytes;
use ringfort_request::redis::keys::{Kind, REPORTED_OVERHEAD_BYTES};

use super::arguments::lowered;
use super::members;
use crate::db::{Db, View};
use crate::error::{Error, Result, shown};
use crate::number::{integer, parse_integer};
use crate::reply::Reply;

/// Redis keeps a string or a collection up to these sizes in a compact form.
const EMBEDDED_BYTES_MAX: usize = 44;
const COMPACT_ELEMENTS_MAX: u64 = 128;
const INTEGERS_MAX: u64 = 512;
/// A set of so many integers is much smaller than this, so a larger set is not read.
const INTEGERS_BYTES_MAX: u64 = 128 << 10;

pub(super) fn memory(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    match (&lowered(&arguments[0])[..], &arguments[1..]) {
        (b"usage", []) => return Err(Error::arity("memory|usage")),
        (b"usage", [_]) => {}
        (b"usage", [_, option, samples]) if option.eq_ignore_ascii_case(b"samples") => {
            _ = integer(samples)?;
        }
        (b"usage", _) => return Err(Error::SYNTAX),
        _ => return Err(unsupported(&arguments[0], "MEMORY USAGE")),
    }
    db.set_counts_hits(false);
    let Some(view) = db.view(&arguments[1])? else { return Ok(Reply::Null) };
    let pages = view.collection().and_then(|head| head.pages);
    let bytes = REPORTED_OVERHEAD_BYTES + (arguments[1].len() + view.stored_len()) as u64;
    Ok(Reply::count(bytes.saturating_add(pages.map_or(0, |pages| pages.bytes))))
}

pub(super) fn object(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let subcommand = lowered(&arguments[0]);
    let describe: fn(&View) -> Result<Reply> = match &subcommand[..] {
        b"encoding" => |view| encoding(view).map(Reply::bulk),
        b"refcount" => |_| Ok(Reply::Integer(1)),
        // Reads leave no trace, so every key may have been used just now.
        b"idletime" => |_| Ok(Reply::Integer(0)),
        b"freq" => |_| {
            Err(Error::of(
                "ERR An LFU maxmemory policy is not selected, access frequency not tracked.",
            ))
        },
        _ => {
            return Err(unsupported(&arguments[0], "OBJECT ENCODING, FREQ, IDLETIME and REFCOUNT"));
        }
    };
    let [_, name] = arguments else {
        return Err(Error::arity(&format!("object|{}", shown(&subcommand))));
    };
    let Some(view) = db.view(name)? else { return Ok(Reply::Null) };
    if &subcommand[..] == b"encoding" && is_intset(db, name, &view)? {
        return Ok(Reply::bulk("intset"));
    }
    describe(&view)
}

/// Whether a key is a small set of integers.
fn is_intset(db: &mut Db<'_>, name: &Bytes, view: &View) -> Result<bool> {
    let is_small = view.collection().is_some_and(|head| {
        head.elements <= INTEGERS_MAX && head.pages.is_none_or(|it| it.bytes <= INTEGERS_BYTES_MAX)
    });
    // The key has been counted already.
    db.set_counts_hits(false);
    Ok(is_small
        && view.kind()? == Kind::Set
        && members::all(db, name, Kind::Set)?.all(|(member, _)| parse_integer(&member).is_some()))
}

/// The encoding that Redis would probably choose.
fn encoding(view: &View) -> Result<&'static str> {
    let is_large = view.collection().is_some_and(|head| head.elements > COMPACT_ELEMENTS_MAX);
    Ok(match view.kind()? {
        Kind::String if view.stored_len() > EMBEDDED_BYTES_MAX => "raw",
        Kind::String if parse_integer(&view.read(0..view.len())).is_some() => "int",
        Kind::String => "embstr",
        Kind::Stream => "stream",
        _ if !is_large => "listpack",
        Kind::Hash | Kind::Set => "hashtable",
        Kind::List => "quicklist",
        Kind::SortedSet => "skiplist",
    })
}

fn unsupported(subcommand: &[u8], supported: &str) -> Error {
    format!("ERR unknown subcommand '{}'. Ringfort supports only {supported}.", shown(subcommand))
        .into()
}
