//! Flushes, restarts, and the removal of files.

use ringfort_types::{Applied, GroupId};

use super::model::{applied, puts, random_batch};
use super::random::Random;
use super::snapshots::read_rest;
use super::{Case, Harness, Model, Step};
use crate::engine::StorageEngine;
use crate::store::{CompletedFlush, EngineError, Generation, Retention};

const GROUP: GroupId = GroupId(3);
/// The retention of a group that no longer exists.
const NOTHING: Retention = Retention::Only(Generation(0));

pub(super) const CASES: &[Case] = &[
    ("a restart opens the requested generation", flush_and_open),
    ("a flush contains the store as it was when the flush began", flush_beside_writers),
    ("generation 0 is an empty store", generation_zero),
    ("a missing generation is reported as damage", missing_generation),
    ("several stores can be flushed at once, each at most once at a time", flushes_at_once),
    ("an installed snapshot is durable after the next flush", install_then_flush),
    ("leftovers are removed, current generations are kept", leftovers),
    ("a group that is not served keeps all generations", kept_generations),
    ("a dropped store can be created again and is empty", dropped_stores),
    ("a store that is dropped during its flush leaves no file", dropped_during_flush),
    ("a generation can be removed although its store is not open", closed_stores),
];

/// Runs a flush until it has completed.
pub(super) fn flush(
    harness: &mut Harness,
    engine: &mut dyn StorageEngine,
    group: GroupId,
    generation: u64,
) -> CompletedFlush {
    engine.flush(group, Generation(generation)).unwrap();
    let ended = harness.settle(engine);
    let [Ok(flushed)] = ended[..] else {
        panic!("expected one successful flush: {ended:?}");
    };
    assert_eq!((flushed.group, flushed.generation), (group, Generation(generation)));
    flushed
}

fn open(
    harness: &mut Harness,
    group: GroupId,
    generation: u64,
) -> (Box<dyn StorageEngine>, Applied) {
    let mut engine = harness.start();
    let applied = engine.open(&mut *harness.disk, group, Generation(generation)).unwrap();
    (engine, applied)
}

fn flush_and_open(harness: &mut Harness) {
    let mut random = Random::new(20);
    let mut model = Model::default();
    let mut engine = harness.start();
    engine.create(GROUP).unwrap();
    let mut durable = Vec::new();
    for generation in 1..6 {
        for index in generation * 100..generation * 100 + 50 {
            let batch = random_batch(&mut random, index);
            engine.write(GROUP, &batch).unwrap();
            model.write(&batch);
        }
        let flushed = flush(harness, &mut *engine, GROUP, generation);
        assert_eq!(flushed.applied, model.applied);
        assert!(flushed.bytes > 0);
        durable.push(model.clone());
    }
    assert_eq!(engine.stats().flushes, 5);
    drop(engine);
    for (generation, model) in (1..).zip(&durable) {
        let (engine, applied) = open(harness, GROUP, generation);
        let model = if harness.tables.is_some() { &durable[4] } else { model };
        assert_eq!(applied, model.applied);
        model.check(&*engine, GROUP);
    }
}

fn flush_beside_writers(harness: &mut Harness) {
    let mut random = Random::new(21);
    let mut engine = harness.start();
    engine.create(GROUP).unwrap();
    let mut model = Model::default();
    for index in 1..400 {
        let batch = random_batch(&mut random, index);
        engine.write(GROUP, &batch).unwrap();
        model.write(&batch);
    }
    engine.flush(GROUP, Generation(1)).unwrap();
    let mut index = 400;
    while let Some(step) = harness.step(&mut *engine) {
        for _ in 0..50 {
            engine.write(GROUP, &random_batch(&mut random, index)).unwrap();
            index += 1;
        }
        step.end(&mut *engine);
    }
    let ended = harness.settle(&mut *engine);
    drop((engine, ended));
    let (engine, applied) = open(harness, GROUP, 1);
    assert_eq!(applied, model.applied);
    model.check(&*engine, GROUP);
}

fn generation_zero(harness: &mut Harness) {
    let (mut engine, at) = open(harness, GROUP, 0);
    assert_eq!(at, Applied::default());
    engine.write(GROUP, &puts(1, &[("a", "1")])).unwrap();
    drop(engine);
    let (engine, _) = open(harness, GROUP, 0);
    assert_eq!(Model::count(&*engine, GROUP), 0);
}

