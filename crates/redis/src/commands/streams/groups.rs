//! How consumer groups are kept in the tree of their stream (`docs/formats/redis.md`).
//!
//! Every key begins with the id `0-0`, which no entry has, so these elements lie between the metadata and the entries. Groups and
//! consumers have numbers (`G`, `C`), which keep the keys short. A pending entry has three elements, one for each order in which
//! commands look for it.
//!
//! ```text
//!   key              value
//!   g name           G, entries read, last delivered id
//!   i                the counter
//!   n G c name       C, time of the last attempt, time of the last delivery, a byte if the group's clock gave these times
//!   n G d            the last reading of the group's clock
//!   n G o C id       empty
//!   n G p id         delivery time, deliveries, C, name of the consumer
//!   n G t time id    empty
//! ```

use std::ops::{Range, RangeInclusive};

use bytes::{Buf, Bytes};
use prost::encoding::encode_varint;
use ringfort_request::redis::Events;
use ringfort_request::redis::keys::Kind;

use super::clock::Clock;
use super::id::Id;
use super::layout::Stream;
use crate::collection::Element;
use crate::commands::positions::End;
use crate::db::Db;
use crate::error::{Error, Result, shown};
use crate::long::Large;

/// A stream that has had a consumer group has an element with this key.
const GROUPS_COUNTER: &[u8] = b"\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0i";
/// Is stored in place of a number that is unknown.
const UNKNOWN: u64 = u64::MAX;
/// One command moves so many pending entries from the future to the present.
const CORRECTED_MAX: u64 = 32;
pub(super) const ALL_IDS: RangeInclusive<Id> = Id::MIN..=Id::MAX;

/// The counter of a stream that has had a group.
#[derive(Clone, Copy)]
pub(super) struct Counter {
    /// A random number, which tells the stream from earlier streams of the same name.
    pub(super) origin: u64,
    /// Gives groups and consumers their numbers, and also rises when a group is rewound or destroyed.
    pub(super) last: u64,
}

pub(super) struct Group {
    pub(super) name: Bytes,
    number: u64,
    pub(super) last_id: Id,
    /// How many of the entries ever added the group has passed.
    pub(super) entries_read: Option<u64>,
    pub(super) clock: Clock,
}

/// Times are those of the group's [`Clock`].
pub(super) struct Consumer {
    pub(super) name: Bytes,
    number: u64,
    pub(super) seen_at: u64,
    pub(super) active_at: Option<u64>,
}

/// An entry that was delivered, and has not been acknowledged.
pub(super) struct Pending {
    pub(super) id: Id,
    pub(super) delivered_at: u64,
    pub(super) deliveries: u64,
    pub(super) owner: Bytes,
    owner_number: u64,
}

/// Groups.
impl Stream {
    /// Opens a stream that has to have this group.
    pub(super) fn open_group(
        db: &mut Db<'_>,
        name: &Bytes,
        group: &Bytes,
        context: &str,
    ) -> Result<(Self, Group)> {
        let mut stream = Self::open(db, name)?;
        let missing = || {
            format!(
                "NOGROUP No such key '{}' or consumer group '{}'{context}",
                shown(name),
                shown(group)
            )
        };
        let group = stream.group(db, group)?.ok_or_else(missing)?;
        Ok((stream, group))
    }

    pub(super) fn counter(&mut self, db: &mut Db<'_>) -> Result<Option<Counter>> {
        let value = self.collection.get(db, GROUPS_COUNTER)?;
        let decode =
            |mut value: Bytes| numbers(&mut value).map(|[origin, last]| Counter { origin, last });
        value.map(decode).transpose()
    }

    pub(super) fn raise_counter(&mut self, db: &mut Db<'_>) -> Result<u64> {
        let Counter { origin, last } = self
            .counter(db)?
            .unwrap_or_else(|| Counter { origin: db.leader.random.next(), last: 0 });
        let next = last.wrapping_add(1);
        self.collection.put(db, GROUPS_COUNTER, &encode([origin, next], b"")).map(|_| next)
    }

