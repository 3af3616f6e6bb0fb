//! Strings.

use core::fmt::NumBuffer;

use bytes::Bytes;
use ringfort_request::redis::Events;
use ringfort_request::redis::keys::Kind;
use ringfort_types::ShardTime;

use super::arguments::lowered;
use super::expiry::{Expiry, Unit};
use super::lcs::lcs;
use crate::command::Command;
use crate::db::{Db, Entry, View, WARMED_NAMES_MAX};
use crate::error::{Error, Result};
use crate::number::{ADD_FLOATS_WORK, add_floats, add_integers, integer};
use crate::reply::{PackedArray, Reply};

pub(super) const COMMANDS: &[Command] = &[
    Command::write("append", 3, append),
    Command::write("decr", 2, |db, it| increment(db, &it[0], -1)),
    Command::write("decrby", 3, decrby),
    Command::remove("delifeq", 3, delifeq),
    Command::read("get", 2, |db, it| Ok(Reply::optional(read(db, &it[0])?.0))),
    Command::remove("getdel", 2, getdel).with(Command::LOOKS_UP),
    Command::write("getex", -2, getex).with(Command::LOOKS_UP),
    Command::read("getrange", 4, getrange),
    Command::write("getset", 3, getset).with(Command::LOOKS_UP),
    Command::write("incr", 2, |db, it| increment(db, &it[0], 1)),
    Command::write("incrby", 3, |db, it| increment(db, &it[0], integer(&it[1])?)),
    Command::write("incrbyfloat", 3, incrbyfloat),
    Command::read("lcs", -3, lcs).with_keys(1, 2, 1),
    Command::read("mget", -2, mget).with_keys(1, -1, 1),
    Command::write("mset", -3, mset).with_keys(1, -1, 2),
    Command::write("msetnx", -3, msetnx).with_keys(1, -1, 2),
    Command::write("psetex", 4, |db, it| setex(db, it, Unit::Millis, "psetex")),
    Command::write("set", -3, set),
    Command::write("setex", 4, |db, it| setex(db, it, Unit::Seconds, "setex")),
    Command::write("setnx", 3, msetnx),
    Command::write("setrange", 4, setrange),
    Command::read("strlen", 2, strlen),
    Command::read("substr", 4, getrange),
];

/// The estimated time for a change of a few bytes, in nanoseconds.
pub(super) const EDIT_WORK: u64 = 500;

/// The options of `SET` and `GETEX`.
#[derive(Default)]
struct Options<'a> {
    /// `NX` or `XX`.
    must_exist: Option<bool>,
    /// The value of `IFEQ`.
    must_equal: Option<&'a [u8]>,
    returns_old: bool,
    time: Option<(Unit, &'a [u8])>,
    /// `KEEPTTL` for `SET`, and `PERSIST` for `GETEX`.
    has_ttl_flag: bool,
}

impl<'a> Options<'a> {
    fn parse(words: &'a [Bytes], ttl_flag: &[u8]) -> Result<Self> {
        let (mut options, mut words) = (Self::default(), words.iter());
        while let Some(word) = words.next() {
            match &lowered(word)[..] {
                b"nx" if options.must_exist != Some(true) => options.must_exist = Some(false),
                b"xx" if options.must_exist != Some(false) => options.must_exist = Some(true),
                b"ifeq" if options.must_equal.is_none() => {
                    options.must_equal = Some(words.next().ok_or(Error::SYNTAX)?);
                }
                b"get" => options.returns_old = true,
                flag if flag == ttl_flag => options.has_ttl_flag = true,
                option => {
                    let fits = |unit: &Unit| options.time.is_none_or(|(other, _)| other == *unit);
                    let unit = Unit::of_option(option).filter(fits).ok_or(Error::SYNTAX)?;
                    options.time = Some((unit, words.next().ok_or(Error::SYNTAX)?));
                }
            }
        }
        let has_two_conditions = options.must_exist.is_some() && options.must_equal.is_some();
        match has_two_conditions || options.has_ttl_flag && options.time.is_some() {
            true => Err(Error::SYNTAX),
            false => Ok(options),
        }
    }

    fn expiry(&self, db: &Db<'_>, command: &str) -> Result<Expiry> {
        self.time.map_or(Ok(Expiry::Never), |(unit, time)| unit.parse_positive(db, time, command))
    }
}

