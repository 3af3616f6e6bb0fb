//! Geospatial indexes: sorted sets whose scores stand for points.

mod geometry;
mod points;
mod query;
mod search;

use bytes::Bytes;

use super::arguments::lowered;
use super::sorted_sets::{SortedSet, zadd};
use crate::command::{Command, Function};
use crate::db::Db;
use crate::error::{Error, Result};
use crate::long::{Large, paced};
use crate::reply::{Protocol, Reply};
use geometry::Point;
use points::{COORDINATES_BYTES, POINT_WORK, coordinates, distance, locate};
use query::Syntax::{Radius, RadiusByMember, Search};
use search::search;

pub(super) const COMMANDS: &[Command] = &[
    Command::write("geoadd", -5, geoadd),
    Command::read("geodist", -4, geodist),
    Command::read("geohash", -2, |db, it| {
        describe(db, it, &Reply::Null, |point, _| Reply::bulk(point.geohash()))
    }),
    Command::read("geopos", -2, |db, it| describe(db, it, &Reply::NullArray, coordinates)),
    storing("georadius", -6, |db, it| search(db, it, Radius, true)).with_store_option(6),
    Command::read("georadius_ro", -6, |db, it| search(db, it, Radius, false)),
    storing("georadiusbymember", -5, |db, it| search(db, it, RadiusByMember, true))
        .with_store_option(5),
    Command::read("georadiusbymember_ro", -5, |db, it| search(db, it, RadiusByMember, false)),
    Command::read("geosearch", -7, |db, it| search(db, it, Search, false)),
    storing("geosearchstore", -8, |db, it| search(db, it, Search, true)).with_keys(1, 2, 1),
];

const fn storing(name: &'static str, arity: i32, function: Function) -> Command {
    Command::write(name, arity, function).with(Command::LOOKS_UP)
}

fn geoadd(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let is_option = |word: &&Bytes| matches!(&lowered(word)[..], b"nx" | b"xx" | b"ch");
    let (head, rest) = arguments.split_at(1 + paced(&arguments[1..]).take_while(is_option).count());
    let has = |option: &[u8]| paced(&head[1..]).any(|word| word.eq_ignore_ascii_case(option));
    let ((places, []), false) = (rest.as_chunks(), has(b"nx") && has(b"xx")) else {
        return Err(Error::SYNTAX);
    };
    db.hold(size_of_val(arguments))?;
    let mut words = Large(Vec::with_capacity(head.len() + 2 * places.len()));
    words.extend(paced(head).cloned());
    for [longitude, latitude, member] in places {
        db.spend(POINT_WORK)?;
        words.extend([
            Point::parse(longitude, latitude)?.score().to_string().into(),
            member.clone(),
        ]);
    }
    zadd(db, &words)
}

fn geodist(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let unit = match &arguments[3..] {
        [] => 1.0,
        [unit] => query::parse_unit(unit)?,
        _ => return Err(Error::SYNTAX),
    };
    let mut set = SortedSet::open(db, &arguments[0])?;
    let points = locate(db, &mut set, &arguments[1])?.zip(locate(db, &mut set, &arguments[2])?);
    Ok(points.map_or(Reply::Null, |(from, to)| distance(from.distance(to) / unit)))
}

/// `GEOHASH` and `GEOPOS`.
fn describe(
    db: &mut Db<'_>,
    arguments: &[Bytes],
    absent: &Reply,
    reply: fn(Point, Protocol) -> Reply,
) -> Result<Reply> {
    let (mut set, members) = (SortedSet::open(db, &arguments[0])?, &arguments[1..]);
    set.prefetch(db, members)?;
    let replies = members.iter().map(|member| {
        db.hold(COORDINATES_BYTES)?;
        let point = locate(db, &mut set, member)?;
        Ok(point.map_or_else(|| absent.clone(), |point| reply(point, db.protocol())))
    });
    replies.collect::<Result<_>>().map(Large::into_inner).map(Reply::Array)
}
