//! The commands that read streams.

use bytes::Bytes;
use ringfort_request::redis::keys::Kind;

use super::id::Id;
use super::layout::Stream;
use crate::commands::arguments::checked_timeout;
use crate::commands::lowered;
use crate::commands::positions::End;
use crate::db::Db;
use crate::error::{Error, Result, shown};
use crate::number::{integer, parse_integer};
use crate::reply::{Protocol, Reply};

pub(super) fn xrange(db: &mut Db<'_>, arguments: &[Bytes], from: End) -> Result<Reply> {
    let (near, far) = (&arguments[1], &arguments[2]);
    let (first, last) = if from == End::Front { (near, far) } else { (far, near) };
    let (first, last) = (Id::parse_bound(first, End::Front)?, Id::parse_bound(last, End::Back)?);
    let count = arguments[3..].chunks(2).try_fold(u64::MAX, |_, option| match option {
        [name, count] if name.eq_ignore_ascii_case(b"count") => parse_count(count),
        _ => Err(Error::SYNTAX),
    })?;
    let mut stream = Stream::open(db, &arguments[0])?;
    if count == 0 && stream.exists() {
        return Ok(Reply::NullArray);
    }
    let indexes = from.take(stream.before(db, first)?..stream.up_to(db, last)?, 0, count);
    Ok(Reply::Array(from.arrange(stream.entries(db, indexes)?)))
}

pub(super) fn xread(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let Read { count, timeout_ms, names, ids } = Read::parse(db, arguments)?;
    let (mut found, mut resolved, mut bytes) = (Vec::new(), Vec::new(), 0);
    for (name, id) in names.iter().zip(ids) {
        let mut stream = Stream::open(db, name)?;
        let after = if id == "$" { stream.last_id } else { Id::parse(id)? };
        resolved.push(after);
        let indexes = End::Front.take(stream.up_to(db, after)?..stream.len(), 0, count);
        if !indexes.is_empty() {
            let entries = Reply::Array(stream.entries(db, indexes)?);
            bytes += entries.bytes();
            db.check_size(bytes)?;
            found.push((Reply::Bulk(name.clone()), entries));
        }
    }
    if let Some(timeout_ms) = timeout_ms.filter(|_| found.is_empty()) {
        // The next attempt must not resolve `$` again, because it would skip the entry that has ended the wait.
        let mut words = vec![Bytes::from_static(b"xread")];
        words.extend_from_slice(&arguments[..arguments.len() - ids.len()]);
        words.extend(resolved.into_iter().map(Bytes::from));
        db.block((names, Kind::Stream), timeout_ms, Some(words));
    }
    let pair = |(name, entries): (Reply, Reply)| Reply::Array(vec![name, entries]);
    Ok(match db.protocol() {
        _ if found.is_empty() => Reply::NullArray,
        Protocol::Resp2 => Reply::Array(found.into_iter().map(pair).collect()),
        Protocol::Resp3 => Reply::Map(found),
    })
}

/// The reply lacks the two fields that describe Redis's radix tree.
pub(super) fn xinfo(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    if !arguments[0].eq_ignore_ascii_case(b"stream") {
        let name = shown(&arguments[0]);
        return Err(format!(
            "ERR unknown subcommand '{name}'. Ringfort supports only XINFO STREAM."
        )
        .into());
    }
    let [_, name, options @ ..] = arguments else { return Err(Error::arity("xinfo|stream")) };
    let mut stream = Stream::open_existing(db, name)?;
    let mut fields = vec![
        ("length", Reply::count(stream.len())),
        ("last-generated-id", Reply::bulk(stream.last_id)),
        ("max-deleted-entry-id", Reply::bulk(stream.deleted_id_max)),
        ("entries-added", Reply::count(stream.entries_added)),
        ("recorded-first-entry-id", Reply::bulk(stream.first_id(db)?)),
    ];
    let mut entries =
        |end: End, count: u64| stream.entries(db, end.take(0..stream.len(), 0, count));
    if options.is_empty() {
        fields.push(("groups", Reply::Integer(0)));
        fields.push(("first-entry", entries(End::Front, 1)?.pop().unwrap_or(Reply::Null)));
        fields.push(("last-entry", entries(End::Back, 1)?.pop().unwrap_or(Reply::Null)));
    } else {
        fields.push(("entries", Reply::Array(entries(End::Front, parse_full(options)?)?)));
        fields.push(("groups", Reply::Array(Vec::new())));
    }
    Ok(Reply::Map(fields.into_iter().map(|(name, value)| (Reply::bulk(name), value)).collect()))
}

/// Parses `FULL [COUNT count]`, and returns the number of entries to show.
fn parse_full(options: &[Bytes]) -> Result<u64> {
    const COUNT_DEFAULT: u64 = 10;
    match options {
        [full] if lowered(full) == b"full" => Ok(COUNT_DEFAULT),
        [full, name, count] if lowered(full) == b"full" && lowered(name) == b"count" => {
            let count = u64::try_from(integer(count)?).unwrap_or(COUNT_DEFAULT);
            Ok(if count == 0 { u64::MAX } else { count })
        }
        _ => Err(Error::SYNTAX),
    }
}

/// The arguments of `XREAD`.
struct Read<'a> {
    count: u64,
    timeout_ms: Option<u64>,
    names: &'a [Bytes],
    ids: &'a [Bytes],
}

impl<'a> Read<'a> {
    fn parse(db: &Db<'_>, mut words: &'a [Bytes]) -> Result<Self> {
        let (mut count, mut timeout_ms) = (0, None);
        loop {
            let [option, value, rest @ ..] = words else { return Err(Error::SYNTAX) };
            match &lowered(option)[..] {
                b"count" => count = parse_count(value)?,
                b"block" => {
                    let error = Error::of("ERR timeout is not an integer or out of range");
                    timeout_ms = Some(checked_timeout(db, parse_integer(value).ok_or(error)?)?);
                }
                b"streams" => break,
                _ => return Err(Error::SYNTAX),
            }
            words = rest;
        }
        let (names, ids) = words[1..].split_at(words.len() / 2);
        if names.len() != ids.len() {
            return Err(Error::of(
                "ERR Unbalanced 'xread' list of streams: for each stream key an ID or '$' must be specified.",
            ));
        }
        Ok(Self { count: if count == 0 { u64::MAX } else { count }, timeout_ms, names, ids })
    }
}

/// A negative count is read as 0.
fn parse_count(text: &[u8]) -> Result<u64> {
    Ok(integer(text)?.max(0).unsigned_abs())
}
