//! The memory of scans and compactions. This executable has only one test, because the peak of memory counts for all threads.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use ringfort_engine::{Change, Range, TableStore, Tables, TablesId, TablesState};
use ringfort_tables::{LsmOptions, LsmTables};
use ringfort_types::GroupId;

const RUNS: u8 = 12;
const VALUE_BYTES: usize = 5 << 20;

fn status_bytes(name: &str) -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap();
    line.split_whitespace().next().unwrap().parse::<usize>().unwrap() << 10
}

fn assert_little_memory(what: &str, work: impl FnOnce()) {
    // This makes the present use the peak.
    std::fs::write("/proc/self/clear_refs", "5").unwrap();
    let before = status_bytes("VmRSS:");
    work();
    let values = status_bytes("VmHWM:").saturating_sub(before) / VALUE_BYTES;
    assert!(values <= 4, "{what} holds {values} values at once");
}

/// The name, length and first byte of each row.
fn rows(tables: &dyn Tables, reverse: bool) -> Vec<(Vec<u8>, usize, u8)> {
    let rows = tables.rows(Range { reverse, ..Range::default() }).map(Result::unwrap);
    rows.map(|(key, value)| (key.to_vec(), value.len(), value[0])).collect()
}

#[test]
fn the_memory_of_a_merge_does_not_grow_with_its_runs() {
    let root = tempfile::tempdir().unwrap();
    let options = LsmOptions { cache_bytes: 1 << 20, ..LsmOptions::default() };
    let store = LsmTables::open(root.path().to_owned(), options).unwrap();
    let id = TablesId { group: GroupId(1), created: Default::default() };
    let tables = store.create(id, TablesState::default(), &mut std::iter::empty()).unwrap();
    let (mut model, mut large) = (std::collections::BTreeMap::new(), vec![0; VALUE_BYTES]);
    for run in 0..RUNS {
        large[0] = run;
        // Small rows surround a large row, which every second run replaces.
        let key = |group| [&[group, run / 2][..], &[b'x'; 40]].concat();
        let changes = [(key(1), &large[..1]), (key(2), &large[..]), (key(3), &large[..2])];
        let mut added = changes.iter().map(|(key, value)| Change { key, value: Some(value) });
        tables.add(TablesState::default(), &mut added).unwrap();
        model.extend(changes.map(|(key, value)| (key, (value.len(), run))));
    }
    let expected = Vec::from_iter(model.into_iter().map(|(key, (len, run))| (key, len, run)));
    let reversed = Vec::from_iter(expected.iter().rev().cloned());
    assert_little_memory("a scan", || assert_eq!(rows(&*tables, false), expected));
    assert_little_memory("a scan in reverse", || assert_eq!(rows(&*tables, true), reversed));
    assert!(tables.needs_compaction());
    assert_little_memory("a compaction", || tables.compact().unwrap());
    assert_eq!((tables.stats().runs(), rows(&*tables, false)), (1, expected));
}