    pub(super) fn renew_origin(&mut self, db: &mut Db<'_>) -> Result<()> {
        let Some(Counter { last, .. }) = self.counter(db)? else { return Ok(()) };
        let value = encode([db.leader.random.next(), last], b"");
        self.collection.put(db, GROUPS_COUNTER, &value).map(drop)
    }

    pub(super) fn group(&mut self, db: &mut Db<'_>, name: &Bytes) -> Result<Option<Group>> {
        let value = self.collection.get(db, &group_key(name))?;
        value.map(|value| self.decode_group(db, (name.clone(), value))).transpose()
    }

    pub(super) fn groups(&mut self, db: &mut Db<'_>) -> Result<Large<Vec<Group>>> {
        let all = self.named(db, &group_key(b""), Ok)?;
        all.into_iter().map(|element| self.decode_group(db, element)).collect()
    }

    fn decode_group(&mut self, db: &mut Db<'_>, (name, mut value): Element) -> Result<Group> {
        let [number, read] = numbers(&mut value)?;
        let (last_id, clock) = (Id::of_key(&value)?, Clock::new(db, None));
        let group = Group { name, number, last_id, entries_read: known(read), clock };
        let reading = self.collection.get(db, &group.key(b'd', b""))?;
        let reading = reading.map(|mut value| numbers(&mut value)).transpose()?;
        Ok(Group { clock: Clock::new(db, reading), ..group })
    }

    pub(super) fn group_count(&mut self, db: &mut Db<'_>) -> Result<u64> {
        self.span(db, &group_key(b"")).map(len)
    }

    /// Returns a group that [`Self::put_group`] has yet to store.
    pub(super) fn new_group(&mut self, db: &mut Db<'_>, name: &Bytes) -> Result<Group> {
        self.create(db)?;
        let number = self.raise_counter(db)?;
        let clock = Clock::new(db, None);
        Ok(Group { name: name.clone(), number, last_id: Id::MIN, entries_read: None, clock })
    }

    pub(super) fn put_group(&mut self, db: &mut Db<'_>, group: &Group) -> Result<()> {
        let value =
            encode([group.number, group.entries_read.unwrap_or(UNKNOWN)], &group.last_id.key());
        self.collection.put(db, &group_key(&group.name), &value).map(drop)
    }

    pub(super) fn remove_group(&mut self, db: &mut Db<'_>, group: &Group) -> Result<()> {
        self.raise_counter(db)?;
        self.collection.remove(db, &group_key(&group.name))?;
        self.remove_between(db, group, *b"ct")
    }
}

/// Consumers.
impl Stream {
    pub(super) fn consumer(
        &mut self,
        db: &mut Db<'_>,
        group: &Group,
        name: &Bytes,
    ) -> Result<Option<Consumer>> {
        let value = self.collection.get(db, &group.key(b'c', name))?;
        value.map(|value| Consumer::decode((name.clone(), value), group.clock)).transpose()
    }

    pub(super) fn consumers(
        &mut self,
        db: &mut Db<'_>,
        group: &Group,
    ) -> Result<Large<Vec<Consumer>>> {
        self.named(db, &group.key(b'c', b""), |element| Consumer::decode(element, group.clock))
    }

    pub(super) fn consumer_count(&mut self, db: &mut Db<'_>, group: &Group) -> Result<u64> {
        self.span(db, &group.key(b'c', b"")).map(len)
    }

    /// Returns a new or an existing consumer as seen now. [`Self::save_consumer`] has yet to store the consumer.
    pub(super) fn see_consumer(
        &mut self,
        db: &mut Db<'_>,
        key: &Bytes,
        group: &Group,
        name: &Bytes,
    ) -> Result<Consumer> {
        let seen_at = group.clock.now;
        if let Some(consumer) = self.consumer(db, group, name)? {
            return Ok(Consumer { seen_at, ..consumer });
        }
        db.notify(Events::of(Kind::Stream), "xgroup-createconsumer", key)?;
        Ok(Consumer {
            name: name.clone(),
            number: self.raise_counter(db)?,
            seen_at,
            active_at: None,
        })
    }