fn set(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let (name, options) = (&arguments[0], Options::parse(&arguments[2..], b"keepttl")?);
    let expiry = options.expiry(db, "set")?;
    // A plain `SET` reads nothing, so it needs no permission to read.
    let reads = options.returns_old || options.has_ttl_flag || options.must_exist.is_some();
    db.set_counts_hits(options.returns_old);
    let old = match options.returns_old || options.must_equal.is_some() {
        true => db.view_string(name)?,
        false if reads => db.view(name)?,
        false => None,
    };
    db.set_counts_hits(false);
    let is_set = match options.must_equal {
        Some(value) => is_equal(db, old.as_ref(), value)?,
        None => options.must_exist.is_none_or(|must_exist| must_exist == old.is_some()),
    };
    let reply = match options.returns_old {
        true => Reply::optional(old.as_ref().map(|it| db.read_part(it, 0..it.len())).transpose()?),
        false if is_set => Reply::OK,
        false => Reply::Null,
    };
    if is_set {
        let expiry = old.as_ref().filter(|_| options.has_ttl_flag).map_or(expiry, Expiry::of);
        put(db, name, &arguments[1], expiry)?;
        if options.time.is_some() {
            expiry.notify(db, name)?;
        }
    }
    Ok(reply)
}

fn delifeq(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let old = db.view_string(&arguments[0])?;
    Ok(Reply::count(is_equal(db, old.as_ref(), &arguments[1])? && db.delete(&arguments[0])?))
}

/// Whether a string exists and has this value. A string of another length is not read.
fn is_equal(db: &mut Db<'_>, string: Option<&View>, value: &[u8]) -> Result<bool> {
    let Some(string) = string.filter(|it| it.len() == value.len()) else { return Ok(false) };
    Ok(db.read_part(string, 0..value.len())? == value)
}

fn setex(db: &mut Db<'_>, arguments: &[Bytes], unit: Unit, command: &str) -> Result<Reply> {
    let expiry = unit.parse_positive(db, &arguments[1], command)?;
    put(db, &arguments[0], &arguments[2], expiry)?;
    expiry.notify(db, &arguments[0]).map(|()| Reply::OK)
}

/// Replaces a key of any type. If the expiry has passed, the key is deleted instead.
fn put(db: &mut Db<'_>, name: &[u8], value: &Bytes, expiry: Expiry) -> Result<()> {
    expiry.put(db, name, Entry::of_string(value.clone(), None))?;
    if expiry == Expiry::Passed { Ok(()) } else { db.notify(Events::of(Kind::String), "set", name) }
}

fn getset(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let (old, _) = read(db, &arguments[0])?;
    write(db, &arguments[0], arguments[1].clone(), None, "set").map(|()| Reply::optional(old))
}

fn getdel(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let (old, _) = read(db, &arguments[0])?;
    db.delete(&arguments[0]).map(|_| Reply::optional(old))
}

fn getex(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let options = Options::parse(&arguments[1..], b"persist")?;
    if options.returns_old || options.must_exist.is_some() || options.must_equal.is_some() {
        return Err(Error::SYNTAX);
    }
    let Some(view) = db.view_string(&arguments[0])? else { return Ok(Reply::Null) };
    let expiry = options.expiry(db, "getex")?;
    let value = db.read_part(&view, 0..view.len())?;
    if options.time.is_some() || options.has_ttl_flag && view.due().is_some() {
        expiry.change(db, &arguments[0], view)?;
    }
    Ok(Reply::Bulk(value))
}

fn mget(db: &mut Db<'_>, names: &[Bytes]) -> Result<Reply> {
    if names.len() >= PackedArray::LEN_MIN && db.running.script_protocol.is_none() {
        let mut values = PackedArray::new(names.len(), db.protocol());
        read_each(db, names, |value| values.push(value))?;
        return Ok(values.finish());
    }
    let mut values = Vec::with_capacity(names.len());
    read_each(db, names, |value| values.push(value))?;
    Ok(Reply::Array(values))
}

fn read_each(db: &mut Db<'_>, names: &[Bytes], mut take: impl FnMut(Reply)) -> Result<()> {
    for names in names.chunks(WARMED_NAMES_MAX) {
        db.warm(names.iter());
        for name in names {
            take(Reply::optional(db.get(name)?.and_then(|it| it.into_string().ok())));
        }
    }
    Ok(())
}

fn mset(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let (pairs, []) = arguments.as_chunks() else { return Err(Error::arity("mset")) };
    for pairs in pairs.chunks(WARMED_NAMES_MAX) {
        db.warm(pairs.iter().map(|[name, _]| name));
        for [name, value] in pairs {
            write(db, name, value.clone(), None, "set")?;
        }
    }
    Ok(Reply::OK)
}

