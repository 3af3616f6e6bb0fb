//! The commands on a range of a sorted set. Every range is first converted to ranks, so counts and offsets cost O(log n).

use std::ops::Range;

use bytes::Bytes;
use ringfort_request::redis::Events;
use ringfort_request::redis::keys::Kind;

use super::layout::{Scored, SortedSet};
use crate::commands::arguments::{Indexes, lowered, optional_count};
use crate::commands::positions::End;
use crate::db::Db;
use crate::error::{Error, Result};
use crate::long::Large;
use crate::number::{integer, parse_float};
use crate::reply::Reply;

/// What the bounds of a range are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum By {
    Rank,
    Score,
    Lex,
}

/// `fixed` is what the name of a command such as `ZREVRANGEBYSCORE` says.
pub(super) fn zrange(
    db: &mut Db<'_>,
    arguments: &[Bytes],
    fixed: Option<(By, End)>,
) -> Result<Reply> {
    let query = Query::parse(&arguments[1..], fixed, true)?;
    Ok(reply(query.run(db, &arguments[0])?, query.with_scores))
}

pub(super) fn zrangestore(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let members = Query::parse(&arguments[2..], None, false)?.run(db, &arguments[1])?;
    SortedSet::store(db, &arguments[0], &members, "zrangestore")
        .map(|()| Reply::count(members.len()))
}

pub(super) fn zcount(db: &mut Db<'_>, arguments: &[Bytes], by: By) -> Result<Reply> {
    let (_, ranks) = Bounds::parse(&arguments[1..], by, End::Front)?.open(db, &arguments[0])?;
    Ok(Reply::count(ranks.end - ranks.start))
}

pub(super) fn zremrange(db: &mut Db<'_>, arguments: &[Bytes], by: By) -> Result<Reply> {
    let (mut set, ranks) =
        Bounds::parse(&arguments[1..], by, End::Front)?.open(db, &arguments[0])?;
    let count = ranks.end - ranks.start;
    let event = match by {
        By::Rank => "zremrangebyrank",
        By::Score => "zremrangebyscore",
        By::Lex => "zremrangebylex",
    };
    if count == set.len() {
        if count > 0 {
            db.notify(Events::of(Kind::SortedSet), event, &arguments[0])?;
        }
        // Removing the key works for a sorted set of any size.
        db.delete(&arguments[0])?;
    } else {
        set.remove_range(db, ranks)?;
        set.save(db, event)?;
    }
    Ok(Reply::count(count))
}

pub(super) fn zpop(db: &mut Db<'_>, arguments: &[Bytes], end: End) -> Result<Reply> {
    let count = optional_count(&arguments[1..])?;
    let mut popped = pop(db, &arguments[0], end, count.unwrap_or(1))?;
    Ok(match count {
        Some(_) => reply(popped, true),
        None => popped.pop().map_or(Reply::Array(Vec::new()), pair),
    })
}

/// Removes and returns up to `count` members.
pub(in crate::commands) fn pop(
    db: &mut Db<'_>,
    name: &Bytes,
    end: End,
    count: u64,
) -> Result<Large<Vec<Scored>>> {
    let mut set = SortedSet::open(db, name)?;
    let popped = set.take(db, end.take(0..set.len(), 0, count))?;
    set.save(db, if end == End::Front { "zpopmin" } else { "zpopmax" })
        .map(|()| Large(end.arrange(popped.into_inner())))
}

/// A member and its score as an array.
pub(in crate::commands) fn pair((member, score): Scored) -> Reply {
    Reply::Array(vec![Reply::Bulk(member), Reply::Double(score)])
}

pub(super) fn reply(members: Large<Vec<Scored>>, with_scores: bool) -> Reply {
    let pairs = members.into_iter().map(|(member, it)| (Reply::Bulk(member), Reply::Double(it)));
    match with_scores {
        true => Reply::Pairs(pairs.collect()),
        false => Reply::Array(pairs.map(|(member, _)| member).collect()),
    }
}

/// The arguments of `ZRANGE` after the key.
struct Query<'a> {
    bounds: Bounds<'a>,
    from: End,
    offset: u64,
    count: u64,
    with_scores: bool,
}

