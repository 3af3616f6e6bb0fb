//! Changes that are added while no compaction runs.

use ringfort_engine::{Backlog, TableError, TableStore};
use ringfort_tables::{LsmOptions, LsmTables};

use crate::support::{Changes, ID, Model, add, apply, assert_tables, compact_all, create};

/// `lsm-tree` counts the runs of a level in one byte. With 256 of them, the tables could not be opened again.
#[test]
fn unmerged_changes_are_refused_before_their_count_overflows() {
    let root = tempfile::tempdir().unwrap();
    let options = LsmOptions { runs_max: u8::MAX, ..LsmOptions::default() };
    let open = || LsmTables::open(root.path().to_owned(), options).unwrap();
    let changes = |number: u64| Changes::from([(vec![1], Some(number.to_le_bytes().into()))]);
    let mut model = Model::new();
    let tables = create(&open(), ID, 1, &model).unwrap();
    for number in 2..=255 {
        let expected = if number <= 127 { Backlog::Short } else { Backlog::Long };
        assert_eq!(tables.backlog(), expected, "before change {number}");
        add(&*tables, number, &changes(number)).unwrap();
        apply(&mut model, &changes(number));
    }
    assert!(matches!(add(&*tables, 256, &changes(256)), Err(TableError::Full(_))));
    drop(tables);

    let tables = open().open(ID).unwrap();
    assert_tables(&*tables, 255, &model);
    assert_eq!(tables.backlog(), Backlog::AtLimit);
    compact_all(&*tables);
    assert_eq!(tables.backlog(), Backlog::Short);
    add(&*tables, 256, &changes(256)).unwrap();
}