fn msetnx(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let (pairs, []) = arguments.as_chunks() else { return Err(Error::arity("msetnx")) };
    for [name, _] in pairs {
        if db.view(name)?.is_some() {
            return Ok(Reply::Integer(0));
        }
    }
    mset(db, arguments).map(|_| Reply::Integer(1))
}

fn decrby(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let step = integer(&arguments[1])?.checked_neg();
    increment(db, &arguments[0], step.ok_or(Error::of("ERR decrement would overflow"))?)
}

fn increment(db: &mut Db<'_>, name: &[u8], step: i64) -> Result<Reply> {
    let (old, due) = read(db, name)?;
    let sum = add_integers(old.as_deref().map_or(Ok(0), integer)?, step)?;
    let digits = Bytes::copy_from_slice(sum.format_into(&mut NumBuffer::new()).as_bytes());
    write(db, name, digits, due, "incrby").map(|()| Reply::Integer(sum))
}

fn incrbyfloat(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let (old, due) = read(db, &arguments[0])?;
    let old = old.as_deref().unwrap_or(b"0");
    db.spend(ADD_FLOATS_WORK + old.len() as u64)?;
    let sum = Bytes::from(add_floats(old, &arguments[1])?);
    write(db, &arguments[0], sum.clone(), due, "incrbyfloat").map(|()| Reply::Bulk(sum))
}

fn append(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let view = db.view_string(&arguments[0])?.unwrap_or_default();
    let end = view.len();
    splice(db, &arguments[0], view, (end, &arguments[1]), "append")
}

fn strlen(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    Ok(Reply::count(db.view_string(&arguments[0])?.map_or(0, |value| value.len())))
}

fn getrange(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let (first, last) = (integer(&arguments[1])?, integer(&arguments[2])?);
    let value = db.view_string(&arguments[0])?.unwrap_or_default();
    let position = |index: i64| {
        let distance = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX);
        if index < 0 { value.len().saturating_sub(distance) } else { distance }
    };
    let range = position(first)..position(last).saturating_add(1).min(value.len());
    let is_empty = range.is_empty() || first < 0 && first > last;
    Ok(Reply::Bulk(if is_empty { Bytes::new() } else { db.read_part(&value, range)? }))
}

fn setrange(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let (name, offset, patch) = (&arguments[0], integer(&arguments[1])?, &arguments[2]);
    let offset = usize::try_from(offset).map_err(|_| Error::of("ERR offset is out of range"))?;
    let view = db.view_string(name)?.unwrap_or_default();
    if patch.is_empty() {
        return Ok(Reply::count(view.len()));
    }
    splice(db, name, view, (offset, patch), "setrange")
}

/// Overwrites the bytes at an offset of a string, and replies with its new length.
fn splice(
    db: &mut Db<'_>,
    name: &[u8],
    mut view: View,
    (offset, bytes): (usize, &[u8]),
    event: &str,
) -> Result<Reply> {
    let len = checked_len(db, offset, bytes)?.max(view.len());
    db.spend(EDIT_WORK + bytes.len() as u64)?;
    view.write(offset, bytes);
    db.put_view(name, view)?;
    db.notify(Events::of(Kind::String), event, name).map(|()| Reply::count(len))
}

/// The length of a string that ends with `tail` at `offset`. It is checked before the string is allocated.
pub(super) fn checked_len(db: &Db<'_>, offset: usize, tail: &[u8]) -> Result<usize> {
    let limit = db.value_bytes_max();
    offset.checked_add(tail.len()).filter(|len| *len <= limit).ok_or_else(|| {
        format!("ERR string exceeds maximum allowed size of {limit} bytes (limits.max_value_bytes)")
            .into()
    })
}

/// The string of a key and its deadline.
#[inline]
pub(super) fn read(db: &mut Db<'_>, name: &[u8]) -> Result<(Option<Bytes>, Option<ShardTime>)> {
    let Some(entry @ Entry { due, .. }) = db.get(name)? else { return Ok((None, None)) };
    Ok((Some(entry.into_string()?), due))
}

fn write(
    db: &mut Db<'_>,
    name: &[u8],
    value: impl Into<Bytes>,
    due: Option<ShardTime>,
    event: &str,
) -> Result<()> {
    db.put(name, Entry::of_string(value.into(), due))?;
    db.notify(Events::of(Kind::String), event, name)
}
