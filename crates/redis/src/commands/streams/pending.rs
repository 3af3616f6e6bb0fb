//! `XPENDING`.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use bytes::Bytes;

use super::groups::{ALL_IDS, Group, Holder, Pending, len};
use super::id::Id;
use super::layout::Stream;
use super::reads::parse_count;
use crate::commands::positions::End;
use crate::db::Db;
use crate::error::{Error, Result};
use crate::long::Large;
use crate::program_limits::ITEM_BYTES;
use crate::reply::Reply;

pub(super) fn xpending(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let search = (arguments.len() > 2).then(|| Search::parse(&arguments[2..])).transpose()?;
    let (mut stream, group) = Stream::open_group(db, &arguments[0], &arguments[1], "")?;
    let Some(mut search) = search else { return summary(db, &mut stream, &group) };
    match search.owner.map(|name| stream.consumer(db, &group, name)).transpose()? {
        Some(None) => {}
        consumer => search.run(db, &mut stream, (&group, consumer.flatten().as_ref()))?,
    }
    let describe = |(id, it): (Id, Pending)| {
        let idle = Reply::count(it.idle_ms(&group));
        Reply::Array(vec![
            Reply::bulk(id),
            Reply::Bulk(it.owner),
            idle,
            Reply::count(it.deliveries),
        ])
    };
    Ok(Reply::Array(search.found.into_iter().map(describe).collect()))
}

fn summary(db: &mut Db<'_>, stream: &mut Stream, group: &Group) -> Result<Reply> {
    let all = stream.pending_span(db, (group, None), &ALL_IDS)?;
    if all.is_empty() {
        return Ok(Reply::Array(vec![
            Reply::Integer(0),
            Reply::Null,
            Reply::Null,
            Reply::NullArray,
        ]));
    }
    let (mut reply, mut owners) = (vec![Reply::count(len(all.clone()))], Vec::new());
    for end in [End::Front, End::Back] {
        let outermost = stream.pending_at(db, group, end.take(all.clone(), 0, 1))?;
        reply.extend(outermost.iter().map(|pending| Reply::bulk(pending.id)));
    }
    for consumer in stream.consumers(db, group)? {
        if let count @ 1.. = stream.pending_count(db, (group, Some(&consumer)))? {
            owners.push(Reply::Array(vec![
                Reply::Bulk(consumer.name),
                Reply::bulk(count.to_string()),
            ]));
        }
    }
    reply.push(Reply::Array(owners));
    Ok(Reply::Array(reply))
}

/// A search for the pending entries with the lowest ids that meet some conditions.
struct Search<'a> {
    idle_ms_min: u64,
    ids: RangeInclusive<Id>,
    count: u64,
    owner: Option<&'a Bytes>,
    found: Large<BTreeMap<Id, Pending>>,
}

impl<'a> Search<'a> {
    fn parse(words: &'a [Bytes]) -> Result<Self> {
        let (idle_ms_min, words) = match words {
            _ if !(3..=6).contains(&words.len()) => return Err(Error::SYNTAX),
            [option, ms, rest @ ..] if option.eq_ignore_ascii_case(b"idle") => {
                (parse_count(ms)?, rest)
            }
            _ => (0, words),
        };
        let [first, last, count, rest @ ..] = words else { return Err(Error::SYNTAX) };
        let count = parse_count(count)?;
        let ids = Id::parse_bound(first, End::Front)?..=Id::parse_bound(last, End::Back)?;
        Ok(Self { idle_ms_min, ids, count, owner: rest.first(), found: Large::default() })
    }

    /// Searches by id, but only as long as that is cheaper than reading all idle entries. A search among a million fresh entries thus
    /// ends at once.
    fn run(&mut self, db: &mut Db<'_>, stream: &mut Stream, holder: Holder<'_>) -> Result<()> {
        let by_id = stream.pending_span(db, holder, &self.ids)?;
        if self.idle_ms_min == 0 {
            return self.examine(db, stream, holder.0, End::Front.take(by_id, 0, self.count));
        }
        let before = holder.0.clock.now.saturating_add(1).saturating_sub(self.idle_ms_min);
        let idle = stream.idle_span(db, holder.0, before)?;
        let tried = End::Front.take(by_id.clone(), 0, len(idle.clone()));
        for chunk in End::Front.chunks(tried.clone()) {
            self.examine(db, stream, holder.0, chunk)?;
            if self.found.len() as u64 == self.count {
                return Ok(());
            }
        }
        let mut chunks = End::Front.chunks(if tried == by_id { 0..0 } else { idle });
        chunks.try_for_each(|chunk| self.examine(db, stream, holder.0, chunk))
    }

    fn examine(
        &mut self,
        db: &mut Db<'_>,
        stream: &mut Stream,
        group: &Group,
        positions: Range<u64>,
    ) -> Result<()> {
        for pending in stream.pending_at(db, group, positions)? {
            let bytes = 4 * ITEM_BYTES + pending.owner.len();
            let is_new = pending.idle_ms(group) >= self.idle_ms_min
                && self.ids.contains(&pending.id)
                && self.owner.is_none_or(|name| *name == pending.owner)
                && self.found.insert(pending.id, pending).is_none();
            if self.found.len() as u64 > self.count {
                self.found.pop_last();
            } else if is_new {
                db.running.held_bytes += bytes;
            }
        }
        db.release_copies();
        Ok(())
    }
}
