//! `XGROUP`.

use bytes::Bytes;

use super::groups::Group;
use super::id::Id;
use super::layout::Stream;
use crate::command::Subcommand;
use crate::commands::arguments::lowered;
use crate::commands::subcommands::{dispatch, misused};
use crate::db::Db;
use crate::error::{Error, Result, shown};
use crate::number::integer;
use crate::reply::Reply;

pub(super) const SUBCOMMANDS: &[Subcommand] = &[
    ("CREATE <key> <group> <id|$> [MKSTREAM] [ENTRIESREAD <count>]", -5, create),
    ("CREATECONSUMER <key> <group> <consumer>", 5, create_consumer),
    ("DELCONSUMER <key> <group> <consumer>", 5, delete_consumer),
    ("DESTROY <key> <group>", 4, destroy),
    ("SETID <key> <group> <id|$> [ENTRIESREAD <count>]", -5, set_id),
];

pub(super) fn xgroup(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    dispatch(db, "XGROUP", SUBCOMMANDS, arguments)
}

/// The group that the arguments of a subcommand name.
pub(super) fn named_group(
    db: &mut Db<'_>,
    stream: &mut Stream,
    arguments: &[Bytes],
) -> Result<Group> {
    let (key, name) = (shown(&arguments[1]), shown(&arguments[2]));
    let missing = || format!("NOGROUP No such consumer group '{name}' for key name '{key}'").into();
    stream.group(db, &arguments[2])?.ok_or_else(missing)
}

fn create(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let (makes_stream, entries_read) = parse_options(arguments, true)?;
    let mut stream =
        if makes_stream { Stream::open(db, &arguments[1])? } else { open(db, arguments)? };
    let last_id = if arguments[3] == "$" { stream.last_id } else { Id::parse(&arguments[3])? };
    if stream.group(db, &arguments[2])?.is_some() {
        return Err(Error::of("BUSYGROUP Consumer Group name already exists"));
    }
    let mut group = stream.new_group(db, &arguments[2])?;
    (group.last_id, group.entries_read) = (last_id, entries_read);
    stream.put_group(db, &group)?;
    // A new group does not help to empty a full node.
    db.running.removes_first.get_or_insert(false);
    stream.save(db, "xgroup-create").map(|()| Reply::OK)
}

fn set_id(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let (_, entries_read) = parse_options(arguments, false)?;
    let mut stream = open(db, arguments)?;
    let mut group = named_group(db, &mut stream, arguments)?;
    group.entries_read = entries_read;
    group.last_id = match &arguments[3][..] {
        b"$" => stream.last_id,
        b"-" => Id::MIN,
        b"+" => Id::MAX,
        id => Id::parse(id)?,
    };
    stream.raise_counter(db)?;
    stream.put_group(db, &group)?;
    stream.save(db, "xgroup-setid").map(|()| Reply::OK)
}

fn destroy(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let mut stream = open(db, arguments)?;
    let Some(group) = stream.group(db, &arguments[2])? else { return Ok(Reply::Integer(0)) };
    stream.remove_group(db, &group)?;
    stream.save(db, "xgroup-destroy").map(|()| Reply::Integer(1))
}

fn create_consumer(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let mut stream = open(db, arguments)?;
    let group = named_group(db, &mut stream, arguments)?;
    if stream.consumer(db, &group, &arguments[3])?.is_some() {
        return Ok(Reply::Integer(0));
    }
    let consumer = stream.see_consumer(db, &arguments[1], &group, &arguments[3])?;
    stream.save_consumer(db, &group, &consumer).map(|()| Reply::Integer(1))
}

fn delete_consumer(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let mut stream = open(db, arguments)?;
    let group = named_group(db, &mut stream, arguments)?;
    let Some(consumer) = stream.consumer(db, &group, &arguments[3])? else {
        return Ok(Reply::Integer(0));
    };
    let pending = stream.remove_consumer(db, &group, &consumer)?;
    stream.save(db, "xgroup-delconsumer").map(|()| Reply::count(pending))
}

fn open(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Stream> {
    // Client libraries look for this text.
    Some(Stream::open(db, &arguments[1])?).filter(Stream::exists).ok_or(Error::of(
        "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to create an empty stream automatically.",
    ))
}

/// Returns `MKSTREAM` and `ENTRIESREAD`.
fn parse_options(arguments: &[Bytes], creates: bool) -> Result<(bool, Option<u64>)> {
    let (mut words, mut makes_stream, mut entries_read) = (&arguments[4..], false, None);
    while let Some(option) = words.split_off_first() {
        match (&lowered(option)[..], words) {
            (b"mkstream", _) if creates => makes_stream = true,
            (b"entriesread", [count, rest @ ..]) => match integer(count)? {
                ..-1 => return Err(Error::of("ERR value for ENTRIESREAD must be positive or -1")),
                count => (entries_read, words) = (count.try_into().ok(), rest),
            },
            _ => return Err(misused("XGROUP", &arguments[0])),
        }
    }
    Ok((makes_stream, entries_read))
}