fn missing_generation(harness: &mut Harness) {
    let mut engine = harness.start();
    let opened = engine.open(&mut *harness.disk, GROUP, Generation(5));
    assert!(matches!(opened, Err(EngineError::Damaged { .. })), "{opened:?}");
    assert!(matches!(engine.applied(GROUP), Err(EngineError::NoStore(_))));
    engine.create(GROUP).unwrap();
}

fn flushes_at_once(harness: &mut Harness) {
    let mut engine = harness.start();
    let groups = (0..20).map(GroupId);
    for group in groups.clone() {
        engine.create(group).unwrap();
        let value = group.to_string();
        engine.write(group, &puts(1, &[("group", &value)])).unwrap();
        engine.flush(group, Generation(1)).unwrap();
        let second = engine.flush(group, Generation(2));
        assert!(matches!(second, Err(EngineError::FlushInProgress(_))));
        engine.write(group, &puts(2, &[("group", "later")])).unwrap();
    }
    let ended = harness.settle(&mut *engine);
    assert_eq!(ended.iter().filter(|end| end.is_ok()).count(), 20);
    drop(engine);
    let mut engine = harness.start();
    for group in groups {
        let at = engine.open(&mut *harness.disk, group, Generation(1)).unwrap();
        assert_eq!(at, applied(1));
        let value = engine.get(group, b"group").unwrap().unwrap();
        assert_eq!(&value[..], group.to_string().as_bytes());
    }
}

fn install_then_flush(harness: &mut Harness) {
    let mut engine = harness.start();
    engine.create(GROUP).unwrap();
    engine.write(GROUP, &puts(50, &[("a", "1"), ("b", "2")])).unwrap();
    let (id, _) = engine.snapshot(GROUP).unwrap();
    let stream = read_rest(&mut *engine, id, 1000);
    engine.release_snapshot(id);
    engine.drop_store(GROUP);
    engine.create(GROUP).unwrap();
    engine.write(GROUP, &puts(10, &[("old", "x")])).unwrap();
    flush(harness, &mut *engine, GROUP, 1);
    engine.install(GROUP, &mut stream.into_iter()).unwrap().unwrap();
    let flushed = flush(harness, &mut *engine, GROUP, 2);
    assert_eq!(flushed.applied, applied(50));
    drop(engine);
    let (engine, at) = open(harness, GROUP, 2);
    assert_eq!(at, applied(50));
    assert!(engine.get(GROUP, b"old").unwrap().is_none());
    assert_eq!(Model::count(&*engine, GROUP), 2);
}

fn leftovers(harness: &mut Harness) {
    let mut engine = harness.start();
    let other = GroupId(4);
    for group in [GROUP, other] {
        engine.create(group).unwrap();
        engine.write(group, &puts(1, &[("a", "1")])).unwrap();
        flush(harness, &mut *engine, group, 1);
    }
    flush(harness, &mut *engine, GROUP, 2);
    engine.remove_generation(GROUP, Generation(1));
    engine.remove_generation(GROUP, Generation(1));
    engine.remove_generation(GROUP, Generation(9));
    harness.settle(&mut *engine);
    flush(harness, &mut *engine, GROUP, 3);
    drop(engine);
    // The log refers to generation 2 of this group. Generation 3 was flushed, but not recorded. The
    // other group does not exist any more.
    let (mut engine, _) = open(harness, GROUP, 2);
    let kept = [(GROUP, Retention::Only(Generation(2))), (other, NOTHING)].into();
    let removed = engine.remove_leftovers(&mut *harness.disk, &kept).unwrap();
    // Tables contain all generations since they were created.
    assert_eq!(removed, if harness.tables.is_some() { 1 } else { 2 });
    assert_eq!(engine.remove_leftovers(&mut *harness.disk, &kept).unwrap(), 0);
    assert!(engine.open(&mut *harness.disk, other, Generation(1)).is_err());
    // The number of the generation that was not recorded may be reused.
    engine.write(GROUP, &puts(2, &[("b", "2")])).unwrap();
    flush(harness, &mut *engine, GROUP, 3);
    drop(engine);
    let (engine, at) = open(harness, GROUP, 3);
    assert_eq!(at, applied(2));
    assert_eq!(Model::count(&*engine, GROUP), 2);
}