    /// Stores a consumer, its group, and the other changes of the stream.
    pub(super) fn save_consumer(
        mut self,
        db: &mut Db<'_>,
        group: &Group,
        consumer: &Consumer,
    ) -> Result<()> {
        let mark: &[u8] = if self.save_clock(db, group)? { &[1] } else { &[] };
        let value = encode(
            [consumer.number, consumer.seen_at, consumer.active_at.unwrap_or(UNKNOWN)],
            mark,
        );
        self.collection.put(db, &group.key(b'c', &consumer.name), &value)?;
        self.put_group(db, group)?;
        self.collection.save_quietly(db)
    }

    /// Stores a reading of the group's clock, and returns whether that was possible. The clock begins only when no pending entry lies in
    /// the future, where a wall clock that was ahead may have put it.
    fn save_clock(&mut self, db: &mut Db<'_>, group: &Group) -> Result<bool> {
        let Some(reading) = group.clock.reading(db) else { return Ok(false) };
        if !group.clock.has_begun() {
            let now = group.clock.now;
            let first = group.time_key(now.saturating_add(1), Id::MIN);
            let future = self.between(db, &first, &group.key(b'u', b""))?;
            for pending in
                self.pending_at(db, group, End::Front.take(future.clone(), 0, CORRECTED_MAX))?
            {
                self.put_pending(db, group, &Pending { delivered_at: now, ..pending })?;
            }
            if len(future) > CORRECTED_MAX {
                return Ok(false);
            }
        }
        self.collection.put(db, &group.key(b'd', b""), &encode(reading, b"")).map(|_| true)
    }

    /// Returns how many pending entries the consumer had.
    pub(super) fn remove_consumer(
        &mut self,
        db: &mut Db<'_>,
        group: &Group,
        consumer: &Consumer,
    ) -> Result<u64> {
        self.collection.remove(db, &group.key(b'c', &consumer.name))?;
        let owned = self.pending_span(db, (group, Some(consumer)), &ALL_IDS)?;
        if len(owned.clone()) == self.pending_count(db, (group, None))? {
            return self.remove_between(db, group, *b"ot").map(|()| len(owned));
        }
        // The other orders come after the consumer's order, whose positions therefore stay valid.
        let mut rest = owned.clone();
        while !rest.is_empty() {
            let by_id = |_: &mut Db<'_>, key: &[u8], _: &[u8]| Ok(group.key(b'p', id_in(key)));
            let keys = self.collection.map_slice(db, rest.clone(), by_id)?;
            rest.start += keys.len() as u64;
            let mut by_time = Large(Vec::with_capacity(keys.len()));
            let mut note_time = |key: &[u8], mut value: &[u8]| {
                let [delivered_at] = numbers(&mut value)?;
                by_time.push(group.time_key(delivered_at, Id::of_key(id_in(key))?));
                Ok(())
            };
            self.collection.remove_slice(db, keys, Some(&mut note_time))?;
            self.collection.remove_slice(db, by_time, None)?;
        }
        self.collection.remove_range(db, owned.clone()).map(|()| len(owned))
    }
}

/// A group, or one of its consumers.
pub(super) type Holder<'a> = (&'a Group, Option<&'a Consumer>);

/// Pending entries.
impl Stream {
    pub(super) fn pending(
        &mut self,
        db: &mut Db<'_>,
        group: &Group,
        id: Id,
    ) -> Result<Option<Pending>> {
        let value = self.collection.get(db, &group.key(b'p', &id.key()))?;
        value.map(|value| Pending::decode(id, value)).transpose()
    }

    pub(super) fn prefetch_pending(
        &mut self,
        db: &mut Db<'_>,
        group: &Group,
        ids: &[Id],
    ) -> Result<()> {
        self.collection.prefetch(db, ids.iter().map(|id| group.key(b'p', &id.key())))
    }

