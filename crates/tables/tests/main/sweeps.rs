//! Compactions of `lsm` on a disk that has no space for a second copy of the tables.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use ringfort_engine::{Range, TableError, TableStore, Tables};
use ringfort_tables::{LsmOptions, LsmTables};
use ringfort_testkit::Tmpfs;
use ringfort_types::random::Random;

use crate::crash::{Step, check_power_losses};
use crate::full_disk::with_less_space;
use crate::support::{
    Changes, ID, Model, add, apply, assert_rows, assert_tables, compact_all, create, files,
    open_lsm, state,
};

/// Opens tables whose compactions take the smallest steps.
fn open_tight(root: &Path) -> Result<Arc<dyn TableStore>, TableError> {
    let options = LsmOptions { disk_bytes_max: 0, ..LsmOptions::default() };
    Ok(Arc::new(LsmTables::open(root.to_owned(), options)?))
}

fn key(number: usize) -> Vec<u8> {
    number.to_be_bytes().to_vec()
}

/// Stores values of 10 kB in scattered order, with generation 1 and later ones. Returns the last generation.
fn fill(store: &dyn TableStore, values: usize) -> (Arc<dyn Tables>, u64, Model) {
    let (mut random, mut model, mut number) = (Random::new(1), Model::new(), 1);
    let tables = create(store, ID, number, &model).unwrap();
    for first in (0..values).step_by(20) {
        let put = |i| (key(i * 7919 % 10007), Some(random.bytes(10_000)));
        let changes = (first..first + 20).map(put).collect();
        number += 1;
        add(&*tables, number, &changes).unwrap();
        apply(&mut model, &changes);
        compact_all(&*tables);
    }
    (tables, number, model)
}

fn delete_a_fifth(tables: &dyn Tables, number: u64, model: &mut Model) {
    let changes = model.keys().step_by(5).map(|key| (key.clone(), None)).collect();
    add(tables, number, &changes).unwrap();
    apply(model, &changes);
}

fn assert_no_leftovers(root: &Path, tables: &dyn Tables) {
    // The other files are `complete`, `current` and one list of files.
    assert_eq!(files(root).len() as u64, tables.stats().files + 3, "{:?}", files(root));
}

/// A merge forgets large values that wait for their turn, and reads them again.
#[test]
fn merges_of_large_values_agree_with_an_ordered_map() {
    let (home, mut random) = (tempfile::tempdir().unwrap(), Random::new(3));
    let mut model = Model::new();
    let tables = create(&*open_tight(home.path()).unwrap(), ID, 1, &model).unwrap();
    for number in 2..20_u8 {
        let mut change = |_| {
            let bytes = random.pick(&[0, 0, 10, 10, 70_000, 1_100_000, 2_200_000, 4_300_000]);
            (key(random.index(12)), (bytes > 0).then(|| vec![number; bytes]))
        };
        let changes = (0..4).map(&mut change).collect();
        add(&*tables, number.into(), &changes).unwrap();
        apply(&mut model, &changes);
        if number % 6 == 0 {
            compact_all(&*tables);
            assert_tables(&*tables, number.into(), &model);
        }
        let (start, end) = (key(random.index(4)), key(8 + random.index(5)));
        for reverse in [false, true] {
            let range = Range { start: &start, end: Some(&end), reverse };
            let summary = |key: &[u8], value: &[u8]| (key.to_vec(), value.len(), value[0]);
            let rows = tables.rows(range).map(Result::unwrap).map(|row| summary(&row.0, &row.1));
            let expected = model.range(start.clone()..end.clone()).map(|row| summary(row.0, row.1));
            let expected: Vec<_> =
                if reverse { expected.rev().collect() } else { expected.collect() };
            assert_eq!(Vec::from_iter(rows), expected, "after change {number}");
        }
    }
}

#[test]
fn sweeps_keep_the_rows_beside_flushes_and_readers() {
    let (home, mut random) = (tempfile::tempdir().unwrap(), Random::new(2));
    let (mut tables, mut number, mut model) = fill(&*open_tight(home.path()).unwrap(), 60);
    for _ in 0..4 {
        let (reader, before) = (tables.rows(Range::default()), model.clone());
        let keys: Vec<_> = model.keys().cloned().collect();
        assert!(tables.scratch_bytes() < tables.stats().bytes, "the next compaction is a sweep");
        std::thread::scope(|scope| {
            scope.spawn(|| tables.compact_all().unwrap());
            for _ in 0..6 {
                let change = |_| {
                    let key = keys[random.index(keys.len())].clone();
                    (key, (random.index(4) > 0).then(|| random.bytes(10_000)))
                };
                let changes: Changes = (0..5).map(change).collect();
                number += 1;
                add(&*tables, number, &changes).unwrap();
                apply(&mut model, &changes);
                assert_tables(&*tables, number, &model);
            }
        });
        assert_rows(reader, &before);
        assert_no_leftovers(home.path(), &*tables);
        drop(tables);
        tables = open_tight(home.path()).unwrap().open(ID).unwrap();
        assert_tables(&*tables, number, &model);
    }
    tables.compact_all().unwrap();
    assert_eq!(tables.stats().rows, model.len() as u64 + 1, "only the rows and the state remain");
}

