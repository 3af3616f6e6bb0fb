//! Reads of the applied state: single keys and ordered lists.
//!
//! A key has expired when a time stamp at or after its deadline is applied, whether or not an
//! Expire command has removed it: see `replica/expiry.rs`. If only this replica's clock has reached
//! the deadline, the key still exists.

use bytes::Bytes;
use ringfort_engine::{Range, ScanControl, StorageEngine, Value};
use ringfort_request::{Found, Item, Operation};
use ringfort_types::{GroupId, Key, NamespaceId, ShardTime, Version};

use crate::layout::{self, DATA_PREFIX_BYTES, Head};
use crate::locks::Locks;
use crate::machine::MachineError;

/// The result of reading a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadResult {
    /// The value, or `None` if the key does not exist.
    Found(Option<Found>),
    /// The deadline has passed only by this replica's clock, a transaction or a long program may have changed the
    /// key, a restore has closed it, or the shard is not that of a primary. A linearizable read has to go through the log.
    Due,
}

/// The times that decide whether a key has expired.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Times<'a> {
    /// The newest applied time stamp.
    pub(crate) applied: ShardTime,
    /// The shard's time by this replica's clock, which is at least `applied`.
    pub(crate) now: ShardTime,
    /// A locked key does not expire.
    pub(crate) locks: &'a Locks,
}

impl Times<'_> {
    /// Whether a key with this deadline has expired. A flush hides its keys in the same way, so that no stale read sees half of it.
    pub(crate) fn is_expired(self, data_key: &[u8], due: Option<ShardTime>) -> bool {
        let had_passed =
            |due: ShardTime| self.locks.program_of(data_key).is_none_or(|it| due.0 <= it.time_ms);
        due.is_some_and(|due| due <= self.applied && had_passed(due))
            && self.locks.of_key(data_key).is_none()
            || self.locks.is_flushed(data_key)
    }
}

/// Reads one key.
pub(crate) fn get(
    engine: &dyn StorageEngine,
    group: GroupId,
    namespace: NamespaceId,
    key: &Key,
    times: Times<'_>,
) -> Result<ReadResult, MachineError> {
    let data_key = short_data_key(namespace, key.as_bytes());
    if times.locks.of_key(data_key.as_slice()).is_some_and(|lock| lock.is_write)
        || times.locks.is_half_applied(data_key.as_slice())
    {
        return Ok(ReadResult::Due);
    }
    let Some(stored) = engine.get(group, data_key.as_slice())? else {
        return Ok(ReadResult::Found(None));
    };
    let (head, len) = Head::decode(&stored).ok_or(MachineError::Malformed("value"))?;
    if times.is_expired(data_key.as_slice(), head.due) {
        return Ok(ReadResult::Found(None));
    }
    if head.due.is_some_and(|due| due <= times.now) {
        return Ok(ReadResult::Due);
    }
    Ok(ReadResult::Found(Some(found(&head, stored, len, times.now))))
}

/// Reads a key from the applied state, without regard to this replica's clock.
pub(crate) fn get_applied(
    engine: &dyn StorageEngine,
    group: GroupId,
    namespace: NamespaceId,
    key: &Key,
    times: Times<'_>,
) -> Result<Option<Found>, MachineError> {
    let data_key = short_data_key(namespace, key.as_bytes());
    let Some(stored) = engine.get(group, data_key.as_slice())? else { return Ok(None) };
    let (head, len) = Head::decode(&stored).ok_or(MachineError::Malformed("value"))?;
    let is_there = !times.is_expired(data_key.as_slice(), head.due);
    Ok(is_there.then(|| found(&head, stored, len, times.now)))
}

/// The data key and version for an Expire command, if the key's deadline has passed.
pub(crate) fn due(
    engine: &dyn StorageEngine,
    group: GroupId,
    namespace: NamespaceId,
    key: &Key,
    now: ShardTime,
) -> Result<Option<(Bytes, Version)>, MachineError> {
    let data_key = short_data_key(namespace, key.as_bytes());
    let Some(stored) = engine.head(group, data_key.as_slice())? else { return Ok(None) };
    let (head, _) = Head::of_stored(stored).ok_or(MachineError::Malformed("value"))?;
    let is_due = head.due.is_some_and(|due| due <= now);
    Ok(is_due.then(|| (layout::data_key(namespace, key.as_bytes()), head.version)))
}

fn found(head: &Head, stored: Value<'_>, len: usize, now: ShardTime) -> Found {
    let value = stored.into_bytes_from(len);
    let ttl_ms = head.due.map(|due| due.millis_since(now));
    Found { version: head.version, value, ttl_ms }
}

/// A data key that is stored on the stack if it is short, so that a read allocates only for its
/// answer.
enum ShortKey {
    Inline([u8; 128], usize),
    Heap(Bytes),
}

impl ShortKey {
    fn as_slice(&self) -> &[u8] {
        match self {
            Self::Inline(bytes, len) => &bytes[..*len],
            Self::Heap(bytes) => bytes,
        }
    }
}

fn short_data_key(namespace: NamespaceId, key: &[u8]) -> ShortKey {
    let len = DATA_PREFIX_BYTES + key.len();
    let mut inline = [0; 128];
    match inline.get_mut(..len) {
        Some(mut out) => {
            layout::put_data_key(&mut out, namespace, key);
            ShortKey::Inline(inline, len)
        }
        None => ShortKey::Heap(layout::data_key(namespace, key)),
    }
}

