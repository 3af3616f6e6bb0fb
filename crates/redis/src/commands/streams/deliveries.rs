//! `XREADGROUP` and `XACK`.

use bytes::Bytes;

use super::budget::Budget;
use super::groups::{Consumer, Group, Pending};
use super::id::Id;
use super::lag::Extent;
use super::layout::{Stream, decode};
use super::reads::{Read, by_stream};
use crate::commands::positions::End;
use crate::db::Db;
use crate::error::{Error, Result, shown};
use crate::long::Large;
use crate::reply::Reply;

pub(super) fn xreadgroup(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let read = Read::parse(db, arguments, true)?;
    let (group, consumer) =
        read.reader.ok_or(Error::of("ERR Missing GROUP option for XREADGROUP"))?;
    let (mut found, mut bytes) = (Vec::new(), 0);
    for (name, id) in read.names.iter().zip(read.ids) {
        let (mut stream, mut group) =
            Stream::open_group(db, name, group, " in XREADGROUP with GROUP option")?;
        let first = parse_first(id)?;
        let budget = if first.is_none() && !read.is_noack {
            Budget::with_growth(db, name, consumer, read.names.len())
        } else {
            Budget::without_growth(db, consumer, read.names.len())
        };
        let mut consumer = stream.see_consumer(db, name, &group, consumer)?;
        let entries = match first {
            Some(first) => deliver_again(db, &mut stream, &group, &consumer, first, &read, budget)?,
            None => deliver(db, &mut stream, &mut group, &mut consumer, &read, budget)?,
        };
        stream.save_consumer(db, &group, &consumer)?;
        if first.is_some() || !entries.is_empty() {
            let entries = Reply::Array(entries.into_inner());
            bytes += entries.bytes();
            db.check_size(bytes)?;
            found.push((Reply::Bulk(name.clone()), entries));
        }
    }
    if let Some(timeout_ms) = read.timeout_ms.filter(|_| found.is_empty()) {
        db.block_group(read.names, group, timeout_ms);
    }
    Ok(by_stream(db, found))
}

pub(super) fn xack(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let mut stream = Stream::open(db, &arguments[0])?;
    let Some(group) = stream.group(db, &arguments[1])? else { return Ok(Reply::Integer(0)) };
    let ids = arguments[2..].iter().map(|id| Id::parse(id)).collect::<Result<Vec<_>>>()?;
    stream.prefetch_pending(db, &group, &ids)?;
    let mut count = 0;
    for id in ids {
        count += i64::from(stream.remove_pending(db, &group, id)?);
    }
    stream.collection.save_quietly(db).map(|()| Reply::Integer(count))
}

/// The first of its pending entries that the consumer wants again. `None`: the consumer wants new entries.
fn parse_first(id: &[u8]) -> Result<Option<Id>> {
    match id {
        b">" => Ok(None),
        b"$" | b"+" => Err(format!(
            "ERR The {0} ID is meaningless in the context of XREADGROUP: use > for new entries, or an ID for the pending entries of this consumer",
            shown(id)
        )
        .into()),
        _ => Id::parse(id).map(Id::next),
    }
}

fn deliver(
    db: &mut Db<'_>,
    stream: &mut Stream,
    group: &mut Group,
    consumer: &mut Consumer,
    read: &Read<'_>,
    mut budget: Budget,
) -> Result<Large<Vec<Reply>>> {
    let indexes = End::Front.take(stream.up_to(db, group.last_id)?..stream.len(), 0, read.count);
    if indexes.is_empty() {
        return Ok(Large::default());
    }
    let (extent, now) = (Extent::of(db, stream)?, group.clock.now);
    let mut entries = Large(Vec::new());
    for chunk in End::Front.chunks(indexes) {
        for element in stream.elements(db, chunk)? {
            extent.advance(group, Id::of_key(&element.0)?);
            if !read.is_noack {
                stream.put_pending(db, group, &consumer.owning(group.last_id, now, 1))?;
                consumer.active_at = Some(now);
            }
            budget.add(&mut entries, decode(db, element)?);
            if budget.is_spent(stream) {
                return Ok(entries);
            }
        }
    }
    Ok(entries)
}

fn deliver_again(
    db: &mut Db<'_>,
    stream: &mut Stream,
    group: &Group,
    consumer: &Consumer,
    first: Id,
    read: &Read<'_>,
    mut budget: Budget,
) -> Result<Large<Vec<Reply>>> {
    let owned = stream.pending_span(db, (group, Some(consumer)), &(first..=Id::MAX))?;
    let mut entries = Large(Vec::new());
    for chunk in End::Front.chunks(End::Front.take(owned, 0, read.count)) {
        let (all, now) = (stream.pending_at(db, group, chunk)?, group.clock.now);
        stream.prefetch(db, all.iter().map(|pending| pending.id))?;
        for Pending { id, deliveries, .. } in all {
            let entry = match stream.element(db, id)? {
                Some(element) => {
                    stream.put_pending(
                        db,
                        group,
                        &consumer.owning(id, now, deliveries.saturating_add(1)),
                    )?;
                    decode(db, element)?
                }
                None => Reply::Array(vec![Reply::bulk(id), Reply::NullArray]),
            };
            budget.add(&mut entries, entry);
            if budget.is_spent(stream) {
                return Ok(entries);
            }
        }
    }
    Ok(entries)
}
