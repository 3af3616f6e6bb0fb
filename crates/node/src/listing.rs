//! One page of a listing: merges the keys of many shards in order, a limited piece of work at a time.
//!
//! ```text
//!   shard 0   a · d · …  ┐
//!   shard 1   b · c · …  ├─▶ smallest head ─▶ page
//!   shard 2   (unknown)  ┘      waits until every source has a head or is at its end
//! ```
//!
//! Shards are asked for keys only, for a little more than their even share at a time. A value is read when its key is added to the page.
//! Keys may be added and removed between two pieces of work, as the semantics of a listing allow. Each item is current when it is added.
//!
//! An engine in memory first tells the first key of each shard. Shards without one are done, and those whose first key is behind that of
//! more shards than the page has items *sleep*. So only shards that contribute to the page are asked.
//!
//! With an engine on disk, a shard is asked only for records that were *read ahead*. The page waits for them, and the worker does not. The
//! engine reads fewer records than it is asked for if they are large or deleted. A large value is read ahead when it is the next item.
//! The disk reads values also if only keys are listed, so a part of their size counts towards the page.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use ringfort_replica::ListPage;
use ringfort_request::{Item, List, Page};
use ringfort_types::limits::KEY_BYTES_MAX;
use ringfort_types::{Key, Monotonic, ShardId};

use crate::page_shape::{PageShape, Ranked};

/// The cost of a fetch, in units of one record read: it first has to find its position.
const FETCH_UNITS: usize = 4;
/// Bytes of a value that cost as much as one record.
const UNIT_BYTES: usize = 1024;
/// A larger value is worth a fetch of its own. Smaller ones are in the blocks that were read for their keys.
const LARGE_VALUE_BYTES: usize = 64 << 10;
/// When a value is read but left out of the page, this many of its bytes count as one byte of the page.
const UNLISTED_BYTES: usize = 16;
/// The most records that are read ahead in a shard at once.
const AHEAD_RECORDS_MAX: usize = 1024;
/// Records count as read ahead when their read was begun this many times, because the cache may be too small to keep them.
const AHEAD_READS_MAX: u8 = 3;

/// The state of records that are read ahead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ahead {
    /// The records are in memory.
    Ready,
    /// The read of the records has just begun.
    Begun,
    /// The read of the records began earlier, and has not finished.
    UnderWay,
}

/// A request for keys of one shard.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fetch<'a> {
    /// Only keys that come after this key are returned.
    pub(crate) after: Option<&'a Key>,
    /// The maximum number of keys to return.
    pub(crate) keys: usize,
    /// Limit of records that are read.
    pub(crate) records: usize,
    /// The answer ends once its keys have this many bytes.
    pub(crate) key_bytes: usize,
}

/// A page that is being assembled.
#[derive(Debug)]
pub(crate) struct Listing {
    list: List,
    /// The time at which the listing was requested on this worker.
    asked: Monotonic,
    /// Whether the listing met a key that had expired at the time of the request. The logs of its shards must then be stamped before it
    /// continues.
    stamps: bool,
    begun: Option<Monotonic>,
    /// For a stale listing, how old the state of its shards may have been at its start.
    bound: Duration,
    sources: Vec<Source>,
    /// Sources without a fetched key that may have more.
    unknown: Vec<usize>,
    heads: BinaryHeap<Reverse<(Ranked, usize)>>,
    /// Sources that are not asked unless the page reaches this key, which is the first of theirs.
    sleeping: Option<(Ranked, Vec<usize>)>,
    /// The number of sources that share the page.
    sharing: usize,
    page: Page,
    bytes: usize,
    is_in_memory: bool,
    /// The value of the next item is being read.
    waits_for_value: bool,
    /// Reads that were begun for that value.
    value_reads: u8,
}

