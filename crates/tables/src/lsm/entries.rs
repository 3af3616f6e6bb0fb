//! Merges the runs of a tree into one sequence in key order, or in its reverse.
//!
//! The library's own iterator passes any number of deleted rows in one step, and reads two rows ahead,
//! which may have megabytes. This one shows what it passes, and reads one row of each run.
//!
//! Even one row of each run can be too much: 16 runs with values of 8 MiB would take 128 MiB. So a merge forgets large values that wait
//! for their turn, and reads them again when their turn has come.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;
use lsm_tree::table::Table;
use lsm_tree::{InternalValue, SeqNo, Slice};
use ringfort_engine::TableEntry;

use super::writer::LARGE_VALUE_BYTES;

/// The large values that wait for their turn take at most so many bytes.
const WAITING_BYTES_MAX: usize = 4 << 20;
/// A merge in reverse reads one row ahead in each run, and keeps a value only up to this size.
const AHEAD_BYTES_MAX: usize = 1 << 20;

type Cursor = Box<dyn Iterator<Item = lsm_tree::Result<InternalValue>> + Send>;
type Keys = (Bound<Slice>, Bound<Slice>);

/// How a merge reads its files.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    Forward,
    Reverse,
    /// Forward, and as far as possible without displacing blocks from the cache.
    Bulk,
}

/// One step of a merge.
pub(super) enum Entry {
    /// The newest entry of a key, which may be the mark of a deletion.
    Newest(InternalValue),
    /// An older entry of the previous key.
    Replaced { key: Slice, value_len: usize },
}

impl From<Entry> for TableEntry {
    fn from(entry: Entry) -> Self {
        let unprefixed = |stored: Slice| Bytes::from(stored).slice(1..);
        match entry {
            Entry::Newest(mark) if mark.is_tombstone() => {
                Self::Obsolete { key: unprefixed(mark.key.user_key), value_len: 0 }
            }
            Entry::Newest(row) => Self::Row(unprefixed(row.key.user_key), Bytes::from(row.value)),
            Entry::Replaced { key, value_len } => {
                Self::Obsolete { key: unprefixed(key), value_len }
            }
        }
    }
}

/// The files of a run in key order, and the position of a merge in them.
struct Run {
    files: Arc<[Table]>,
    /// The keys that a new cursor reads.
    keys: Keys,
    cursor: Option<Peekable<Cursor>>,
}

/// The next entry of a run.
struct First {
    run: usize,
    value_len: usize,
    /// `None`: the entry was forgotten, together with the cursor of its run.
    entry: Option<InternalValue>,
}

/// The entries of a range of stored keys.
pub(super) struct Entries {
    runs: Vec<Run>,
    /// Runs whose next entry was not read yet.
    unread: Vec<usize>,
    /// The next entry of each other run. Of one key, the newest is taken first.
    firsts: BTreeMap<(Slice, SeqNo, usize), First>,
    /// The bytes of the large values in `firsts`.
    waiting_bytes: usize,
    order: Order,
    /// The key of the last entry.
    last: Option<Slice>,
}

impl Entries {
    /// Merges runs, each given as its files in key order. Reads nothing yet.
    pub(super) fn new(runs: impl Iterator<Item = Arc<[Table]>>, keys: &Keys, order: Order) -> Self {
        let runs =
            Vec::from_iter(runs.map(|files| Run { files, keys: keys.clone(), cursor: None }));
        let unread = (0..runs.len()).collect();
        Self { unread, runs, firsts: BTreeMap::new(), waiting_bytes: 0, order, last: None }
    }

    /// The next entry. Must not be called after an error.
    pub(super) fn next(&mut self) -> lsm_tree::Result<Option<Entry>> {
        let is_reverse = self.order == Order::Reverse;
        while let Some(run) = self.unread.pop() {
            self.forget_large_values();
            if let Some(entry) = self.runs[run].next(self.order)? {
                let (key, number) = (entry.key.user_key.clone(), entry.key.seqno);
                let place = if is_reverse { (key, number, !run) } else { (key, !number, run) };
                let first = First { run, value_len: entry.value.len(), entry: Some(entry) };
                self.waiting_bytes += first.large_bytes();
                self.firsts.insert(place, first);
            }
        }
        let first = if is_reverse { self.firsts.pop_last() } else { self.firsts.pop_first() };
        let Some(((key, ..), first)) = first else { return Ok(None) };
        self.waiting_bytes -= first.large_bytes();
        self.forget_large_values();
        self.unread.push(first.run);
        let is_replaced = self.last.replace(key.clone()).as_ref() == Some(&key);
        let run = &mut self.runs[first.run];
        Ok(Some(match (first.entry, is_replaced) {
            (Some(entry), false) => Entry::Newest(entry),
            (None, false) => {
                run.continue_at(Bound::Included(key), self.order);
                let lost = || std::io::Error::other("a file has lost a row between two reads");
                Entry::Newest(run.next(self.order)?.ok_or_else(lost)?)
            }
            (entry, true) => {
                if entry.is_none() {
                    run.continue_at(Bound::Excluded(key.clone()), self.order);
                }
                Entry::Replaced { key, value_len: first.value_len }
            }
        }))
    }

