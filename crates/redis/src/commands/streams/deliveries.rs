//! `XREADGROUP` and `XACK`.

use bytes::Bytes;
use ringfort_request::redis::keys;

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

/// The memory that a delivery takes: so many times the size of the entry, and the elements and pages of a pending entry.
const ENTRY_COPIES: usize = 4;
const DELIVERY_BYTES: usize = 2048;
/// What a pending entry adds to a quota, besides the name of its consumer.
const PENDING_BYTES: u64 = 512;
/// A full quota admits this much growth from one command that removes data, and a cache admits this share of its limit.
const QUOTA_BYTES_MAX: u64 = 4 << 20;
const CACHE_SHARE: u64 = 8;
/// A full disk admits a rewrite of twice this size without a charge to its reserve.
const REWRITTEN_BYTES_MIN: usize = 32 << 10;

/// The limits of the deliveries from one stream. A backlog is delivered in parts if it exceeds the memory of a program, or the space that
/// the nodes or a quota have for pending entries. A consumer that names no `COUNT` would otherwise fail for ever.
struct Budget {
    bytes: usize,
    /// The cost of each delivery besides its entry.
    delivery_bytes: usize,
    /// The most entries in the reply.
    count: u64,
    /// The size of the pages that repeated deliveries may rewrite. A rewrite takes space on a disk, although the data does not grow.
    rewritten_bytes: usize,
}

impl Budget {
    /// Only a read that `adds` pending entries lets the data grow.
    fn of(db: &Db<'_>, (read, adds): (&Read<'_>, bool), name: &[u8], consumer: &Bytes) -> Self {
        let quotas = &db.leader.quotas;
        let quota = quotas.position_of(&keys::key(db.number(), name)).map(|it| &quotas.list[it]);
        let quota_bytes = quota.filter(|_| adds).and_then(|quota| {
            let limit = quota.enforced_limit()?;
            Some(QUOTA_BYTES_MAX.min(if quota.evicts() { limit / CACHE_SHARE } else { u64::MAX }))
        });
        let (streams, pending_bytes) = (read.names.len(), PENDING_BYTES + consumer.len() as u64);
        let spare_bytes = if adds { db.leader.spare_bytes } else { usize::MAX };
        Self {
            bytes: (db.leader.long_bytes_max() / 2).min(spare_bytes) / streams,
            delivery_bytes: DELIVERY_BYTES + ENTRY_COPIES * consumer.len(),
            count: quota_bytes.map_or(u64::MAX, |bytes| bytes / streams as u64 / pending_bytes),
            rewritten_bytes: (db.leader.spare_bytes / 2).max(REWRITTEN_BYTES_MIN) / streams,
        }
    }

    /// Adds an entry to the reply, and returns whether another one may follow.
    fn add(&mut self, entries: &mut Vec<Reply>, entry: Reply) -> bool {
        self.bytes = self.bytes.saturating_sub(self.delivery_bytes + ENTRY_COPIES * entry.bytes());
        entries.push(entry);
        self.bytes > 0 && (entries.len() as u64) < self.count
    }
}

pub(super) fn xreadgroup(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let read = Read::parse(db, arguments, true)?;
    let (group, consumer) =
        read.reader.ok_or(Error::of("ERR Missing GROUP option for XREADGROUP"))?;
    let (mut found, mut bytes) = (Vec::new(), 0);
    for (name, id) in read.names.iter().zip(read.ids) {
        let (mut stream, mut group) =
            Stream::open_group(db, name, group, " in XREADGROUP with GROUP option")?;
        let first = parse_first(id)?;
        let adds = first.is_none() && !read.is_noack;
        let limits = (&read, Budget::of(db, (&read, adds), name, consumer));
        let mut consumer = stream.see_consumer(db, (name, &group), consumer)?;
        let entries = match first {
            Some(first) => deliver_again(db, &mut stream, (&group, &consumer), first, limits)?,
            None => deliver(db, &mut stream, (&mut group, &mut consumer), limits)?,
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
    (group, consumer): (&mut Group, &mut Consumer),
    (read, mut budget): (&Read<'_>, Budget),
) -> Result<Large<Vec<Reply>>> {
    let indexes = End::Front.take(stream.up_to(db, group.last_id)?..stream.len(), 0, read.count);
    if indexes.is_empty() {
        return Ok(Large::default());
    }
    let (extent, now) = (Extent::of(db, stream)?, db.unix_ms());
    let mut entries = Large(Vec::new());
    for chunk in End::Front.chunks(indexes) {
        for element in stream.elements(db, chunk)? {
            extent.advance(group, Id::of_key(&element.0)?);
            if !read.is_noack {
                stream.put_pending(db, group, &consumer.owning(group.last_id, now, 1))?;
                consumer.active_at = Some(now);
            }
            if !budget.add(&mut entries, decode(db, element)?) {
                return Ok(entries);
            }
        }
    }
    Ok(entries)
}

fn deliver_again(
    db: &mut Db<'_>,
    stream: &mut Stream,
    (group, consumer): (&Group, &Consumer),
    first: Id,
    (read, mut budget): (&Read<'_>, Budget),
) -> Result<Large<Vec<Reply>>> {
    let owned = stream.pending_span(db, (group, Some(consumer)), &(first..=Id::MAX))?;
    let mut entries = Large(Vec::new());
    for chunk in End::Front.chunks(End::Front.take(owned, 0, read.count)) {
        let (all, now) = (stream.pending_at(db, group, chunk)?, db.unix_ms());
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
            let has_room = stream.collection.changed_bytes() < budget.rewritten_bytes;
            if !budget.add(&mut entries, entry) || !has_room {
                return Ok(entries);
            }
        }
    }
    Ok(entries)
}