#[derive(Debug)]
struct Source {
    shard: ShardId,
    items: VecDeque<Item>,
    /// The size of each item's value.
    value_lens: VecDeque<usize>,
    rest: Rest,
    /// Records after the fetched items that are in memory.
    ahead: usize,
    /// Records that were examined for this page.
    examined: usize,
    /// Reads that were begun for the next records.
    reads: u8,
}

/// What remains in a source after the items that were fetched.
#[derive(Debug)]
enum Rest {
    /// The source may have more items after this key.
    Behind(Option<Key>),
    /// The source has no more items.
    End,
}

impl Listing {
    /// A page that has not been started.
    pub(crate) fn new(
        list: List,
        shards: impl IntoIterator<Item = ShardId>,
        asked: Monotonic,
    ) -> Self {
        let source = |shard| Source {
            shard,
            items: VecDeque::new(),
            value_lens: VecDeque::new(),
            rest: Rest::Behind(list.after.clone()),
            ahead: 0,
            examined: 0,
            reads: 0,
        };
        let sources: Vec<_> = shards.into_iter().map(source).collect();
        Self {
            asked,
            stamps: false,
            begun: None,
            bound: Duration::ZERO,
            unknown: (0..sources.len()).collect(),
            sleeping: None,
            sharing: sources.len(),
            sources,
            heads: BinaryHeap::new(),
            page: Page::default(),
            bytes: 0,
            is_in_memory: false,
            waits_for_value: false,
            value_reads: 0,
            list,
        }
    }

    pub(crate) fn list(&self) -> &List {
        &self.list
    }

    /// The request, without the work that was done for it.
    pub(crate) fn into_list(self) -> List {
        self.list
    }

    /// Returns a listing that assembles the same page again from its beginning.
    pub(crate) fn restarted(self) -> Self {
        let shards: Vec<_> = self.shards().collect();
        Self { stamps: self.stamps, ..Self::new(self.list, shards, self.asked) }
    }

    /// Notes that a key was met that had expired when the listing was requested.
    pub(crate) fn set_stamps(&mut self) {
        self.stamps = true;
    }

    /// Whether the logs of its shards have to be stamped before it continues.
    pub(crate) fn stamps(&self) -> bool {
        self.stamps
    }

    /// The shards that are listed.
    pub(crate) fn shards(&self) -> impl Iterator<Item = ShardId> {
        self.sources.iter().map(|source| source.shard)
    }

    /// Sets how old the state of its shards may be. Called before the page is started.
    pub(crate) fn set_bound(&mut self, bound: Duration) {
        self.bound = bound;
    }

    /// How old the listing's items may be now, or `None` before the listing has started.
    pub(crate) fn age(&self, now: Monotonic) -> Option<Duration> {
        Some(self.bound + now.since(self.begun?))
    }

    /// The time at which the listing was requested. Unless the listing is stale, no item may be older.
    pub(crate) fn asked(&self) -> Monotonic {
        self.asked
    }

    /// The time at which the first key was fetched, if any was. No item is older.
    pub(crate) fn begun(&self) -> Option<Monotonic> {
        self.begun
    }

    /// Asks only the shards that the page needs. `firsts` has the first key and the position of each shard that has a key. Called before the
    /// page is started.
    pub(crate) fn narrow(&mut self, mut firsts: Vec<(Vec<u8>, usize)>) {
        let (needed, reverse) = (self.list.limit.saturating_add(1), self.list.reverse);
        if firsts.len() > needed {
            firsts.select_nth_unstable_by(needed, |a, b| if reverse { b.cmp(a) } else { a.cmp(b) });
            // If it is no key, the shard's scan reports that.
            if let Ok(key) = Key::new(Bytes::copy_from_slice(&firsts[needed].0)) {
                let positions = firsts.drain(needed..).map(|(_, position)| position).collect();
                self.sleeping = Some((PageShape::of(&self.list).rank(key), positions));
            }
        }
        self.unknown = firsts.into_iter().map(|(_, position)| position).collect();
        self.sharing = self.unknown.len();
    }

