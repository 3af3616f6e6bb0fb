//! `XINFO`.

use bytes::Bytes;

use super::groups::{ALL_IDS, Consumer, Group, Holder, Pending, len};
use super::lag::Extent;
use super::layout::Stream;
use super::management::named_group;
use crate::command::Subcommand;
use crate::commands::positions::End;
use crate::commands::subcommands::{dispatch, misused};
use crate::db::Db;
use crate::error::Result;
use crate::long::Large;
use crate::number::integer;
use crate::program_limits::ITEM_BYTES;
use crate::reply::Reply;

pub(super) const SUBCOMMANDS: &[Subcommand] = &[
    ("CONSUMERS <key> <group>", 4, consumers),
    ("GROUPS <key>", 3, groups),
    ("STREAM <key> [FULL [COUNT <count>]]", -3, stream),
];
/// Clients expect the two fields about Redis's radix tree, whose nodes have up to this many entries.
const NODE_ENTRIES: u64 = 100;

type Field = (&'static str, Reply);

pub(super) fn xinfo(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    dispatch(db, "XINFO", SUBCOMMANDS, arguments)
}

fn consumers(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let mut stream = Stream::open_existing(db, &arguments[1])?;
    let group = named_group(db, &mut stream, arguments)?;
    let (all, since) =
        (stream.consumers(db, &group)?, |time| Reply::count(group.clock.since(time)));
    list(db, all, |db, consumer| {
        Ok(vec![
            ("name", Reply::Bulk(consumer.name.clone())),
            ("pending", Reply::count(stream.pending_count(db, (&group, Some(consumer)))?)),
            ("idle", since(consumer.seen_at)),
            ("inactive", consumer.active_at.map_or(Reply::Integer(-1), since)),
        ])
    })
}

fn groups(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let mut stream = Stream::open_existing(db, &arguments[1])?;
    let (all, extent) = (stream.groups(db)?, Extent::of(db, &mut stream)?);
    list(db, all, |db, group| {
        let mut fields = vec![
            ("name", Reply::Bulk(group.name.clone())),
            ("consumers", Reply::count(stream.consumer_count(db, group)?)),
            ("pending", Reply::count(stream.pending_count(db, (group, None))?)),
        ];
        fields.extend(progress(db, &mut stream, &extent, group)?);
        Ok(fields)
    })
}

fn stream(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let mut stream = Stream::open_existing(db, &arguments[1])?;
    let (all, nodes) = (0..stream.len(), stream.len().div_ceil(NODE_ENTRIES));
    let mut fields = vec![
        ("length", Reply::count(stream.len())),
        ("radix-tree-keys", Reply::count(nodes)),
        ("radix-tree-nodes", Reply::count(nodes + 1)),
        ("last-generated-id", Reply::bulk(stream.last_id)),
        ("max-deleted-entry-id", Reply::bulk(stream.deleted_id_max)),
        ("entries-added", Reply::count(stream.entries_added)),
        ("recorded-first-entry-id", Reply::bulk(stream.first_id(db)?)),
    ];
    if arguments.len() == 2 {
        fields.push(("groups", Reply::count(stream.group_count(db)?)));
        for (name, end) in [("first-entry", End::Front), ("last-entry", End::Back)] {
            fields.push((
                name,
                stream.entries(db, end.take(all.clone(), 0, 1))?.pop().unwrap_or(Reply::Null),
            ));
        }
    } else {
        let count = parse_full(arguments)?;
        fields.push(("entries", Reply::Array(stream.entries(db, End::Front.take(all, 0, count))?)));
        fields.push(("groups", full_groups(db, &mut stream, count)?));
    }
    Ok(map(fields))
}

fn full_groups(db: &mut Db<'_>, stream: &mut Stream, count: u64) -> Result<Reply> {
    let (all, extent) = (stream.groups(db)?, Extent::of(db, stream)?);
    list(db, all, |db, group| {
        let mut fields = vec![("name", Reply::Bulk(group.name.clone()))];
        fields.extend(progress(db, stream, &extent, group)?);
        fields.extend(pending(db, stream, (group, None), count)?);
        let consumers = stream.consumers(db, group)?;
        let shown = |time| Reply::count(group.clock.to_unix(time));
        let describe = |db: &mut Db<'_>, consumer: &Consumer| {
            let mut fields = vec![
                ("name", Reply::Bulk(consumer.name.clone())),
                ("seen-time", shown(consumer.seen_at)),
                ("active-time", consumer.active_at.map_or(Reply::Integer(-1), shown)),
            ];
            fields.extend(pending(db, stream, (group, Some(consumer)), count)?);
            Ok(fields)
        };
        fields.push(("consumers", list(db, consumers, describe)?));
        Ok(fields)
    })
}

fn progress(
    db: &mut Db<'_>,
    stream: &mut Stream,
    extent: &Extent,
    group: &Group,
) -> Result<[Field; 3]> {
    let lag = extent.shows_lag(group).then(|| stream.after(db, group.last_id)).transpose()?;
    Ok([
        ("last-delivered-id", Reply::bulk(group.last_id)),
        ("entries-read", group.entries_read.map_or(Reply::Null, Reply::count)),
        ("lag", lag.map_or(Reply::Null, Reply::count)),
    ])
}

fn pending(
    db: &mut Db<'_>,
    stream: &mut Stream,
    holder: Holder<'_>,
    count: u64,
) -> Result<[Field; 2]> {
    let all = stream.pending_span(db, holder, &ALL_IDS)?;
    let shown = stream.pending_at(db, holder.0, End::Front.take(all.clone(), 0, count))?;
    let describe = |it: Pending| {
        let owner = holder.1.is_none().then_some(Reply::Bulk(it.owner));
        let numbers = [holder.0.clock.to_unix(it.delivered_at), it.deliveries].map(Reply::count);
        Reply::Array([Reply::bulk(it.id)].into_iter().chain(owner).chain(numbers).collect())
    };
    Ok([
        ("pel-count", Reply::count(len(all))),
        ("pending", Reply::Array(shown.into_iter().map(describe).collect())),
    ])
}

fn list<T>(
    db: &mut Db<'_>,
    all: Large<Vec<T>>,
    mut describe: impl FnMut(&mut Db<'_>, &T) -> Result<Vec<Field>>,
) -> Result<Reply> {
    let mut maps = Large(Vec::new());
    for item in all {
        let fields = describe(db, &item)?;
        db.running.held_bytes += 2 * ITEM_BYTES * fields.len();
        maps.push(map(fields));
    }
    Ok(Reply::Array(maps.into_inner()))
}

fn map(fields: Vec<Field>) -> Reply {
    Reply::Map(fields.into_iter().map(|(name, value)| (Reply::bulk(name), value)).collect())
}

/// Parses `FULL [COUNT count]`, and returns the number of entries to show.
fn parse_full(arguments: &[Bytes]) -> Result<u64> {
    const COUNT_DEFAULT: u64 = 10;
    match &arguments[2..] {
        [full] if full.eq_ignore_ascii_case(b"full") => Ok(COUNT_DEFAULT),
        [full, name, count]
            if full.eq_ignore_ascii_case(b"full") && name.eq_ignore_ascii_case(b"count") =>
        {
            let count = u64::try_from(integer(count)?).unwrap_or(COUNT_DEFAULT);
            Ok(if count == 0 { u64::MAX } else { count })
        }
        _ => Err(misused("XINFO", &arguments[0])),
    }
}
