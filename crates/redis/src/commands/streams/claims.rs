//! `XCLAIM` and `XAUTOCLAIM`, with which a consumer takes over the pending entries of others.

use bytes::Bytes;

use super::budget::Budget;
use super::clock::Clock;
use super::groups::{Consumer, Group, Pending};
use super::id::Id;
use super::layout::{Stream, decode};
use crate::commands::arguments::lowered;
use crate::commands::positions::End;
use crate::db::Db;
use crate::error::{Error, Result, shown};
use crate::long::Large;
use crate::number::parse_integer;
use crate::program_limits::ITEM_BYTES;
use crate::reply::Reply;

const COUNT_DEFAULT: u64 = 100;
const COUNT_MAX: i64 = i64::MAX / 16;
/// `XAUTOCLAIM` examines this many pending entries for each one that it may claim.
const ATTEMPTS: u64 = 10;

pub(super) fn xclaim(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let (stream, mut group) = Stream::open_group(db, &arguments[0], &arguments[1], "")?;
    let mut terms = Terms::new(&arguments[3], "XCLAIM")?;
    let ids = Vec::from_iter(arguments[4..].iter().map_while(|id| Id::parse(id).ok()));
    group.last_id =
        group.last_id.max(terms.parse_options(group.clock, &arguments[4 + ids.len()..])?);
    let mut claim = Claim::begin(db, (stream, group), arguments, terms)?;
    claim.stream.prefetch_pending(db, &claim.group, &ids)?;
    claim.stream.prefetch(db, ids.iter().copied())?;
    for id in ids {
        let pending = claim.stream.pending(db, &claim.group, id)?;
        claim.attempt(db, id, pending.as_ref())?;
        // A program that forces claims restores a state, and may not expect a part of it.
        if !claim.terms.is_forced && claim.budget.is_spent(&claim.stream) {
            break;
        }
    }
    claim.finish(db).map(|[claimed, _]| claimed)
}

pub(super) fn xautoclaim(db: &mut Db<'_>, arguments: &[Bytes]) -> Result<Reply> {
    let mut terms = Terms::new(&arguments[3], "XAUTOCLAIM")?;
    let first = Id::parse_bound(&arguments[4], End::Front)?;
    let (mut count, mut words) = (COUNT_DEFAULT, &arguments[5..]);
    while let Some(option) = words.split_off_first() {
        match (&lowered(option)[..], words) {
            (b"justid", _) => terms.is_just_id = true,
            (b"count", [value, rest @ ..]) => {
                let value = parse_integer(value).filter(|count| (1..=COUNT_MAX).contains(count));
                (count, words) =
                    (value.ok_or(Error::of("ERR COUNT must be > 0"))?.unsigned_abs(), rest);
            }
            _ => return Err(Error::SYNTAX),
        }
    }
    let opened = Stream::open_group(db, &arguments[0], &arguments[1], "")?;
    let mut claim = Claim::begin(db, opened, arguments, terms)?;
    let cursor = claim.scan(db, first, count)?;
    let [claimed, deleted] = claim.finish(db)?;
    Ok(Reply::Array(vec![Reply::bulk(cursor), claimed, deleted]))
}

/// Which entries are claimed, and what becomes of them.
#[derive(Default)]
struct Terms {
    idle_ms_min: u64,
    /// `None`: the present.
    delivered_at: Option<u64>,
    deliveries: Option<u64>,
    is_forced: bool,
    is_just_id: bool,
}

impl Terms {
    fn new(idle_ms_min: &[u8], command: &str) -> Result<Self> {
        let invalid = || format!("ERR Invalid min-idle-time argument for {command}");
        let idle_ms_min = parse_integer(idle_ms_min).ok_or_else(invalid)?.max(0).unsigned_abs();
        Ok(Self { idle_ms_min, ..Self::default() })
    }