    /// Makes the sleeping sources continue after the page, if the next item may come from one of them. Returns whether the sources were
    /// woken.
    fn wake(&mut self) -> bool {
        let next = self.heads.peek().map(|Reverse((key, _))| key);
        let is_reached = |(first, _): &mut (Ranked, _)| next.is_none_or(|next| *first < *next);
        let Some((_, positions)) = self.sleeping.take_if(is_reached) else { return false };
        // They may have got earlier keys since.
        let after = self.page.items.last().map(|item| &item.key).or(self.list.after.as_ref());
        for position in &positions {
            let source = &mut self.sources[*position];
            (source.rest, source.ahead) = (Rest::Behind(after.cloned()), usize::MAX);
        }
        self.sharing += positions.len();
        self.unknown = positions;
        true
    }

    /// Notes that all records are in memory.
    pub(crate) fn set_in_memory(&mut self) {
        self.is_in_memory = true;
        for position in &self.unknown {
            self.sources[*position].ahead = usize::MAX;
        }
    }

    /// Reads ahead in up to `shards_max` shards that are asked next, and returns their number. `read` brings a number of records after a
    /// key into memory.
    pub(crate) fn read_ahead(
        &mut self,
        shards_max: usize,
        mut read: impl FnMut(&List, ShardId, Fetch<'_>) -> Ahead,
    ) -> usize {
        let first = (self.keys_per_fetch() + self.share(self.list.limit)).min(self.list.limit + 1);
        let mut waits = false;
        for position in self.unknown.iter().rev().take(shards_max) {
            let source = &mut self.sources[*position];
            let (Rest::Behind(after), 0) = (&source.rest, source.ahead) else { continue };
            // The page takes them in this order, so there is no need to look after the other reads yet.
            if waits && source.reads > 0 {
                continue;
            }
            // A shard that has more than its share probably has much more.
            let records = first.max(4 * source.examined).min(AHEAD_RECORDS_MAX);
            let part =
                Fetch { after: after.as_ref(), keys: records, records, key_bytes: usize::MAX };
            let state = read(&self.list, source.shard, part);
            source.reads += u8::from(state == Ahead::Begun);
            if state == Ahead::Ready || source.reads >= AHEAD_READS_MAX {
                (source.ahead, source.reads) = (records, 0);
            } else {
                waits = true;
            }
        }
        self.unknown.len().min(shards_max)
    }

    /// Whether the page cannot continue before records were read ahead.
    pub(crate) fn waits_for_disk(&self) -> bool {
        self.waits_for_value
            || self.unknown.last().is_some_and(|position| self.sources[*position].ahead == 0)
    }

    /// Continues the page with about `units` records' worth of work, and subtracts the work done. `fetch` returns keys of a shard in order.
    /// `read_value` brings a large value into memory. `complete` returns the present state of an item that is added, or nothing if its key
    /// is gone. Returns the page once it is complete.
    pub(crate) fn work<E>(
        &mut self,
        now: Monotonic,
        units: &mut usize,
        mut fetch: impl FnMut(ShardId, Fetch<'_>) -> Result<ListPage, E>,
        mut read_value: impl FnMut(ShardId, &Key) -> Ahead,
        mut complete: impl FnMut(ShardId, Item) -> Result<Option<Item>, E>,
    ) -> Result<Option<Page>, E> {
        self.begun.get_or_insert(now);
        self.waits_for_value = false;
        loop {
            let full =
                self.page.items.len() >= self.list.limit || self.bytes >= self.list.bytes_max;
            if full && !self.heads.is_empty() {
                self.page.more = true;
                return Ok(Some(std::mem::take(&mut self.page)));
            }
            if *units == 0 || self.waits_for_disk() {
                return Ok(None);
            }
            if let Some(position) = self.unknown.pop() {
                let cost = self.fetch(position, *units, &mut fetch)?;
                *units = units.saturating_sub(cost);
            } else if self.wake() {
                continue;
            } else if !self.has_next_value(&mut read_value) {
                self.waits_for_value = true;
            } else if let Some(Reverse((_, position))) = self.heads.pop() {
                let cost = self.take(position, &mut complete)?;
                *units = units.saturating_sub(cost);
            } else {
                return Ok(Some(std::mem::take(&mut self.page)));
            }
        }
    }

    /// Whether the next item can be added without waiting for the disk. Otherwise its value is read.
    fn has_next_value(&mut self, read: &mut impl FnMut(ShardId, &Key) -> Ahead) -> bool {
        let Some(Reverse((key, position))) = self.heads.peek() else { return true };
        let (source, key) = (&self.sources[*position], key.key());
        if self.list.keys_only || source.value_lens.front() <= Some(&LARGE_VALUE_BYTES) {
            return true;
        }
        let state = read(source.shard, key);
        self.value_reads += u8::from(state == Ahead::Begun);
        let is_ready = state == Ahead::Ready || self.value_reads >= AHEAD_READS_MAX;
        if is_ready {
            self.value_reads = 0;
        }
        is_ready
    }

    /// Keys are spread evenly, so a shard usually contributes a little more than an even share of the page at most.
    fn share(&self, all: usize) -> usize {
        all / self.sharing.max(1) * 5 / 4
    }

    fn keys_per_fetch(&self) -> usize {
        (self.share(self.list.limit) + 4).min(self.list.limit)
    }

    /// Fetches more keys from a source.
    fn fetch<E>(
        &mut self,
        position: usize,
        records: usize,
        fetch: &mut impl FnMut(ShardId, Fetch<'_>) -> Result<ListPage, E>,
    ) -> Result<usize, E> {
        let keys = self.keys_per_fetch();
        let key_bytes = self.share(self.list.bytes_max) + KEY_BYTES_MAX;
        let source = &mut self.sources[position];
        let Rest::Behind(after) = &source.rest else { return Ok(0) };
        let records = records.min(source.ahead);
        let listed =
            fetch(source.shard, Fetch { after: after.as_ref(), keys, records, key_bytes })?;
        source.ahead = if listed.is_cut { 0 } else { source.ahead.saturating_sub(listed.records) };
        source.examined += listed.records;
        let cost = FETCH_UNITS + listed.records;
        (source.items, source.value_lens) = (listed.items.into(), listed.value_lens.into());
        source.rest = listed.behind.map_or(Rest::End, |key| Rest::Behind(Some(key)));
        self.note_head(position);
        Ok(cost)
    }

    /// Adds the first item of a source to the page.
    fn take<E>(
        &mut self,
        position: usize,
        complete: &mut impl FnMut(ShardId, Item) -> Result<Option<Item>, E>,
    ) -> Result<usize, E> {
        let source = &mut self.sources[position];
        let mut cost = 1;
        let stored = source.value_lens.pop_front().unwrap_or(0);
        if let Some(item) = source.items.pop_front()
            && let Some(item) = complete(source.shard, item)?
        {
            cost += item.value.len() / UNIT_BYTES;
            self.bytes += item.key.as_bytes().len() + item.value.len();
            if self.list.keys_only && !self.is_in_memory {
                self.bytes += stored / UNLISTED_BYTES;
            }
            self.page.items.push(item);
        }
        self.note_head(position);
        Ok(cost)
    }

    fn note_head(&mut self, position: usize) {
        let source = &self.sources[position];
        match (source.items.front(), &source.rest) {
            (Some(first), _) => {
                self.heads
                    .push(Reverse((PageShape::of(&self.list).rank(first.key.clone()), position)));
            }
            (None, Rest::Behind(_)) => self.unknown.push(position),
            (None, Rest::End) => {}
        }
    }
}

#[cfg(test)]
mod tests;
