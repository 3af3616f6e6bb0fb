//! The tests that every implementation must pass.

use ringfort_engine::{Generation, Range, TablesId};
use ringfort_types::GroupId;
use ringfort_types::random::Random;

use crate::support::{
    Changes, ID, Model, Open, add, apply, assert_rows, assert_tables, bytes_in, collect,
    compact_all, create, random_changes, random_key, state,
};

fn directory() -> tempfile::TempDir {
    tempfile::tempdir().unwrap()
}

pub(crate) fn changes_are_read_back_after_restarts_and_compactions(open: &Open) {
    for seed in 0..3 {
        let mut random = Random::new(seed);
        let root = directory();
        let mut store = open(root.path()).unwrap();
        let mut model = Model::new();
        let mut tables = create(&*store, ID, 1, &model).unwrap();
        assert_tables(&*tables, 1, &model);
        for number in 2..60 {
            let count = random.index(40);
            let changes = random_changes(&mut random, count);
            let written = add(&*tables, number, &changes).unwrap();
            assert!(written > 0);
            apply(&mut model, &changes);
            assert_tables(&*tables, number, &model);
            match random.index(6) {
                0 => {
                    drop(tables);
                    drop(store);
                    store = open(root.path()).unwrap();
                    assert_eq!(store.list().unwrap(), [ID]);
                    tables = store.open(ID).unwrap();
                }
                1 => tables.compact().unwrap(),
                2 => compact_all(&*tables),
                3 => tables.compact_all().unwrap(),
                _ => continue,
            }
            assert_tables(&*tables, number, &model);
        }
    }
}

pub(crate) fn ranges_have_exact_bounds(open: &Open) {
    let root = directory();
    let store = open(root.path()).unwrap();
    let mut random = Random::new(1);
    let mut model = Model::new();
    let tables = create(&*store, ID, 1, &model).unwrap();
    for number in 2..8 {
        let changes = random_changes(&mut random, 60);
        add(&*tables, number, &changes).unwrap();
        apply(&mut model, &changes);
    }
    for _ in 0..500 {
        let (start, end) = (random_key(&mut random), random_key(&mut random));
        let start = if random.index(5) == 0 { Vec::new() } else { start };
        let end = (random.index(5) > 0).then_some(end);
        let range = Range::new(&start, end.as_deref());
        let expected = model
            .iter()
            .filter(|(key, _)| **key >= start && end.as_ref().is_none_or(|end| *key < end));
        let expected = expected.map(|(key, value)| (key.clone(), value.clone())).collect();
        assert_rows(tables.rows(range), &expected);
        let reversed: Vec<_> = tables.rows(Range { reverse: true, ..range }).collect();
        assert_rows(Box::new(reversed.into_iter().rev()), &expected);
    }
    assert_eq!(tables.get(b"missing").unwrap(), None);
}

pub(crate) fn large_keys_and_values_are_stored(open: &Open) {
    let root = directory();
    let mut random = Random::new(2);
    let mut model = Model::from([
        (vec![0; 16 << 10], random.bytes(8 << 20)),
        (vec![255; 16 << 10], vec![7; 8 << 20]),
        (random.bytes(16 << 10), Vec::new()),
        (vec![0], vec![0]),
    ]);
    let store = open(root.path()).unwrap();
    let tables = create(&*store, ID, 1, &model).unwrap();
    assert_tables(&*tables, 1, &model);
    for number in 2..8 {
        let key = vec![u8::try_from(number).unwrap(); 16 << 10];
        let changes = Changes::from([(key, Some(random.bytes(1 << 20)))]);
        add(&*tables, number, &changes).unwrap();
        apply(&mut model, &changes);
    }
    compact_all(&*tables);
    assert_tables(&*tables, 7, &model);
    drop((tables, store));
    let tables = open(root.path()).unwrap().open(ID).unwrap();
    assert_tables(&*tables, 7, &model);
}

