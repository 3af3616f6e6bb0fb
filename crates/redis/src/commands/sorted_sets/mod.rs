//! Sorted sets.

use ringfort_request::redis::keys::Kind;

use super::algebra::Operation::{Difference, Intersection, Union};
use super::members;
use super::pops::{blocking, bpop, mpop};
use super::positions::End::{Back, Front};
use crate::command::{Command, Function};

mod combinations;
mod layout;
mod ranges;
mod scores;

use combinations::{combine, store, zintercard};
pub(super) use layout::{Scored, SortedSet, decode_member, decode_score, member_key, ordered};
use ranges::By::{Lex, Rank, Score};
pub(super) use ranges::{pair, pop};
use ranges::{zcount, zpop, zrange, zrangestore, zremrange};
pub(super) use scores::zadd;
use scores::{zincrby, zmscore, zrank, zrem, zscore};

pub(super) const COMMANDS: &[Command] = &[
    blocking("bzmpop", -5, |db, it| mpop(db, &it[1..], Kind::SortedSet, it.first()))
        .without_keys()
        .with_counted_keys(2),
    blocking("bzpopmax", -3, |db, it| bpop(db, it, Kind::SortedSet, Back)),
    blocking("bzpopmin", -3, |db, it| bpop(db, it, Kind::SortedSet, Front)),
    Command::write("zadd", -4, zadd).with(Command::JOINS_SERIES),
    Command::read("zcard", 2, |db, it| members::len(db, &it[0], Kind::SortedSet)),
    Command::read("zcount", 4, |db, it| zcount(db, it, Score)),
    combining("zdiff", |db, it| combine(db, it, Difference, "zdiff")),
    storing("zdiffstore", |db, it| store(db, it, Difference, "zdiffstore")),
    Command::write("zincrby", 4, zincrby).with(Command::JOINS_SERIES),
    combining("zinter", |db, it| combine(db, it, Intersection, "zinter")),
    combining("zintercard", zintercard),
    storing("zinterstore", |db, it| store(db, it, Intersection, "zinterstore")),
    Command::read("zlexcount", 4, |db, it| zcount(db, it, Lex)),
    Command::remove("zmpop", -4, |db, it| mpop(db, it, Kind::SortedSet, None))
        .without_keys()
        .with_counted_keys(1),
    Command::read("zmscore", -3, zmscore),
    Command::remove("zpopmax", -2, |db, it| zpop(db, it, Back)),
    Command::remove("zpopmin", -2, |db, it| zpop(db, it, Front)),
    Command::read("zrandmember", -2, |db, it| members::random(db, it, Kind::SortedSet)),
    Command::read("zrange", -4, |db, it| zrange(db, it, None)),
    Command::read("zrangebylex", -4, |db, it| zrange(db, it, Some((Lex, Front)))),
    Command::read("zrangebyscore", -4, |db, it| zrange(db, it, Some((Score, Front)))),
    Command::write("zrangestore", -5, zrangestore).with_keys(1, 2, 1),
    Command::read("zrank", -3, |db, it| zrank(db, it, Front, "zrank")),
    Command::remove("zrem", -3, zrem),
    Command::remove("zremrangebylex", 4, |db, it| zremrange(db, it, Lex)),
    Command::remove("zremrangebyrank", 4, |db, it| zremrange(db, it, Rank)),
    Command::remove("zremrangebyscore", 4, |db, it| zremrange(db, it, Score)),
    Command::read("zrevrange", -4, |db, it| zrange(db, it, Some((Rank, Back)))),
    Command::read("zrevrangebylex", -4, |db, it| zrange(db, it, Some((Lex, Back)))),
    Command::read("zrevrangebyscore", -4, |db, it| zrange(db, it, Some((Score, Back)))),
    Command::read("zrevrank", -3, |db, it| zrank(db, it, Back, "zrevrank")),
    Command::read("zscan", -3, |db, it| members::scan(db, it, Kind::SortedSet)),
    Command::read("zscore", 3, zscore),
    combining("zunion", |db, it| combine(db, it, Union, "zunion")),
    storing("zunionstore", |db, it| store(db, it, Union, "zunionstore")),
];

const fn combining(name: &'static str, function: Function) -> Command {
    Command::read(name, -3, function).without_keys().with_counted_keys(1)
}

const fn storing(name: &'static str, function: Function) -> Command {
    Command::write(name, -4, function).with_counted_keys(2)
}