    pub(super) fn pending_count(&mut self, db: &mut Db<'_>, holder: Holder<'_>) -> Result<u64> {
        self.pending_span(db, holder, &ALL_IDS).map(len)
    }

    /// The positions of the pending entries with these ids, in the order of the ids.
    pub(super) fn pending_span(
        &mut self,
        db: &mut Db<'_>,
        (group, consumer): Holder<'_>,
        ids: &RangeInclusive<Id>,
    ) -> Result<Range<u64>> {
        let [first, last] = [ids.start(), ids.end()].map(|id| match consumer {
            Some(consumer) => group.owner_key(consumer.number, *id),
            None => group.key(b'p', &id.key()),
        });
        self.between(db, &first, &[&last[..], &[0]].concat())
    }

    /// The positions of the pending entries that were delivered before a time, in the order of their times.
    pub(super) fn idle_span(
        &mut self,
        db: &mut Db<'_>,
        group: &Group,
        before: u64,
    ) -> Result<Range<u64>> {
        self.between(db, &group.key(b't', b""), &group.time_key(before, Id::MIN))
    }

    /// The pending entries at positions of any of the three orders.
    pub(super) fn pending_at(
        &mut self,
        db: &mut Db<'_>,
        group: &Group,
        positions: Range<u64>,
    ) -> Result<Large<Vec<Pending>>> {
        let elements = self.collection.range(db, positions)?;
        if elements.first().is_some_and(|(_, value)| value.is_empty()) {
            self.collection
                .prefetch(db, elements.iter().map(|(key, _)| group.key(b'p', id_in(key))))?;
        }
        let decode = |(key, value): Element| match Id::of_key(id_in(&key))? {
            id if value.is_empty() => self.pending(db, group, id)?.ok_or(Error::DAMAGED),
            id => Pending::decode(id, value),
        };
        elements.into_iter().map(decode).collect()
    }

    /// Adds a pending entry, or replaces the one with the same id.
    pub(super) fn put_pending(
        &mut self,
        db: &mut Db<'_>,
        group: &Group,
        new: &Pending,
    ) -> Result<()> {
        let value = encode([new.delivered_at, new.deliveries, new.owner_number], &new.owner);
        let mut old = None;
        self.collection.update(db, &group.key(b'p', &new.id.key()), |earlier| {
            old = earlier.map(Bytes::copy_from_slice);
            Ok(Some(&value))
        })?;
        self.unindex(db, group, new.id, old)?;
        group.index_keys(new).iter().try_for_each(|key| self.collection.put(db, key, b"").map(drop))
    }

    /// Returns whether the entry was pending.
    pub(super) fn remove_pending(
        &mut self,
        db: &mut Db<'_>,
        group: &Group,
        id: Id,
    ) -> Result<bool> {
        let old = self.collection.remove(db, &group.key(b'p', &id.key()))?;
        self.unindex(db, group, id, old)
    }

    fn unindex(
        &mut self,
        db: &mut Db<'_>,
        group: &Group,
        id: Id,
        old: Option<Bytes>,
    ) -> Result<bool> {
        let Some(old) = old else { return Ok(false) };
        for key in group.index_keys(&Pending::decode(id, old)?) {
            self.collection.remove(db, &key)?;
        }
        Ok(true)
    }
}

/// Ranges of elements.
impl Stream {
    fn between(&mut self, db: &mut Db<'_>, first: &[u8], end: &[u8]) -> Result<Range<u64>> {
        let start = self.collection.rank(db, first)?;
        Ok(start..self.collection.rank(db, end)?.max(start))
    }

    /// The positions of the keys with a prefix, which ends in a letter.
    fn span(&mut self, db: &mut Db<'_>, prefix: &[u8]) -> Result<Range<u64>> {
        let mut end = prefix.to_vec();
        end[prefix.len() - 1] += 1;
        self.between(db, prefix, &end)
    }