/// A request for a part of a list from one shard.
#[derive(Clone, Debug)]
pub struct ListQuery {
    pub namespace: NamespaceId,
    /// Only keys with this prefix are returned.
    pub prefix: Bytes,
    /// Smallest key, inclusive. Empty for the first key.
    pub start: Bytes,
    /// End of the range, exclusive.
    pub end: Option<Bytes>,
    /// Only keys that come after this key are returned.
    pub after: Option<Key>,
    /// The keys come in descending order.
    pub reverse: bool,
    /// Largest number of items, at least 1.
    pub limit: usize,
    /// Largest number of records to examine, at least 1. Records of expired keys count too.
    pub records_max: usize,
    /// The page ends when its keys have this many bytes.
    pub key_bytes_max: usize,
}

impl ListQuery {
    /// The most rows that a page needs if no key has expired.
    pub(crate) fn rows_max(&self) -> usize {
        self.limit.min(self.records_max)
    }
}

/// A page of a list from one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListPage {
    /// Items in order of their keys, without values.
    pub items: Vec<Item>,
    /// The stored size of each item's value.
    pub value_lens: Vec<usize>,
    /// Number of records examined, including deleted ones.
    pub records: usize,
    /// The earliest deadline of an item.
    pub first_due: Option<ShardTime>,
    /// If there may be more items, the key after which the listing continues.
    pub behind: Option<Key>,
    /// What follows has to be fetched first. The page may then be short of its limits, or empty.
    pub is_cut: bool,
}

/// Lists keys in order, without values: a list that merges several shards reads only the
/// values it needs. A key that has expired only by this replica's clock is included. A linearizable
/// list then has a time stamp replicated and starts again.
///
/// # Errors
/// The engine failed.
pub(crate) fn list(
    engine: &dyn StorageEngine,
    group: GroupId,
    query: &ListQuery,
    times: Times<'_>,
) -> Result<ListPage, MachineError> {
    let (start, end, name_at) = stored_range(query);
    let mut listed = ListPage::default();
    let mut key_bytes = 0;
    let mut malformed = false;
    let key_of = |data_key: &[u8]| Key::new(Bytes::copy_from_slice(&data_key[name_at..]));
    let range = Range { start: &start, end: Some(&end), reverse: query.reverse };
    let scanned = engine.scan_heads(group, range, query.rows_max(), &mut |data_key, stored| {
        listed.records += 1;
        let is_last = listed.records >= query.records_max;
        let head = match query.namespace {
            Operation::STREAMS => Some(Head::default()),
            _ => Head::of_stored(stored).map(|(head, _)| head),
        };
        let is_gone = head.is_some_and(|head| times.is_expired(data_key, head.due));
        if is_gone && !is_last {
            return ScanControl::Continue;
        }
        let Some((key, head)) = key_of(data_key).ok().zip(head) else {
            malformed = true;
            return ScanControl::Stop;
        };
        if is_gone {
            listed.behind = Some(key);
            return ScanControl::Stop;
        }
        key_bytes += key.as_bytes().len();
        let ttl_ms = head.due.map(|due| due.millis_since(times.now));
        listed.first_due = listed.first_due.into_iter().chain(head.due).min();
        let item = Item { key: key.clone(), version: head.version, value: Bytes::new(), ttl_ms };
        listed.items.push(item);
        listed.value_lens.push(stored.value_len());
        if listed.items.len() < query.limit && key_bytes < query.key_bytes_max && !is_last {
            return ScanControl::Continue;
        }
        listed.behind = Some(key);
        ScanControl::Stop
    })?;
    listed.records += scanned.skipped;
    if let Some(last) = scanned.cut_after {
        (listed.behind, listed.is_cut) = (key_of(&last).ok(), true);
        malformed |= listed.behind.is_none();
    }
    if malformed { Err(MachineError::Malformed("record")) } else { Ok(listed) }
}

/// The first key that each group stores in the range of a query, with the group's position. It may have expired. Groups without one are
/// left out. `None`: the engine cannot tell without scans.
pub fn first_keys(
    engine: &dyn StorageEngine,
    mut groups: impl Iterator<Item = GroupId>,
    query: &ListQuery,
) -> Option<Vec<(Vec<u8>, usize)>> {
    let (start, end, name_at) = stored_range(query);
    let range = Range { start: &start, end: Some(&end), reverse: query.reverse };
    let mut firsts = engine.first_keys(&mut groups, range)?;
    for (key, _) in &mut firsts {
        key.drain(..name_at.min(key.len()));
    }
    Some(firsts)
}

/// Start and end of the records that match a query, and where the name begins in their keys. Streams have no record under their data key.
pub(crate) fn stored_range(query: &ListQuery) -> (Bytes, Bytes, usize) {
    let (start, end) = bounds(query);
    if query.namespace != Operation::STREAMS {
        return (start, end, DATA_PREFIX_BYTES);
    }
    // A bound without a name is the end of the namespace.
    let last = || Bytes::from_static(&[layout::STREAM + 1]);
    let stored =
        |bound: Bytes| bound.get(DATA_PREFIX_BYTES..).map_or_else(last, layout::stream_key);
    (stored(start), stored(end), 1)
}

/// Start, inclusive, and end, exclusive, of the data keys that match a query.
pub(crate) fn bounds(query: &ListQuery) -> (Bytes, Bytes) {
    let data = |key: &[u8]| layout::data_key(query.namespace, key);
    let mut start = data(&query.start).max(data(&query.prefix));
    let mut end = layout::data_end_of_prefix(query.namespace, &query.prefix);
    if let Some(bound) = &query.end {
        end = end.min(data(bound));
    }
    match &query.after {
        Some(after) if query.reverse => end = end.min(data(after.as_bytes())),
        // The smallest key after this one has a zero byte appended.
        Some(after) => start = start.max(data(&[after.as_bytes(), &[0]].concat())),
        None => {}
    }
    (start, end)
}