pub(crate) fn rows_outlive_changes_and_removal(open: &Open) {
    let root = directory();
    let store = open(root.path()).unwrap();
    let mut random = Random::new(3);
    let old: Model = (0..5000_u32).map(|i| (i.to_be_bytes().into(), random.bytes(100))).collect();
    let tables = create(&*store, ID, 1, &old).unwrap();
    let unread = tables.rows(Range::default());
    let mut begun = tables.rows(Range::default());
    begun.next().unwrap().unwrap();

    let deleted: Changes = old.keys().map(|key| (key.clone(), None)).collect();
    add(&*tables, 2, &deleted).unwrap();
    compact_all(&*tables);
    assert_tables(&*tables, 2, &Model::new());
    store.remove(ID).unwrap();
    drop(tables);
    let new = Model::from([(b"new".to_vec(), b"row".to_vec())]);
    let tables = create(&*store, ID, 3, &new).unwrap();

    assert_eq!(store.list().unwrap(), [ID]);
    assert_rows(unread, &old);
    assert_eq!(collect(begun).unwrap().len(), old.len() - 1);
    assert_tables(&*tables, 3, &new);
    drop((tables, store));
    let store = open(root.path()).unwrap();
    assert_eq!(store.list().unwrap(), [ID]);
    assert_tables(&*store.open(ID).unwrap(), 3, &new);
}

pub(crate) fn tables_are_created_once_and_removed(open: &Open) {
    let root = directory();
    let store = open(root.path()).unwrap();
    assert_eq!(store.list().unwrap(), []);
    let id = |group, created| TablesId { group: GroupId(group), created: Generation(created) };
    let rows = Model::from([(vec![1], vec![2])]);
    for id in [id(2, 1), id(1, 10), id(1, 9)] {
        create(&*store, id, 1, &rows).unwrap();
    }
    assert_eq!(store.list().unwrap(), [id(1, 9), id(1, 10), id(2, 1)]);
    assert!(create(&*store, id(1, 9), 2, &Model::new()).is_err());
    assert!(store.open(id(1, 1)).is_err());
    assert_tables(&*store.open(id(1, 9)).unwrap(), 1, &rows);

    let users = [store.open(id(1, 10)).unwrap(), store.open(id(1, 10)).unwrap()];
    add(&*users[0], 2, &Changes::from([(vec![1], None)])).unwrap();
    assert_eq!(users[1].state(), state(2));
    store.remove(id(1, 10)).unwrap();
    store.remove(id(1, 10)).unwrap();
    assert_eq!(store.list().unwrap(), [id(1, 9), id(2, 1)]);
    assert!(store.open(id(1, 10)).is_err());
    drop((users, store));
    assert_eq!(open(root.path()).unwrap().list().unwrap(), [id(1, 9), id(2, 1)]);
}

pub(crate) fn deleted_rows_return_their_space(open: &Open) {
    let root = directory();
    let store = open(root.path()).unwrap();
    let mut random = Random::new(4);
    let rows: Model = (0..2000_u32).map(|i| (i.to_be_bytes().into(), random.bytes(1000))).collect();
    let tables = create(&*store, ID, 1, &rows).unwrap();
    assert!(bytes_in(root.path()) > 2_000_000);
    add(&*tables, 2, &rows.keys().map(|key| (key.clone(), None)).collect()).unwrap();
    compact_all(&*tables);
    assert_tables(&*tables, 2, &Model::new());
    assert!(bytes_in(root.path()) < 200_000, "{} bytes remain", bytes_in(root.path()));
    let stats = tables.stats();
    assert!(stats.bytes < 100_000 && stats.rows < 10, "{stats:?}");

    create(&*store, TablesId { group: GroupId(9), created: Generation(1) }, 1, &rows).unwrap();
    store.remove(TablesId { group: GroupId(9), created: Generation(1) }).unwrap();
    assert!(bytes_in(root.path()) < 200_000, "{} bytes remain", bytes_in(root.path()));
}

/// The reserve of the disk and the margin of eviction follow from these sizes. In RocksDB, stores share files.
pub(crate) fn stores_have_sizes_of_their_own(open: &Open) {
    let root = directory();
    let store = open(root.path()).unwrap();
    let mut random = Random::new(5);
    let rows: Model = (0..100_u8).map(|i| (vec![i], random.bytes(1000))).collect();
    let id = |group| TablesId { group: GroupId(group), created: Generation(1) };
    let all: Vec<_> = (0..4).map(|group| create(&*store, id(group), 1, &rows).unwrap()).collect();
    for number in 2..10 {
        for tables in &all {
            add(&**tables, number, &Changes::from([(vec![255], Some(vec![1]))])).unwrap();
        }
    }
    for tables in &all {
        tables.compact_all().unwrap();
        let bytes = tables.stats().bytes;
        assert!((90_000..150_000).contains(&bytes), "{bytes} bytes");
    }
}