impl<'a> Query<'a> {
    fn parse(words: &'a [Bytes], fixed: Option<(By, End)>, allows_scores: bool) -> Result<Self> {
        let ((mut by, mut from), mut options) = (fixed.unzip(), &words[2..]);
        let (mut limit, mut with_scores) = ([0, -1], false);
        while let Some(option) = options.split_off_first() {
            match (&lowered(option)[..], options) {
                (b"withscores", _) if allows_scores => with_scores = true,
                (b"limit", [offset, count, rest @ ..]) => {
                    (limit, options) = ([integer(offset)?, integer(count)?], rest);
                }
                (b"rev", _) if from.is_none() => from = Some(End::Back),
                (b"byscore", _) if by.is_none() => by = Some(By::Score),
                (b"bylex", _) if by.is_none() => by = Some(By::Lex),
                _ => return Err(Error::SYNTAX),
            }
        }
        let (by, from) = (by.unwrap_or(By::Rank), from.unwrap_or(End::Front));
        if by == By::Rank && limit[1] != -1 {
            return Err(Error::of(
                "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            ));
        }
        if by == By::Lex && with_scores {
            return Err(Error::of(
                "ERR syntax error, WITHSCORES not supported in combination with BYLEX",
            ));
        }
        // A negative offset skips all members, and a negative count takes all members.
        let [offset, count] = limit.map(|number| u64::try_from(number).unwrap_or(u64::MAX));
        let offset = if by == By::Rank { 0 } else { offset };
        Ok(Self { bounds: Bounds::parse(words, by, from)?, from, offset, count, with_scores })
    }

    fn run(&self, db: &mut Db<'_>, name: &Bytes) -> Result<Large<Vec<Scored>>> {
        let (mut set, ranks) = self.bounds.open(db, name)?;
        let members = set.range(db, self.from.take(ranks, self.offset, self.count))?;
        Ok(Large(self.from.arrange(members.into_inner())))
    }
}

enum Bounds<'a> {
    Ranks(Indexes, End),
    Between(Cut<'a>, Cut<'a>),
}

impl<'a> Bounds<'a> {
    /// Parses two words, of which the first is the bound nearer to `from`.
    fn parse(words: &'a [Bytes], by: By, from: End) -> Result<Self> {
        let (near, far) = (&words[0], &words[1]);
        let (min, max) = if from == End::Front { (near, far) } else { (far, near) };
        Ok(match by {
            By::Rank => Self::Ranks(Indexes::parse(near, far)?, from),
            By::Score => Self::Between(Cut::of_score(min, false)?, Cut::of_score(max, true)?),
            By::Lex => Self::Between(Cut::of_member(min, false)?, Cut::of_member(max, true)?),
        })
    }

    /// Opens a sorted set, and finds the ranks within the bounds.
    fn open(&self, db: &mut Db<'_>, name: &Bytes) -> Result<(SortedSet, Range<u64>)> {
        let mut set = SortedSet::open(db, name)?;
        let ranks = match self {
            Self::Ranks(indexes, from) => {
                let Range { start, end } = indexes.positions(set.len());
                from.take(0..set.len(), start, end - start)
            }
            Self::Between(min, max) => {
                let start = min.rank(db, &mut set)?;
                start..max.rank(db, &mut set)?.max(start)
            }
        };
        Ok((set, ranks))
    }
}

/// A place between two members: directly before or after a value, or at an end.
enum Cut<'a> {
    Score { score: f64, is_after: bool },
    Member { member: &'a [u8], is_after: bool },
    At(End),
}

impl<'a> Cut<'a> {
    fn of_score(text: &[u8], is_max: bool) -> Result<Self> {
        let (text, is_after) = text.strip_prefix(b"(").map_or((text, is_max), |it| (it, !is_max));
        // Redis reads an empty bound as 0.
        let score = if text.is_empty() { Some(0.0) } else { parse_float(text) };
        Ok(Self::Score {
            score: score.ok_or(Error::of("ERR min or max is not a float"))?,
            is_after,
        })
    }

    fn of_member(text: &'a [u8], is_max: bool) -> Result<Self> {
        match text {
            b"-" => Ok(Self::At(End::Front)),
            b"+" => Ok(Self::At(End::Back)),
            [b'[', member @ ..] => Ok(Self::Member { member, is_after: is_max }),
            [b'(', member @ ..] => Ok(Self::Member { member, is_after: !is_max }),
            _ => Err(Error::of("ERR min or max not valid string range item")),
        }
    }

    /// The number of members before this place.
    fn rank(&self, db: &mut Db<'_>, set: &mut SortedSet) -> Result<u64> {
        match *self {
            Self::Score { score, is_after } => set.below_score(db, score, is_after),
            Self::Member { member, is_after } => set.below_member(db, member, is_after),
            Self::At(End::Front) => Ok(0),
            Self::At(End::Back) => Ok(set.len()),
        }
    }
}
