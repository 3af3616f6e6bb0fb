//! Helpers of the tests.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use ringfort_engine::{
    Change, Generation, Range, Rows, TableError, TableStore, Tables, TablesId, TablesState,
};
use ringfort_tables::{LsmOptions, LsmTables};
use ringfort_types::random::Random;
use ringfort_types::{Applied, GroupId, Index, Term};

/// Opens an implementation in a directory.
pub(crate) type Open = dyn Fn(&Path) -> Result<Arc<dyn TableStore>, TableError> + Sync;

pub(crate) fn open_lsm(root: &Path) -> Result<Arc<dyn TableStore>, TableError> {
    let options = LsmOptions { cache_bytes: 1 << 20, descriptors_max: 16, ..LsmOptions::default() };
    Ok(Arc::new(LsmTables::open(root.to_owned(), options)?))
}

#[cfg(feature = "rocksdb")]
pub(crate) fn open_rocks(root: &Path) -> Result<Arc<dyn TableStore>, TableError> {
    use ringfort_tables::{RocksDbOptions, RocksDbTables};
    let options = RocksDbOptions { cache_bytes: 1 << 20, descriptors_max: 16 };
    Ok(Arc::new(RocksDbTables::open(root.to_owned(), options)?))
}

pub(crate) const ID: TablesId = TablesId { group: GroupId(1), created: Generation(1) };

pub(crate) type Model = BTreeMap<Vec<u8>, Vec<u8>>;
pub(crate) type Changes = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

pub(crate) fn state(number: u64) -> TablesState {
    let applied = Applied { index: Index(number * 10), term: Term(number / 3) };
    TablesState { generation: Generation(number), applied }
}

pub(crate) fn create(
    store: &dyn TableStore,
    id: TablesId,
    number: u64,
    rows: &Model,
) -> Result<Arc<dyn Tables>, TableError> {
    let mut rows = rows.iter().map(|(key, value)| Change { key, value: Some(value) });
    store.create(id, state(number), &mut rows)
}

pub(crate) fn add(tables: &dyn Tables, number: u64, changes: &Changes) -> Result<u64, TableError> {
    let mut changes = changes.iter().map(|(key, value)| Change { key, value: value.as_deref() });
    tables.add(state(number), &mut changes)
}

pub(crate) fn apply(model: &mut Model, changes: &Changes) {
    for (key, value) in changes {
        match value {
            Some(value) => model.insert(key.clone(), value.clone()),
            None => model.remove(key),
        };
    }
}

pub(crate) fn collect(rows: Rows) -> Result<Vec<(Bytes, Bytes)>, TableError> {
    rows.collect()
}

/// Fails unless the rows are equal to the model's. Does not print megabytes.
pub(crate) fn assert_rows(rows: Rows, model: &Model) {
    let rows = collect(rows).unwrap();
    assert_eq!(rows.len(), model.len(), "number of rows");
    for ((key, value), (expected_key, expected_value)) in rows.iter().zip(model) {
        assert!(key == expected_key, "key {:?}", expected_key.first_chunk::<8>());
        assert!(value == expected_value, "value of {:?}", expected_key.first_chunk::<8>());
    }
}

/// Fails unless all reads agree with the model.
pub(crate) fn assert_tables(tables: &dyn Tables, number: u64, model: &Model) {
    assert_eq!(tables.state(), state(number));
    assert_rows(tables.rows(Range::default()), model);
    for (key, value) in model {
        assert!(tables.get(key).unwrap().as_deref() == Some(value), "value of a key");
    }
}

/// Compacts until nothing is due.
pub(crate) fn compact_all(tables: &dyn Tables) {
    for _ in 0..100 {
        if !tables.needs_compaction() {
            return;
        }
        tables.compact().unwrap();
    }
    panic!("the compactions do not end");
}

/// All regular files below a directory.
pub(crate) fn files(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory).unwrap() {
        let entry = entry.unwrap();
        match entry.file_type().unwrap().is_dir() {
            true => files.append(&mut self::files(&entry.path())),
            false => files.push(entry.path()),
        }
    }
    files.sort();
    files
}

/// The size of all files with data below a directory.
pub(crate) fn bytes_in(directory: &Path) -> u64 {
    files(directory)
        .iter()
        .filter(|file| contains_data(file))
        .map(|file| file.metadata().unwrap().len())
        .sum()
}

/// Returns one of few keys, which contain the lowest and highest bytes.
pub(crate) fn random_key(random: &mut Random) -> Vec<u8> {
    let length = 1 + random.index(3);
    (0..length).map(|_| random.pick(&[0, 1, 2, 97, 254, 255])).collect()
}

pub(crate) fn random_changes(random: &mut Random, count: usize) -> Changes {
    (0..count)
        .map(|_| {
            let length = random.index(300);
            let value = (random.index(3) > 0).then(|| random.bytes(length));
            (random_key(random), value)
        })
        .collect()
}

/// RocksDB also writes messages and a copy of its options, which it never reads.
pub(crate) fn contains_data(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    !["LOG", "LOCK", "OPTIONS", "IDENTITY"].iter().any(|other| name.starts_with(other))
}
