//! The expected content of a store.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringfort_types::{Applied, GroupId, Index, Term};

use super::random::Random;
use crate::batch::{BodyPatch, WriteBatch, WriteOperation};
use crate::engine::StorageEngine;
use crate::heads::ValueHead;
use crate::store::{Range, SCANNED_KEY_BYTE, ScanControl, StoreSize};

/// A store as an ordered map.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Model {
    /// Keys and values.
    pub records: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The applied position.
    pub applied: Applied,
}

impl Model {
    /// Applies a batch.
    pub fn write(&mut self, batch: &WriteBatch) {
        for operation in batch.operations.iter() {
            match operation {
                WriteOperation::Put { key, head, body } => {
                    let value = [head, body].concat();
                    self.records.insert(key.to_vec(), value);
                }
                WriteOperation::Delete { key } => {
                    self.records.remove(key);
                }
                WriteOperation::Patch { key, head, patch } => {
                    let value = self.records.entry(key.to_vec()).or_default();
                    *value = [head, &patch.apply(value)].concat();
                }
            }
        }
        self.applied = batch.applied;
    }

    /// The size of the store.
    #[must_use]
    pub fn size(&self) -> StoreSize {
        let bytes = self.records.iter().map(|(key, value)| key.len() + value.len());
        StoreSize { keys: self.records.len() as u64, bytes: bytes.sum::<usize>() as u64 }
    }

    /// Checks that a store has exactly this content, with all read operations.
    ///
    /// # Panics
    /// The store differs.
    pub fn check(&self, engine: &dyn StorageEngine, group: GroupId) {
        assert_eq!(engine.applied(group).unwrap(), self.applied);
        // Engines with tables on disk only estimate sizes.
        assert!(engine.blocks() || engine.size(group).unwrap() == self.size());
        let mut expected = self.records.iter();
        let mut visitor = |key: &[u8], value: &[u8]| {
            let (expected_key, expected_value) = expected.next().expect("no key too many");
            assert_eq!(key.escape_ascii().to_string(), expected_key.escape_ascii().to_string());
            assert!(value == expected_value, "value of {}", key.escape_ascii());
            ScanControl::Continue
        };
        engine.scan(group, Range::default(), &mut visitor).unwrap();
        assert_eq!(expected.next(), None, "no key too few");
        for key in self.records.keys() {
            self.check_key(engine, group, key);
        }
    }

    /// Counts the keys of a store.
    ///
    /// # Panics
    /// The group has no store.
    #[must_use]
    pub fn count(engine: &dyn StorageEngine, group: GroupId) -> usize {
        let mut count = 0;
        let mut visitor = |_: &[u8], _: &[u8]| {
            count += 1;
            ScanControl::Continue
        };
        engine.scan(group, Range::default(), &mut visitor).unwrap();
        count
    }

    /// Checks the value of one key.
    ///
    /// # Panics
    /// The store differs.
    pub fn check_key(&self, engine: &dyn StorageEngine, group: GroupId, key: &[u8]) {
        let value = engine.get(group, key).unwrap();
        let expected = self.records.get(key).map(Vec::as_slice);
        assert!(value.as_deref() == expected, "value of {}", key.escape_ascii());
        assert_eq!(engine.head(group, key).unwrap(), expected.map(ValueHead::of));
    }

    /// Checks a scan of a range with a limited number of items.
    ///
    /// # Panics
    /// The store differs.
    pub fn check_range(
        &self,
        engine: &dyn StorageEngine,
        group: GroupId,
        range: Range<'_>,
        limit: usize,
    ) {
        for reverse in [false, true] {
            self.check_order(engine, group, Range { reverse, ..range }, limit);
        }
    }

