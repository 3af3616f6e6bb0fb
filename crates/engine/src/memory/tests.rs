//! Runs the engine test suite, and tests that are specific to this engine: disk errors, power
//! losses and damaged files.

mod damage;
mod faults;
mod fixture;
mod packing;
mod power;

use ringfort_types::Index;

use super::*;
use crate::batch::WriteOperation;
use crate::suite::{self, Differential, Harness, MemoryDisk};

fn engine() -> MemoryEngine {
    MemoryEngine::new(MemoryOptions { hash_seed: 7 })
}

fn harness() -> Harness {
    Harness {
        make: Box::new(|| Box::new(engine())),
        disk: Box::new(MemoryDisk::default()),
        tables: None,
    }
}

#[test]
fn the_engine_passes_the_suite() {
    suite::run(&mut harness);
}

#[test]
fn random_operations_agree_with_ordered_maps() {
    for seed in 100..140 {
        suite::differential(&mut harness(), &Differential::new(seed));
    }
}

#[test]
fn superseded_records_are_kept_only_until_snapshots_have_read_them() {
    let group = GroupId(1);
    let mut engine = engine();
    engine.create(group).unwrap();
    let mut index = 0;
    let mut write = |engine: &mut MemoryEngine, operations: Vec<WriteOperation>| {
        index += 1;
        let applied = Applied { index: Index(index), ..Applied::default() };
        engine.write(group, &WriteBatch::new(operations, applied)).unwrap();
    };
    let put_all = || -> Vec<_> {
        let put = |number: u8| WriteOperation::Put {
            key: Bytes::from(vec![number]),
            head: Bytes::from(vec![number; 100]),
            body: Bytes::new(),
        };
        (0..100).map(put).collect()
    };
    let kept = |engine: &MemoryEngine| engine.stats().records_superseded;
    write(&mut engine, put_all());
    write(&mut engine, put_all());
    assert_eq!(kept(&engine), 0, "no snapshot, no kept records");
    let (first, _) = engine.snapshot(group).unwrap();
    write(&mut engine, put_all());
    write(&mut engine, put_all());
    assert_eq!(kept(&engine), 100, "records newer than the snapshot are not kept");
    let (second, _) = engine.snapshot(group).unwrap();
    engine.read_snapshot(second, 5100).unwrap().unwrap();
    write(&mut engine, put_all());
    assert!((130..170).contains(&kept(&engine)), "about half was read: {}", kept(&engine));
    write(&mut engine, vec![WriteOperation::Delete { key: Bytes::from_static(&[0]) }]);
    engine.release_snapshot(first);
    assert!(
        (30..70).contains(&kept(&engine)),
        "only the second snapshot's records are kept: {}",
        kept(&engine)
    );
    while engine.read_snapshot(second, 5100).unwrap().is_some() {}
    engine.release_snapshot(second);
    assert_eq!(kept(&engine), 0);
}
