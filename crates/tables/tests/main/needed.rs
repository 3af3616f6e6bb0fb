//! The files that tables name as needed.

use ringfort_types::random::Random;

use crate::support::{
    ID, Model, Open, add, apply, assert_tables, compact_all, create, files, random_changes,
};

pub(crate) fn the_needed_files_exist_and_suffice(open: &Open) {
    let root = tempfile::tempdir().unwrap();
    let store = open(root.path()).unwrap();
    let all_exist = || store.needed_files().unwrap().iter().all(|file| file.exists());
    let (mut random, mut model) = (Random::new(1), Model::new());
    let tables = create(&*store, ID, 1, &model).unwrap();
    for number in 2..=6 {
        let changes = random_changes(&mut random, 50);
        add(&*tables, number, &changes).unwrap();
        apply(&mut model, &changes);
        if number == 4 {
            compact_all(&*tables);
        }
        assert!(all_exist(), "after change {number}");
    }
    let needed = store.needed_files().unwrap();
    drop((tables, store));
    for file in files(root.path()).iter().filter(|file| !needed.contains(file)) {
        std::fs::remove_file(file).unwrap();
    }

    let store = open(root.path()).unwrap();
    let tables = store.open(ID).unwrap();
    assert_tables(&*tables, 6, &model);
    store.remove(ID).unwrap();
    let needed = store.needed_files().unwrap();
    assert!(needed.iter().all(|file| file.exists()), "removed tables that are still read");
}
