//! Reads and compares the state of a stream.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{Hash, Hasher};

use redis::{RedisWrite, ToRedisArgs, Value};

use crate::redis::key::{Element, Key, Stop, TIME_TOLERANCE_MS, Word, command, parse};
use crate::redis::server::Database;
use crate::time::now_ms;

const PENDING_PAGE: usize = 2000;

type Fields = HashMap<String, Value>;

/// The id of an entry: its milliseconds in the upper half, and its sequence number in the lower half.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::redis) struct Id(u128);

/// All of a stream except for its entries.
#[derive(Default, Hash)]
pub(in crate::redis) struct State {
    pub(super) head: Head,
    pub(super) groups: BTreeMap<Word, Group>,
}

#[derive(Default, PartialEq, Eq, Hash)]
pub(super) struct Head {
    pub(super) length: usize,
    pub(super) first: Option<Id>,
    /// The greatest id that the stream has ever had.
    pub(super) last: Id,
    /// The number of entries ever added, and the greatest deleted id. Redis has them from version 7.
    pub(super) counters: Option<(u64, Id)>,
    groups: usize,
}

#[derive(Default, Hash)]
pub(super) struct Group {
    pub(super) delivered: Id,
    pub(super) entries_read: Option<u64>,
    pub(super) consumers: BTreeSet<Word>,
    pub(super) pending: BTreeMap<Id, Pending>,
}

pub(super) struct Pending {
    pub(super) owner: Word,
    pub(super) deliveries: u64,
    /// The time of the last delivery by this machine's clock, so that the servers' clocks need not agree.
    delivered_unix_ms: u64,
}

/// Reads a range of entries in pieces.
pub(in crate::redis) struct Entries {
    next: Option<Id>,
    last: Id,
}

impl State {
    /// The parts are read one after the other, so they may not fit together if the stream changes meanwhile.
    pub(in crate::redis) async fn read(database: Database<'_>, name: &[u8]) -> Result<Self, Stop> {
        let (head, mut groups) = (Head::read(database, name).await?, BTreeMap::new());
        let listed: Vec<Fields> = match head.groups {
            0 => Vec::new(),
            _ => database.ask(command("XINFO", ("GROUPS", name))).await?,
        };
        for mut fields in listed {
            let group: Word = parse(fields.remove("name"))?;
            let pending = read_pending(database, name, &group).await?;
            let consumers: Vec<Fields> =
                database.ask(command("XINFO", ("CONSUMERS", name, &group))).await?;
            let mut consumers: BTreeSet<Word> = consumers
                .into_iter()
                .map(|mut it| parse(it.remove("name")))
                .collect::<Result<_, _>>()?;
            // An entry that `XNACK` has released has no owner. Its copy belongs to a consumer with an empty name.
            consumers.extend(pending.values().any(|it| it.owner.is_empty()).then(Word::new));
            let delivered = Id::of_reply(fields.remove("last-delivered-id"))?;
            let read: Option<i64> = parse(fields.remove("entries-read").or(Some(Value::Nil)))?;
            // Some servers lower a greater number when it is set.
            let entries_read =
                read.zip(head.counters).map(|(read, (added, _))| counter(read).min(added));
            groups.insert(group, Group { delivered, entries_read, consumers, pending });
        }
        Ok(Self { head, groups })
    }

    /// Names what differs between two streams.
    pub(in crate::redis) fn difference(&self, other: &Self) -> Option<&'static str> {
        let outline = |head: &Head| (head.length, head.first, head.last);
        if outline(&self.head) != outline(&other.head) {
            return Some("other ids");
        }
        if !self.groups.keys().eq(other.groups.keys()) {
            return Some("other consumer groups");
        }
        // The counters only serve to compute the lag of a group. The removal of a placeholder can raise the greatest deleted id.
        let counters = self.head.counters.zip(other.head.counters);
        self.groups.values().zip(other.groups.values()).find_map(|(this, that)| {
            let mut pending = this.pending.values().zip(that.pending.values());
            if this.delivered != that.delivered
                || counters.is_some_and(|(own, other)| {
                    own.0 != other.0 || this.entries_read != that.entries_read
                })
            {
                Some("another position of a consumer group")
            } else if this.consumers != that.consumers {
                Some("other consumers")
            } else if !this.pending.keys().eq(that.pending.keys())
                || !pending.all(|(this, that)| this.is_like(that, TIME_TOLERANCE_MS))
            {
                Some("other pending entries")
            } else {
                None
            }
        })
    }
}