    /// Parses the options of `XCLAIM`, and returns its `LASTID`.
    fn parse_options(&mut self, clock: Clock, mut words: &[Bytes]) -> Result<Id> {
        let mut last_id = Id::MIN;
        while let Some(option) = words.split_off_first() {
            let unknown =
                || Error::from(format!("ERR Unrecognized XCLAIM option '{}'", shown(option)));
            let mut value = || words.split_off_first().ok_or_else(unknown);
            // A negative number, or a time in the future, has no effect.
            let mut number = || {
                let invalid = || {
                    format!(
                        "ERR Invalid {} option argument for XCLAIM",
                        shown(option).to_uppercase()
                    )
                };
                Result::Ok(u64::try_from(parse_integer(value()?).ok_or_else(invalid)?).ok())
            };
            match &lowered(option)[..] {
                b"force" => self.is_forced = true,
                b"justid" => self.is_just_id = true,
                b"idle" => self.delivered_at = number()?.and_then(|ms| clock.now.checked_sub(ms)),
                b"time" => self.delivered_at = number()?.map(|time| clock.of_unix(time)),
                b"retrycount" => self.deliveries = number()?,
                b"lastid" => last_id = Id::parse(value()?)?,
                _ => return Err(unknown()),
            }
        }
        Ok(last_id)
    }
}

struct Claim {
    stream: Stream,
    group: Group,
    consumer: Consumer,
    terms: Terms,
    budget: Budget,
    claimed: Large<Vec<Reply>>,
    /// The ids that were pending although their entries are gone.
    deleted: Large<Vec<Reply>>,
}

impl Claim {
    fn begin(
        db: &mut Db<'_>,
        (mut stream, group): (Stream, Group),
        arguments: &[Bytes],
        terms: Terms,
    ) -> Result<Self> {
        let consumer = stream.see_consumer(db, &arguments[0], &group, &arguments[2])?;
        Ok(Self {
            stream,
            group,
            budget: Budget::without_growth(db, &consumer.name, 1),
            consumer,
            terms,
            claimed: Large::default(),
            deleted: Large::default(),
        })
    }

    /// Examines the pending entries from an id on. Returns the next pending id, or `0-0` at the end.
    fn scan(&mut self, db: &mut Db<'_>, mut next: Id, count: u64) -> Result<Id> {
        let mut attempts = count * ATTEMPTS;
        loop {
            let wanted = attempts.min(count - (self.claimed.len() + self.deleted.len()) as u64);
            if wanted == 0 {
                return Ok(next);
            }
            let rest = self.stream.pending_span(db, (&self.group, None), &(next..=Id::MAX))?;
            let mut batch =
                self.stream.pending_at(db, &self.group, End::Front.take(rest, 0, wanted + 1))?;
            let following = if batch.len() as u64 > wanted { batch.pop() } else { None };
            self.stream.prefetch(db, batch.iter().map(|pending| pending.id))?;
            for pending in batch.iter() {
                if attempts < count * ATTEMPTS && self.budget.is_spent(&self.stream) {
                    return Ok(pending.id);
                }
                self.attempt(db, pending.id, Some(pending))?;
                attempts -= 1;
            }
            let Some(following) = following else { return Ok(Id::MIN) };
            next = following.id;
        }
    }

    fn attempt(&mut self, db: &mut Db<'_>, id: Id, pending: Option<&Pending>) -> Result<()> {
        let Self { stream, group, consumer, terms, .. } = self;
        db.running.held_bytes += ITEM_BYTES;
        if !stream.collection.probe(db, &id.key())? {
            self.deleted.extend(stream.remove_pending(db, group, id)?.then(|| Reply::bulk(id)));
        } else if pending.map_or(terms.is_forced, |it| it.idle_ms(group) >= terms.idle_ms_min) {
            let counted =
                pending.map_or(1, |it| it.deliveries).saturating_add((!terms.is_just_id).into());
            stream.put_pending(
                db,
                group,
                &consumer.owning(
                    id,
                    terms.delivered_at.unwrap_or(group.clock.now),
                    terms.deliveries.unwrap_or(counted),
                ),
            )?;
            consumer.active_at = Some(group.clock.now);
            let element = if terms.is_just_id { None } else { stream.element(db, id)? };
            let entry = element.map_or_else(|| Ok(Reply::bulk(id)), |it| decode(db, it))?;
            self.budget.add(&mut self.claimed, entry);
        }
        Ok(())
    }

    /// Returns the claimed entries and the deleted ids.
    fn finish(self, db: &mut Db<'_>) -> Result<[Reply; 2]> {
        self.stream.save_consumer(db, &self.group, &self.consumer)?;
        Ok([self.claimed, self.deleted].map(|all| Reply::Array(all.into_inner())))
    }
}
