//! A disk that becomes full at each point of a change.

use std::fs;
use std::time::Duration;

use ringfort_engine::TableError;
use ringfort_testkit::{Tmpfs, wait_until};
use ringfort_types::random::Random;

use crate::support::{
    Changes, ID, Model, Open, add, apply, assert_tables, bytes_in, compact_all, create,
};

const PAGE: usize = 4096;

pub(crate) fn a_full_disk_changes_nothing(open: &Open) {
    let mount = tempfile::tempdir().unwrap();
    let disk = Tmpfs::mount(mount.path(), 64 << 20).unwrap();
    let (root, filler) = (disk.path().join("root"), disk.path().join("filler"));
    let mut random = Random::new(6);
    let mut model: Model = (0..100_u8).map(|i| (vec![i], random.bytes(500))).collect();
    let store = open(&root).unwrap();

    let tables = with_less_space(&filler, || create(&*store, ID, 1, &model)).0;
    let mut failures = 0;
    for number in 2..8 {
        let changes: Changes = (0..100_u8).map(|i| (vec![i], Some(random.bytes(500)))).collect();
        // Otherwise RocksDB may compact by itself meanwhile. Other tables do nothing here.
        if !tables.needs_compaction() {
            tables.compact().unwrap();
        }
        let used = bytes_in(&root);
        let (written, failed) = with_less_space(&filler, || {
            let result = add(&*tables, number, &changes);
            if result.is_err() {
                assert_tables(&*tables, number - 1, &model);
                assert_eq!(bytes_in(&root), used, "a failed change has left files");
            }
            result
        });
        assert!(written > 50_000);
        failures += failed;
        apply(&mut model, &changes);
        assert_tables(&*tables, number, &model);
    }
    assert!(failures > 50, "the disk was full only {failures} times");
    // RocksDB compacts by itself, so nothing is due.
    let is_due = tables.needs_compaction();
    let (_, failures) = with_less_space(&filler, || {
        let result = tables.compact();
        assert_tables(&*tables, 7, &model);
        result
    });
    assert!(failures > 5 || !is_due, "the disk was full only {failures} times");
    compact_all(&*tables);
    drop((tables, store));
    assert_tables(&*open(&root).unwrap().open(ID).unwrap(), 7, &model);
}

pub(crate) fn a_compaction_without_space_fails(open: &Open) {
    let mount = tempfile::tempdir().unwrap();
    let disk = Tmpfs::mount(mount.path(), 64 << 20).unwrap();
    let (root, filler) = (disk.path().join("root"), disk.path().join("filler"));
    let mut random = Random::new(7);
    let mut model: Model = (0..200_u8).map(|i| (vec![i], random.bytes(5000))).collect();
    let store = open(&root).unwrap();
    let tables = create(&*store, ID, 1, &model).unwrap();
    let deleted: Changes = (0..150_u8).map(|i| (vec![i], None)).collect();
    add(&*tables, 2, &deleted).unwrap();
    apply(&mut model, &deleted);

    fs::write(&filler, vec![1; 64 << 20]).unwrap_err();
    let result = tables.compact();
    assert!(matches!(result, Err(TableError::Full(_))), "{result:?}");
    assert!(tables.needs_compaction());
    assert_tables(&*tables, 2, &model);

    fs::remove_file(&filler).unwrap();
    // RocksDB looks for free space every few seconds.
    let succeeds = || Ok(tables.compact().ok());
    wait_until("a compaction to succeed", Duration::from_secs(60), succeeds).unwrap();
    assert!(!tables.needs_compaction() && tables.stats().bytes < 300_000);
    assert_tables(&*tables, 2, &model);
}

/// Repeats a call with a little more free space each time, until it succeeds. Returns its result, and
/// how often the disk was full.
pub(crate) fn with_less_space<T>(
    filler: &std::path::Path,
    mut call: impl FnMut() -> Result<T, TableError>,
) -> (T, usize) {
    let mut content = Vec::new();
    // The file system refuses the last page that does not fit.
    while fs::write(filler, &content).is_ok() {
        content.resize(content.len() + (1 << 20), 1);
    }
    let mut size = fs::metadata(filler).unwrap().len();
    let file = fs::File::options().write(true).open(filler).unwrap();
    for failures in 0.. {
        match call() {
            Ok(result) => {
                fs::remove_file(filler).unwrap();
                return (result, failures);
            }
            Err(TableError::Full(_)) => {}
            Err(error) => panic!("{error:?}"),
        }
        size = size.saturating_sub(PAGE as u64);
        file.set_len(size).unwrap();
    }
    unreachable!("the disk has become empty")
}
