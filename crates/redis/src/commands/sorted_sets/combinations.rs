//! The arguments and replies of `ZUNION`, `ZINTER`, `ZDIFF` and their variants.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringfort_request::redis::keys::Kind;

use super::layout::{Scored, SortedSet, ordered};
use super::ranges::reply;
use crate::commands::algebra::{self, Aggregate, Operation, Source};
use crate::commands::arguments::{counted_keys, lowered};
use crate::db::Db;
use crate::error::{Error, Result};
use crate::long::Large;
use crate::number::{integer, parse_float};
use crate::reply::Reply;

pub(super) fn combine(
    db: &mut Db<'_>,
    arguments: &[Bytes],
    operation: Operation,
    command: &str,
) -> Result<Reply> {
    let input = open(db, arguments, command)?;
    let (members, with_scores) = evaluate(db, input, operation, true)?;
    // A sort could not pause. Members with equal scores stay in the order of their bytes.
    let mut sorted = Large(BTreeMap::new());
    for (index, scored) in members.into_iter().enumerate() {
        sorted.insert((ordered(scored.1), index), scored);
    }
    Ok(reply(sorted.into_iter().map(|(_, scored)| scored).collect(), with_scores))
}

pub(super) fn store(
    db: &mut Db<'_>,
    arguments: &[Bytes],
    operation: Operation,
    command: &str,
) -> Result<Reply> {
    let input = open(db, &arguments[1..], command)?;
    let (members, _) = evaluate(db, input, operation, false)?;
    SortedSet::store(db, &arguments[0], &members, command).map(|()| Reply::count(members.len()))
}

pub(super) fn zintercard(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let (sources, options) = open(db, arguments, "zintercard")?;
    algebra::count_intersection(db, sources, algebra::parse_limit(options)?).map(Reply::count)
}

/// Returns the sources, and the options that follow their names.
fn open<'a>(
    db: &mut Db<'_>,
    words: &'a [Bytes],
    command: &str,
) -> Result<(Vec<Source>, &'a [Bytes])> {
    if integer(&words[0])? < 1 {
        return Err(format!("ERR at least 1 input key is needed for '{command}' command").into());
    }
    let (names, options) = counted_keys(words)?.ok_or(Error::SYNTAX)?;
    Ok((Source::open_all(db, names, Kind::SortedSet)?, options))
}

/// Returns the result, and whether the options ask for its scores.
fn evaluate(
    db: &mut Db<'_>,
    (mut sources, mut options): (Vec<Source>, &[Bytes]),
    operation: Operation,
    allows_scores: bool,
) -> Result<(Large<Vec<Scored>>, bool)> {
    let (mut aggregate, mut with_scores) = (Aggregate::Sum, false);
    while let Some(option) = options.split_off_first() {
        match &lowered(option)[..] {
            b"withscores" if allows_scores => with_scores = true,
            b"weights" if operation != Operation::Difference => {
                let weights = options.split_off(..sources.len()).ok_or(Error::SYNTAX)?;
                for (source, weight) in sources.iter_mut().zip(weights) {
                    source.weight =
                        parse_float(weight).ok_or(Error::of("ERR weight value is not a float"))?;
                }
            }
            b"aggregate" if operation != Operation::Difference => {
                aggregate = match &lowered(options.split_off_first().ok_or(Error::SYNTAX)?)[..] {
                    b"sum" => Aggregate::Sum,
                    b"min" => Aggregate::Min,
                    b"max" => Aggregate::Max,
                    _ => return Err(Error::SYNTAX),
                };
            }
            _ => return Err(Error::SYNTAX),
        }
    }
    Ok((operation.apply(db, sources, aggregate)?, with_scores))
}
