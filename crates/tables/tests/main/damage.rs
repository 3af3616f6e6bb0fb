//! Damaged files: reads return the stored rows or an error, and the process continues.

use std::fs;
use std::path::Path;

use ringfort_engine::{Range, TableError};
use ringfort_types::random::Random;

use crate::support::{
    Changes, ID, Model, Open, add, apply, collect, contains_data, create, files, random_changes,
    state,
};

/// Damage to the bytes of one file.
type Damage = Box<dyn Fn(&mut Vec<u8>)>;

pub(crate) fn damage_is_never_returned_as_data(open: &Open) {
    let root = tempfile::tempdir().unwrap();
    let mut random = Random::new(5);
    let mut model = Model::new();
    let store = open(root.path()).unwrap();
    let tables = create(&*store, ID, 1, &model).unwrap();
    for number in 2..=3 {
        let changes: Changes = random_changes(&mut random, 20);
        add(&*tables, number, &changes).unwrap();
        apply(&mut model, &changes);
    }
    drop((tables, store));

    let (mut detected, mut tried) = (0, 0);
    for file in files(root.path()).into_iter().filter(|file| contains_data(file)) {
        let intact = fs::read(&file).unwrap();
        for damage in damages(&mut random, intact.len()) {
            let mut bytes = intact.clone();
            damage(&mut bytes);
            if bytes == intact {
                continue;
            }
            fs::write(&file, &bytes).unwrap();
            let copy = tempfile::tempdir().unwrap();
            copy_directory(root.path(), copy.path());
            tried += 1;
            match read_all(open, copy.path(), &model) {
                Ok(()) => {}
                Err(TableError::Damaged(_)) => detected += 1,
                Err(error) => panic!("{}: {error:?}", file.display()),
            }
        }
        fs::write(&file, &intact).unwrap();
    }
    read_all(open, root.path(), &model).unwrap();
    assert!(detected * 2 > tried, "only {detected} of {tried} cases were detected");
}

/// Flipped bits in each part of a file, lost sectors, and a missing end.
fn damages(random: &mut Random, length: usize) -> Vec<Damage> {
    let mut damages: Vec<Damage> = Vec::new();
    let step = (length / 400).max(1);
    for position in (0..length).step_by(step) {
        let position = (position + random.index(step)).min(length - 1);
        let flip = 1 << random.index(8);
        damages.push(Box::new(move |bytes| bytes[position] ^= flip));
    }
    for start in (0..length).step_by(512) {
        damages.push(Box::new(move |bytes| bytes[start..length.min(start + 512)].fill(0)));
    }
    for _ in 0..10.min(length) {
        let end = random.index(length);
        damages.push(Box::new(move |bytes| bytes.truncate(end)));
    }
    damages
}

/// Fails if anything else than the model's rows is returned, also after a compaction.
fn read_all(open: &Open, root: &Path, model: &Model) -> Result<(), TableError> {
    let store = open(root)?;
    if store.list()?.is_empty() {
        return Err(TableError::Damaged("the tables do not exist".to_owned()));
    }
    let tables = store.open(ID)?;
    // The log refers to the newest generation, so the engine notices that this one is older.
    if tables.state().generation < state(3).generation {
        return Err(TableError::Damaged("the last changes are missing".to_owned()));
    }
    assert_eq!(tables.state(), state(3));
    let read = |key: &Vec<u8>| {
        tables.get(key).map(|value| assert_eq!(value.as_deref(), model.get(key).map(Vec::as_slice)))
    };
    let gets = model.keys().try_for_each(read);
    let scan = || {
        let rows = collect(tables.rows(Range::default()))?;
        assert!(
            rows.iter()
                .map(|(key, value)| (&key[..], &value[..]))
                .eq(model.iter().map(|(key, value)| (&key[..], &value[..])))
        );
        Ok(())
    };
    let before = scan();
    let added = add(&*tables, 3, &Changes::new());
    let compacted = tables.compact();
    let after = scan();
    gets.and(before).and(added).and(compacted).and(after)
}

pub(crate) fn copy_directory(from: &Path, to: &Path) {
    for file in files(from) {
        let target = to.join(file.strip_prefix(from).unwrap());
        fs::create_dir_all(target.parent().unwrap()).unwrap();
        fs::copy(file, target).unwrap();
    }
}