#[test]
#[ignore = "needs root, to mount a tmpfs"]
fn tables_that_fill_most_of_a_disk_return_the_space_of_deleted_rows() {
    let mount = tempfile::tempdir().unwrap();
    let disk = Tmpfs::mount(mount.path(), 8 << 20).unwrap();
    let (tables, number, mut model) = fill(&*open_lsm(disk.path()).unwrap(), 600);
    delete_a_fifth(&*tables, number + 1, &mut model);
    let free =
        || rustix::fs::statvfs(disk.path()).map(|disk| disk.f_bavail * disk.f_frsize).unwrap();

    // A reader keeps the old files, so the sweep stops before the disk is full.
    let reader = tables.rows(Range::default());
    let result = tables.compact_all();
    assert!(
        matches!(&result, Err(TableError::Full(why)) if why.contains("snapshot")),
        "{result:?}"
    );
    assert_rows(reader, &model);

    // Files take whole pages, which the reserve of the log covers on a node.
    let filler = free() - tables.scratch_bytes() - (32 << 10);
    fs::write(disk.path().join("filler"), vec![1; filler.try_into().unwrap()]).unwrap();
    tables.compact_all().unwrap();
    assert!(free() + filler > 3 << 20, "{} bytes are free", free() + filler);
    assert_tables(&*tables, number + 1, &model);
}

#[test]
#[ignore = "needs root, to mount a tmpfs"]
fn a_sweep_survives_a_full_disk_at_each_point() {
    let mount = tempfile::tempdir().unwrap();
    let disk = Tmpfs::mount(mount.path(), 2 << 20).unwrap();
    let root = disk.path().join("root");
    let (tables, number, mut model) = fill(&*open_tight(&root).unwrap(), 60);
    delete_a_fifth(&*tables, number + 1, &mut model);
    let ((), failures) = with_less_space(&disk.path().join("filler"), || {
        let result = tables.compact_all();
        assert_tables(&*tables, number + 1, &model);
        assert_no_leftovers(&root, &*tables);
        result
    });
    assert!((10..100).contains(&failures), "the sweep needed {failures} pages");
    drop(tables);
    assert_tables(&*open_lsm(&root).unwrap().open(ID).unwrap(), number + 1, &model);
}

#[test]
#[ignore = "needs root, to mount a tmpfs"]
fn a_large_flush_on_a_small_disk_is_split() {
    let (mount, mut random) = (tempfile::tempdir().unwrap(), Random::new(4));
    let disk = Tmpfs::mount(mount.path(), 8 << 20).unwrap();
    let model = (0..300).map(|i| (key(i), random.bytes(10_000))).collect();
    let tables = create(&*open_lsm(disk.path()).unwrap(), ID, 1, &model).unwrap();
    compact_all(&*tables);
    assert!(tables.scratch_bytes() < 400_000, "{}", tables.scratch_bytes());
    assert_tables(&*tables, 1, &model);
}

#[test]
#[ignore = "needs strace"]
fn a_power_loss_during_a_sweep_changes_no_row() {
    let (mut random, mut model) = (Random::new(3), Model::new());
    let mut steps = vec![(Step::Create(1, Model::new()), Some((state(1), Model::new())))];
    // Changes without a new state do not overlap, so they form one run of several files.
    let mut puts =
        |keys: std::ops::Range<_>| keys.map(|i| (key(i), Some(random.bytes(500)))).collect();
    let deletes: Changes = [0, 2, 3, 5].map(|i| (key(i), None)).into();
    for (number, changes) in [(1, puts(0..3)), (1, puts(3..6)), (2, deletes)] {
        apply(&mut model, &changes);
        steps.push((Step::Add(number, changes), Some((state(number), model.clone()))));
    }
    steps.push((Step::Compact, Some((state(2), model))));
    check_power_losses(&open_tight, steps);
}