impl Head {
    pub(super) async fn read(database: Database<'_>, name: &[u8]) -> Result<Self, Stop> {
        let mut fields: Fields = database.ask(command("XINFO", ("STREAM", name))).await?;
        let first: Option<(Word, Value)> = parse(fields.remove("first-entry"))?;
        let counters = match fields.remove("entries-added") {
            None => None,
            added => {
                Some((counter(parse(added)?), Id::of_reply(fields.remove("max-deleted-entry-id"))?))
            }
        };
        Ok(Self {
            length: parse(fields.remove("length"))?,
            first: first.map(|(id, _)| Id::parse(&id)).transpose()?,
            last: Id::of_reply(fields.remove("last-generated-id"))?,
            counters,
            groups: parse(fields.remove("groups"))?,
        })
    }
}

impl Pending {
    pub(super) fn is_like(&self, other: &Self, tolerance_ms: u64) -> bool {
        (&self.owner, self.deliveries) == (&other.owner, other.deliveries)
            && self.delivered_unix_ms.abs_diff(other.delivered_unix_ms) <= tolerance_ms
    }

    pub(super) fn idle_ms(&self) -> u64 {
        now_ms().saturating_sub(self.delivered_unix_ms)
    }
}

/// Leaves out the time, which differs a little with each reading.
impl Hash for Pending {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.owner, self.deliveries).hash(state);
    }
}

impl Entries {
    pub(in crate::redis) fn between(first: Option<Id>, last: Id) -> Self {
        Self { next: first, last }
    }

    /// The next entries of the stream `name`, whose entries have about the size of those of `key`.
    pub(in crate::redis) async fn next(
        &mut self,
        database: Database<'_>,
        key: &Key,
        name: &[u8],
    ) -> Result<Option<BTreeMap<Id, Element>>, Stop> {
        let Some(first) = self.next.filter(|next| *next <= self.last) else { return Ok(None) };
        let mut count = key.piece_length();
        let read = |count| command("XRANGE", (name, first, self.last, "COUNT", count));
        let elements = key.elements(Some(database.ask_range(&mut count, read).await?))?;
        let entries = elements.into_iter().map(|entry| Ok((Id::parse(&entry[0])?, entry)));
        let entries = entries.collect::<Result<BTreeMap<_, _>, Stop>>()?;
        self.next =
            entries.keys().next_back().filter(|_| entries.len() == count).and_then(|id| id.next());
        Ok(Some(entries).filter(|entries| !entries.is_empty()))
    }
}

impl Id {
    pub(in crate::redis) const MIN: Self = Self(0);
    pub(in crate::redis) const MAX: Self = Self(u128::MAX);

    pub(super) fn next(self) -> Option<Self> {
        self.0.checked_add(1).map(Self)
    }

    pub(super) fn word(self) -> Word {
        format!("{}-{}", self.0 >> 64, self.0 & u128::from(u64::MAX)).into()
    }

    pub(super) fn parse(word: &[u8]) -> Result<Self, Stop> {
        let half = |text: &str| text.parse::<u64>().ok().map(u128::from);
        let halves = str::from_utf8(word).ok().and_then(|text| text.split_once('-'));
        let id = halves.and_then(|(ms, sequence)| Some(Self(half(ms)? << 64 | half(sequence)?)));
        id.ok_or_else(|| Stop::Problem("the id of an entry has an unexpected form".into()))
    }

    fn of_reply(reply: Option<Value>) -> Result<Self, Stop> {
        Self::parse(&parse::<Word>(reply)?)
    }
}

impl ToRedisArgs for Id {
    fn write_redis_args<W: ?Sized + RedisWrite>(&self, out: &mut W) {
        out.write_arg(&self.word());
    }
}

/// Redis prints a counter that has overflowed as a negative number, which no command accepts. The copy gets the greatest number instead.
fn counter(printed: i64) -> u64 {
    u64::try_from(printed).unwrap_or(i64::MAX.unsigned_abs())
}

async fn read_pending(
    database: Database<'_>,
    name: &[u8],
    group: &[u8],
) -> Result<BTreeMap<Id, Pending>, Stop> {
    let (mut pending, mut next) = (BTreeMap::new(), Some(Id::MIN));
    while let Some(first) = next.take() {
        let page: Vec<Value> =
            database.ask(command("XPENDING", (name, group, first, "+", PENDING_PAGE))).await?;
        let (now_ms, has_more) = (now_ms(), page.len() == PENDING_PAGE);
        for entry in page {
            let (id, owner, idle_ms, deliveries): (Word, Word, i64, i64) = parse(Some(entry))?;
            // A released entry can be claimed at once, however long a consumer wants to wait.
            let is_released = idle_ms < 0 && owner.is_empty();
            let idle_ms = if is_released { u64::MAX } else { idle_ms.max(0).unsigned_abs() };
            // `XCLAIM` would replace a time before 1970 by the present time.
            let delivered_unix_ms = now_ms.saturating_sub(idle_ms).max(TIME_TOLERANCE_MS);
            let id = Id::parse(&id)?;
            pending
                .insert(id, Pending { owner, deliveries: counter(deliveries), delivered_unix_ms });
            next = id.next().filter(|_| has_more);
        }
    }
    Ok(pending)
}