    /// Decodes the elements with a prefix, which their keys lose.
    fn named<T>(
        &mut self,
        db: &mut Db<'_>,
        prefix: &[u8],
        decode: impl Fn(Element) -> Result<T>,
    ) -> Result<Large<Vec<T>>> {
        let positions = self.span(db, prefix)?;
        let elements = self.collection.range(db, positions)?.into_iter();
        elements
            .map(|(key, value)| decode((key.slice(prefix.len().min(key.len())..), value)))
            .collect()
    }

    /// Removes the elements of a group from the first letter to the last.
    fn remove_between(
        &mut self,
        db: &mut Db<'_>,
        group: &Group,
        [first, last]: [u8; 2],
    ) -> Result<()> {
        let positions = self.between(db, &group.key(first, b""), &group.key(last + 1, b""))?;
        self.collection.remove_range(db, positions)
    }
}

impl Group {
    fn key(&self, letter: u8, rest: &[u8]) -> Vec<u8> {
        let mut key = Vec::with_capacity(64);
        key.extend_from_slice(&Id::MIN.key());
        key.push(b'n');
        encode_varint(self.number, &mut key);
        key.push(letter);
        key.extend_from_slice(rest);
        key
    }

    fn owner_key(&self, consumer: u64, id: Id) -> Vec<u8> {
        let mut key = self.key(b'o', b"");
        encode_varint(consumer, &mut key);
        key.extend_from_slice(&id.key());
        key
    }

    fn time_key(&self, time: u64, id: Id) -> Vec<u8> {
        self.key(b't', &encode([time], &id.key()))
    }

    fn index_keys(&self, pending: &Pending) -> [Vec<u8>; 2] {
        [
            self.owner_key(pending.owner_number, pending.id),
            self.time_key(pending.delivered_at, pending.id),
        ]
    }
}

impl Consumer {
    /// An entry that is pending for this consumer.
    pub(super) fn owning(&self, id: Id, delivered_at: u64, deliveries: u64) -> Pending {
        Pending {
            id,
            delivered_at,
            deliveries,
            owner: self.name.clone(),
            owner_number: self.number,
        }
    }

    fn decode((name, mut value): Element, clock: Clock) -> Result<Self> {
        let [number, seen_at, active_at] = numbers(&mut value)?;
        let time = |time| if value.is_empty() { clock.of_earlier(time) } else { time };
        Ok(Self { name, number, seen_at: time(seen_at), active_at: known(active_at).map(time) })
    }
}

impl Pending {
    pub(super) fn idle_ms(&self, group: &Group) -> u64 {
        group.clock.since(self.delivered_at)
    }

    fn decode(id: Id, mut value: Bytes) -> Result<Self> {
        let [delivered_at, deliveries, owner_number] = numbers(&mut value)?;
        Ok(Self { id, delivered_at, deliveries, owner: value, owner_number })
    }
}

pub(super) fn len(positions: Range<u64>) -> u64 {
    positions.end.saturating_sub(positions.start)
}

fn group_key(name: &[u8]) -> Vec<u8> {
    [&Id::MIN.key()[..], b"g", name].concat()
}

/// The encoded id at the end of a pending entry's key.
fn id_in(key: &[u8]) -> &[u8] {
    &key[key.len().saturating_sub(size_of::<Id>())..]
}

fn known(number: u64) -> Option<u64> {
    (number != UNKNOWN).then_some(number)
}

fn encode<const N: usize>(numbers: [u64; N], rest: &[u8]) -> Vec<u8> {
    [numbers.map(u64::to_be_bytes).as_flattened(), rest].concat()
}

/// Takes the numbers from the beginning of a value.
fn numbers<const N: usize>(value: &mut impl Buf) -> Result<[u64; N]> {
    let is_complete = value.remaining() >= 8 * N;
    is_complete.then(|| std::array::from_fn(|_| value.get_u64())).ok_or(Error::DAMAGED)
}
