//! The commands that change streams.

use bytes::Bytes;
use ringfort_request::redis::Events;
use ringfort_request::redis::keys::Kind;

use super::id::Id;
use super::layout::Stream;
use crate::commands::arguments::{lowered, unsigned};
use crate::db::Db;
use crate::error::{Error, Result};
use crate::reply::Reply;

/// The most entries that a trim with `~` and without `LIMIT` removes, as in Redis.
const TRIM_LIMIT_DEFAULT: u64 = 10_000;

pub(super) fn xadd(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let (options, mut words) = Options::parse(&arguments[1..])?;
    let ids = words.split_off_first().map(|id| Id::parse_new(id, db.unix_ms())).transpose()?;
    options.check_limit()?;
    let has_pairs = !words.is_empty() && words.len().is_multiple_of(2);
    let (lowest, highest) = ids.filter(|_| has_pairs).ok_or_else(|| Error::arity("xadd"))?;
    if highest == Id::MIN {
        return Err(Error::of("ERR The ID specified in XADD must be greater than 0-0"));
    }
    let mut stream = Stream::open(db, &arguments[0])?;
    if options.must_exist && !stream.exists() {
        return Ok(Reply::Null);
    }
    let exhausted = "ERR The stream has exhausted the last possible ID, unable to add more items";
    let id = stream.last_id.next().ok_or(Error::of(exhausted))?.max(lowest);
    if id > highest {
        return Err(Error::of(
            "ERR The ID specified in XADD is equal or smaller than the target stream top item",
        ));
    }
    stream.add(db, id, words)?;
    let removed = options.trim(db, &mut stream)?;
    stream.save(db, "xadd")?;
    if removed > 0 {
        db.notify(Events::of(Kind::Stream), "xtrim", &arguments[0])?;
    }
    Ok(Reply::bulk(id))
}

pub(super) fn xtrim(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let (options @ Options { must_exist: false, .. }, []) = Options::parse(&arguments[1..])? else {
        return Err(Error::SYNTAX);
    };
    options.check_limit()?;
    let mut stream = Stream::open(db, &arguments[0])?;
    let removed = options.trim(db, &mut stream)?;
    stream.save(db, "xtrim").map(|()| Reply::count(removed))
}

pub(super) fn xdel(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let mut stream = Stream::open(db, &arguments[0])?;
    if !stream.exists() {
        return Ok(Reply::Integer(0));
    }
    let ids = arguments[1..].iter().map(|id| Id::parse(id)).collect::<Result<Vec<_>>>()?;
    let removed = stream.remove(db, &ids)?;
    stream.save(db, "xdel").map(|()| Reply::count(removed))
}

pub(super) fn xsetid(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let too_small = |what: &str, bound: &str| {
        Err(format!("ERR The {what} specified in XSETID is smaller than {bound}").into())
    };
    let (id, mut added, mut deleted_id) = (Id::parse(&arguments[1])?, None, Id::MIN);
    for option in arguments[2..].chunks(2) {
        let [name, value] = option else { return Err(Error::SYNTAX) };
        match &lowered(name)[..] {
            b"entriesadded" => added = Some(unsigned(value, "ERR entries_added must be positive")?),
            b"maxdeletedid" => deleted_id = Id::parse(value)?,
            _ => return Err(Error::SYNTAX),
        }
        if id < deleted_id {
            return too_small("ID", "the provided max_deleted_entry_id");
        }
    }
    let mut stream = Stream::open_existing(db, &arguments[0])?;
    if id < stream.deleted_id_max {
        return too_small("ID", "current max_deleted_entry_id");
    }
    if stream.up_to(db, id)? < stream.len() {
        return too_small("ID", "the target stream top item");
    }
    if added.is_some_and(|added| added < stream.len()) {
        return too_small("entries_added", "the target stream length");
    }
    (stream.last_id, stream.entries_added) = (id, added.unwrap_or(stream.entries_added));
    if deleted_id != Id::MIN {
        stream.deleted_id_max = deleted_id;
    }
    stream.touch();
    stream.save(db, "xsetid").map(|()| Reply::OK)
}

/// The options of `XADD` and `XTRIM`.
#[derive(Default)]
struct Options {
    /// `NOMKSTREAM`.
    must_exist: bool,
    threshold: Option<Threshold>,
    /// `~` allows a trim to keep further entries. Ringfort keeps only those that exceed the limit.
    is_approximate: bool,
    /// The most entries that the trim removes. 0 means no limit.
    limit: Option<u64>,
}

#[derive(Clone, Copy)]
enum Threshold {
    MaxLen(u64),
    MinId(Id),
}

impl Options {
    /// Also returns the words that follow the options.
    fn parse(mut words: &[Bytes]) -> Result<(Self, &[Bytes])> {
        let mut options = Self::default();
        while let [option, rest @ ..] = words {
            words = match (&lowered(option)[..], rest) {
                (b"nomkstream", _) => {
                    options.must_exist = true;
                    rest
                }
                (b"limit", [limit, rest @ ..]) => {
                    options.limit = Some(unsigned(limit, "ERR The LIMIT argument must be >= 0.")?);
                    rest
                }
                (name @ (b"maxlen" | b"minid"), [first, others @ ..]) => {
                    let has_operator = !others.is_empty() && (first == "~" || first == "=");
                    let rest = if has_operator { others } else { rest };
                    options.is_approximate = first == "~";
                    options.set_threshold(name, &rest[0])?;
                    &rest[1..]
                }
                _ => break,
            };
        }
        Ok((options, words))
    }

    fn set_threshold(&mut self, name: &[u8], value: &[u8]) -> Result<()> {
        if self.threshold.is_some() {
            return Err(Error::of(
                "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
            ));
        }
        self.threshold = Some(match name {
            b"minid" => Threshold::MinId(Id::parse(value)?),
            _ => Threshold::MaxLen(unsigned(value, "ERR The MAXLEN argument must be >= 0.")?),
        });
        Ok(())
    }

    fn check_limit(&self) -> Result<()> {
        let missing = match self.limit {
            Some(1..) if self.threshold.is_none() => "specifying a trimming strategy",
            Some(_) if !self.is_approximate => "the special ~ option",
            _ => return Ok(()),
        };
        Err(format!("ERR syntax error, LIMIT cannot be used without {missing}").into())
    }

    /// Returns the number of removed entries.
    fn trim(&self, db: &mut Db<'_>, stream: &mut Stream) -> Result<u64> {
        let excess = match self.threshold {
            Some(Threshold::MaxLen(len)) => stream.len().saturating_sub(len),
            Some(Threshold::MinId(id)) => stream.before(db, id)?,
            None => return Ok(0),
        };
        let count = match self.limit.unwrap_or(TRIM_LIMIT_DEFAULT) {
            limit @ 1.. if self.is_approximate => excess.min(limit),
            _ => excess,
        };
        stream.remove_oldest(db, count).map(|()| count)
    }
}
