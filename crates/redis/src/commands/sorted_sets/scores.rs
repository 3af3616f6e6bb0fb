//! The commands that name single members of a sorted set.

use bytes::Bytes;
use smallvec::SmallVec;

use super::layout::SortedSet;
use crate::commands::arguments::lowered;
use crate::commands::positions::End;
use crate::db::Db;
use crate::error::{Error, Result};
use crate::long::paced;
use crate::number::float;
use crate::reply::Reply;

/// The options of `ZADD`, under their names in Redis.
#[derive(Default)]
struct Options {
    nx: bool,
    xx: bool,
    gt: bool,
    lt: bool,
    ch: bool,
    incr: bool,
}

pub(crate) fn zadd(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    add(db, arguments, Options::default())
}

pub(super) fn zincrby(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    add(db, arguments, Options { incr: true, ..Options::default() })
}

pub(super) fn zrem(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let (mut set, mut removed) = (SortedSet::open(db, &arguments[0])?, 0);
    set.prefetch_changes(db, arguments[1..].iter().map(|member| (member, None)))?;
    for member in &arguments[1..] {
        removed += i64::from(set.remove(db, member)?);
    }
    set.save(db, "zrem").map(|()| Reply::Integer(removed))
}

pub(super) fn zscore(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    SortedSet::open(db, &arguments[0])?.score(db, &arguments[1]).map(optional)
}

pub(super) fn zmscore(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let (mut set, members) = (SortedSet::open(db, &arguments[0])?, &arguments[1..]);
    set.prefetch(db, members)?;
    let scores = members.iter().map(|member| set.score(db, member).map(optional));
    scores.collect::<Result<_>>().map(Reply::Array)
}

pub(super) fn zrank(
    db: &mut Db<'_>,
    arguments: &[Bytes],
    from: End,
    command: &str,
) -> Result<Reply> {
    let with_score = match &arguments[2..] {
        [] => false,
        [option] if option.eq_ignore_ascii_case(b"withscore") => true,
        [_] => return Err(Error::SYNTAX),
        _ => return Err(Error::arity(command)),
    };
    let (mut set, member) = (SortedSet::open(db, &arguments[0])?, &arguments[1]);
    let Some(score) = set.score(db, member)? else {
        return Ok(if with_score { Reply::NullArray } else { Reply::Null });
    };
    let rank = Reply::count(from.take(0..set.len(), set.rank(db, member, score)?, 1).start);
    Ok(if with_score { Reply::Array(vec![rank, Reply::Double(score)]) } else { rank })
}

fn add(db: &mut Db<'_>, arguments: &[Bytes], mut options: Options) -> Result<Reply> {
    let pairs = options.parse(&arguments[1..])?;
    let scores =
        paced(pairs).map(|[score, _]| float(score)).collect::<Result<SmallVec<[f64; 2]>>>()?;
    let mut set = SortedSet::open(db, &arguments[0])?;
    set.prefetch_changes(
        db,
        pairs.iter().zip(&scores).map(|([_, member], it)| (member, Some(*it))),
    )?;
    let (mut count, mut new) = (0, None);
    for ([_, member], score) in pairs.iter().zip(scores) {
        set.update(db, member, |old| {
            new = options.new_score(old, score)?;
            count += i64::from(new.is_some() && new != old && (old.is_none() || options.ch));
            Ok(new)
        })?;
    }
    match options.incr {
        true => set.save(db, "zincr").map(|()| optional(new)),
        false => set.save(db, "zadd").map(|()| Reply::Integer(count)),
    }
}

impl Options {
    /// Returns the scores and members that follow the options.
    fn parse<'a>(&mut self, mut words: &'a [Bytes]) -> Result<&'a [[Bytes; 2]]> {
        while let [word, rest @ ..] = words {
            match &lowered(word)[..] {
                b"nx" => self.nx = true,
                b"xx" => self.xx = true,
                b"gt" => self.gt = true,
                b"lt" => self.lt = true,
                b"ch" => self.ch = true,
                b"incr" => self.incr = true,
                _ => break,
            }
            words = rest;
        }
        let (pairs @ [_, ..], []) = words.as_chunks() else { return Err(Error::SYNTAX) };
        if self.nx && self.xx {
            Err(Error::of("ERR XX and NX options at the same time are not compatible"))
        } else if self.gt && self.lt || self.nx && (self.gt || self.lt) {
            Err(Error::of("ERR GT, LT, and/or NX options at the same time are not compatible"))
        } else if self.incr && pairs.len() > 1 {
            Err(Error::of("ERR INCR option supports a single increment-element pair"))
        } else {
            Ok(pairs)
        }
    }

    /// `None`: an option forbids the change.
    fn new_score(&self, old: Option<f64>, given: f64) -> Result<Option<f64>> {
        let Some(old) = old else { return Ok((!self.xx).then_some(given)) };
        match if self.incr { old + given } else { given } {
            new if self.nx || self.gt && new <= old || self.lt && new >= old => Ok(None),
            new if new.is_nan() => Err(Error::of("ERR resulting score is not a number (NaN)")),
            new => Ok(Some(new)),
        }
    }
}

fn optional(score: Option<f64>) -> Reply {
    score.map_or(Reply::Null, Reply::Double)
}