    fn check_order(
        &self,
        engine: &dyn StorageEngine,
        group: GroupId,
        range: Range<'_>,
        limit: usize,
    ) {
        let mut found = Vec::new();
        let mut visitor = |key: &[u8], value: &[u8]| {
            found.push((key.to_vec(), value.to_vec()));
            if found.len() < limit { ScanControl::Continue } else { ScanControl::Stop }
        };
        engine.scan(group, range, &mut visitor).unwrap();
        let from = self.records.range(range.start.to_vec()..);
        let mut within: Vec<_> = from.take_while(|(key, _)| range.contains(key)).collect();
        if range.reverse {
            within.reverse();
        }
        let expected =
            within.into_iter().take(limit.max(1)).map(|(key, value)| (key.clone(), value.clone()));
        assert!(found.iter().cloned().eq(expected), "range {range:?}, limit {limit}");

        let (mut heads, mut start, mut end) =
            (Vec::new(), range.start.to_vec(), range.end.map(<[u8]>::to_vec));
        while heads.len() < limit.max(1) {
            let rest = Range { start: &start, end: end.as_deref(), ..range };
            let scanned = engine.scan_heads(group, rest, 1 + limit / 3, &mut |key, head| {
                heads.push((key.to_vec(), head));
                if heads.len() < limit { ScanControl::Continue } else { ScanControl::Stop }
            });
            let Some(last) = scanned.unwrap().cut_after else { break };
            match range.reverse {
                false => start = [&last[..], &[0]].concat(),
                true => end = Some(last.to_vec()),
            }
        }
        let expected = found.into_iter().map(|(key, value)| (key, ValueHead::of(&value)));
        assert!(heads.into_iter().eq(expected), "heads of range {range:?}, limit {limit}");
    }
}

/// An applied position with this index.
#[must_use]
pub(super) fn applied(index: u64) -> Applied {
    Applied { index: Index(index), term: Term(index / 100 + 1) }
}

/// A batch that puts these records.
pub(super) fn puts(index: u64, records: &[(&str, &str)]) -> WriteBatch {
    let put = |(key, value): &(&str, &str)| put(key.as_bytes(), value.as_bytes());
    WriteBatch::new(records.iter().map(put), applied(index))
}

pub(super) fn put(key: &[u8], value: &[u8]) -> WriteOperation {
    // It must not matter where the value is split, so the place depends on its length.
    let (head, body) = value.split_at(value.len() / 3);
    WriteOperation::Put {
        key: Bytes::copy_from_slice(key),
        head: Bytes::copy_from_slice(head),
        body: Bytes::copy_from_slice(body),
    }
}

pub(super) fn delete(key: &[u8]) -> WriteOperation {
    let key = Bytes::copy_from_slice(key);
    WriteOperation::Delete { key }
}

/// One of a few hundred keys: short keys with shared prefixes, a few very long keys, keys that
/// are ordered by a time, all byte values.
pub(super) fn random_key(random: &mut Random) -> Vec<u8> {
    let number = random.below(400);
    match number {
        0..20 => vec![u8::try_from(number * 13 % 256).unwrap_or(0); 1 + number % 3],
        20..30 => [vec![b'l'; 2000 + number * 100], number.to_le_bytes().to_vec()].concat(),
        30..130 => {
            let time = (number as u64 * 37 % 1000).to_be_bytes();
            [&[SCANNED_KEY_BYTE][..], &time, format!("user:{}", number % 7).as_bytes()].concat()
        }
        _ => format!("user:{:04}:{}", number * 7 % 400, number % 5).into_bytes(),
    }
}

/// Mostly short values. Some are empty, a few are larger than a frame.
pub(super) fn random_value(random: &mut Random) -> Vec<u8> {
    let len = match random.below(100) {
        0..10 => 0,
        10..90 => random.below(300),
        90..99 => random.below(5000),
        _ => random.below(200_000),
    };
    random.bytes(len)
}

/// A patch of one of a few keys, so that patches follow each other. Most of them keep the length of the body.
fn random_patch(random: &mut Random) -> WriteOperation {
    let key = vec![[0, 39, 78][random.below(3)]].into();
    let len = if random.percent(70) { 20_000 } else { 100 + random.below(40_000) };
    let head = random.bytes(if len % 2 == 0 { 9 } else { 17 }).into();
    let old_head_len = if random.percent(80) { 9 } else { random.below(60) };
    let splices = (0..random.below(3)).map(|_| (random.below(len - 50), random.bytes(50).into()));
    WriteOperation::Patch {
        key,
        head,
        patch: BodyPatch { old_head_len, len, splices: splices.collect() },
    }
}

/// A batch of a few random operations.
pub(super) fn random_batch(random: &mut Random, index: u64) -> WriteBatch {
    let operations = (0..random.below(9)).map(|_| {
        if random.percent(10) {
            return random_patch(random);
        }
        let key = random_key(random);
        if random.percent(30) { delete(&key) } else { put(&key, &random_value(random)) }
    });
    WriteBatch::new(operations, applied(index))
}