    /// Keeps the waiting values within their limit. The largest ones are forgotten first.
    fn forget_large_values(&mut self) {
        while self.waiting_bytes > WAITING_BYTES_MAX
            && let Some(first) = self.firsts.values_mut().max_by_key(|first| first.large_bytes())
        {
            self.waiting_bytes -= first.large_bytes();
            (first.entry, self.runs[first.run].cursor) = (None, None);
        }
    }
}

impl First {
    fn large_bytes(&self) -> usize {
        if self.entry.is_some() && self.value_len >= LARGE_VALUE_BYTES { self.value_len } else { 0 }
    }
}

impl Run {
    fn next(&mut self, order: Order) -> lsm_tree::Result<Option<InternalValue>> {
        let open = || cursor(&self.files, &self.keys, order).peekable();
        let cursor = self.cursor.get_or_insert_with(open);
        let Some(mut entry) = cursor.next().transpose()? else { return Ok(None) };
        // In reverse, the older entries of a key come first. They are left out. After an error, the entry may be such an older one.
        while order == Order::Reverse
            && let Some(newer) = cursor.next_if(|next| {
                !next.as_ref().is_ok_and(|next| next.key.user_key != entry.key.user_key)
            })
        {
            entry = newer?;
        }
        if entry.value.len() >= LARGE_VALUE_BYTES {
            // The key would keep the whole block that it was read from.
            entry.key.user_key = Slice::from(&entry.key.user_key[..]);
        }
        if order == Order::Reverse
            && matches!(cursor.peek(), Some(Ok(next)) if next.value.len() > AHEAD_BYTES_MAX)
        {
            self.cursor = None;
            self.continue_at(Bound::Excluded(Slice::from(&entry.key.user_key[..])), order);
        }
        Ok(Some(entry))
    }

    /// Sets where the next cursor begins.
    fn continue_at(&mut self, key: Bound<Slice>, order: Order) {
        *(if order == Order::Reverse { &mut self.keys.1 } else { &mut self.keys.0 }) = key;
    }
}

/// The entries of a run with these keys.
fn cursor(files: &Arc<[Table]>, keys: &Keys, order: Order) -> Cursor {
    let (files, keys) = (Arc::clone(files), keys.clone());
    let [from, to]: [Keys; 2] =
        [(keys.0.clone(), Bound::Unbounded), (Bound::Unbounded, keys.1.clone())];
    let first = files.partition_point(|file| !from.contains(file.metadata.key_range.max()));
    let numbers = first..files.partition_point(|file| to.contains(file.metadata.key_range.min()));
    let of_file = move |number: usize| -> Cursor {
        let (file, keys) = (&files[number], keys.clone());
        match order {
            Order::Reverse => Box::new(file.range(keys).rev()),
            Order::Bulk if keys.contains(file.metadata.key_range.min()) => scan(file, keys),
            Order::Forward | Order::Bulk => Box::new(file.range(keys)),
        }
    };
    match order {
        Order::Reverse => Box::new(numbers.rev().flat_map(of_file)),
        Order::Forward | Order::Bulk => Box::new(numbers.flat_map(of_file)),
    }
}

/// The entries of a file from its first one to the end of `keys`. They displace nothing from the cache.
fn scan(file: &Table, keys: Keys) -> Cursor {
    match file.scan() {
        Ok(entries) => Box::new(entries.take_while(move |entry| {
            !entry.as_ref().is_ok_and(|entry| !keys.contains(&entry.key.user_key))
        })),
        Err(error) => Box::new(std::iter::once(Err(error))),
    }
}