/// A group that is not served keeps all generations until it is dropped. Groups of other engines
/// are not touched.
fn kept_generations(harness: &mut Harness) {
    let mut engine = harness.start();
    let other = GroupId(4);
    for group in [GROUP, other] {
        engine.create(group).unwrap();
        engine.write(group, &puts(1, &[("a", "1")])).unwrap();
        flush(harness, &mut *engine, group, 1);
        flush(harness, &mut *engine, group, 2);
    }
    drop(engine);
    let mut engine = harness.start();
    let kept = [(GROUP, Retention::All)].into();
    assert_eq!(engine.remove_leftovers(&mut *harness.disk, &kept).unwrap(), 0);
    drop(engine);
    for generation in [1, 2] {
        assert_eq!(open(harness, GROUP, generation).1, applied(1));
    }
    let mut engine = harness.start();
    engine.remove_leftovers(&mut *harness.disk, &kept).unwrap();
    engine.drop_store(GROUP);
    harness.settle(&mut *engine);
    drop(engine);
    let mut engine = harness.start();
    for generation in [1, 2].map(Generation) {
        assert!(engine.open(&mut *harness.disk, GROUP, generation).is_err());
    }
    engine.open(&mut *harness.disk, other, Generation(2)).unwrap();
}

fn dropped_stores(harness: &mut Harness) {
    let mut engine = harness.start();
    engine.create(GROUP).unwrap();
    engine.write(GROUP, &puts(1, &[("a", "1")])).unwrap();
    flush(harness, &mut *engine, GROUP, 1);
    engine.drop_store(GROUP);
    assert!(matches!(engine.size(GROUP), Err(EngineError::NoStore(_))));
    harness.settle(&mut *engine);
    engine.create(GROUP).unwrap();
    assert_eq!(Model::count(&*engine, GROUP), 0);
    assert_eq!(engine.applied(GROUP).unwrap(), Applied::default());
    drop(engine);
    let mut engine = harness.start();
    assert_eq!(engine.remove_leftovers(&mut *harness.disk, &[(GROUP, NOTHING)].into()).unwrap(), 0);
    assert!(engine.open(&mut *harness.disk, GROUP, Generation(1)).is_err());
}

fn dropped_during_flush(harness: &mut Harness) {
    // Drops the store after each number of disk operations of the flush, with and without a call of
    // `poll_flushed`.
    for (steps, polls) in (0..10).flat_map(|steps| [(steps, true), (steps, false)]) {
        let mut engine = harness.start();
        engine.create(GROUP).unwrap();
        engine.write(GROUP, &puts(1, &[("a", "1")])).unwrap();
        engine.flush(GROUP, Generation(1)).unwrap();
        let mut in_progress = None;
        for _ in 0..=steps {
            if let Some(step) = in_progress.take() {
                Step::end(step, &mut *engine);
            }
            in_progress = harness.step(&mut *engine);
            if in_progress.is_none() {
                break;
            }
        }
        let reported = polls && engine.poll_flushed().is_some();
        engine.drop_store(GROUP);
        engine.create(GROUP).unwrap();
        engine.write(GROUP, &puts(2, &[("b", "2")])).unwrap();
        engine.flush(GROUP, Generation(1)).unwrap();
        if let Some(step) = in_progress.take() {
            step.end(&mut *engine);
        }
        let ended = harness.settle(&mut *engine);
        let [Ok(flushed)] = ended[..] else {
            panic!("after {steps} steps, reported {reported}: {ended:?}");
        };
        assert_eq!(flushed.applied, applied(2), "after {steps} steps, reported {reported}");
        drop(engine);
        let mut engine = harness.start();
        let at = engine.open(&mut *harness.disk, GROUP, Generation(1)).unwrap();
        assert_eq!(at, applied(2));
        let kept = [(GROUP, Retention::Only(Generation(1)))].into();
        assert_eq!(engine.remove_leftovers(&mut *harness.disk, &kept).unwrap(), 0);
        engine.remove_leftovers(&mut *harness.disk, &[(GROUP, NOTHING)].into()).unwrap();
    }
}

fn closed_stores(harness: &mut Harness) {
    let mut engine = harness.start();
    engine.create(GROUP).unwrap();
    engine.write(GROUP, &puts(1, &[("a", "1")])).unwrap();
    flush(harness, &mut *engine, GROUP, 1);
    drop(engine);
    let mut engine = harness.start();
    engine.remove_generation(GROUP, Generation(0));
    engine.remove_generation(GROUP, Generation(1));
    engine.create(GROUP).unwrap();
    harness.settle(&mut *engine);
    assert!(harness.files() == 0);
}
