//! Cases for patches of large values.

use bytes::Bytes;
use ringfort_types::GroupId;

use super::model::{applied, put};
use super::{Case, Harness, Model};
use crate::batch::{BodyPatch, WriteBatch, WriteOperation};
use crate::engine::StorageEngine;
use crate::store::Generation;

pub(super) const CASES: &[Case] = &[
    ("a patch copies a value only when the value has grown by a fraction", patches_rarely_copy),
    ("a patch changes no value that a reader, a snapshot or a flush has", patches_spare_readers),
];

const GROUP: GroupId = GroupId(1);
const KEY: &[u8] = b"large";

/// A store with one large value, whose head changes its length with each patch.
struct Patched {
    engine: Box<dyn StorageEngine>,
    model: Model,
    head_len: usize,
}

impl Patched {
    fn start(harness: &mut Harness) -> Self {
        let mut it = Self { engine: harness.start(), model: Model::default(), head_len: 9 };
        it.engine.create(GROUP).unwrap();
        it.write(put(KEY, &vec![7; 20_000]));
        it
    }

    fn write(&mut self, operation: WriteOperation) {
        let batch = WriteBatch::new([operation], applied(self.model.applied.index.0 + 1));
        self.engine.write(GROUP, &batch).unwrap();
        self.model.write(&batch);
    }

    /// Changes the head and one byte, and appends zeros. Returns whether the body has moved.
    fn patch(&mut self, growth: usize) -> bool {
        let (old_head_len, before) = (self.head_len, self.body_address());
        let len = self.model.records[KEY].len() - old_head_len + growth;
        let byte = self.model.applied.index.0.to_le_bytes()[0];
        self.head_len = 26 - old_head_len;
        let is_announced = self.engine.spare_bytes(GROUP, KEY) >= Some(growth);
        self.write(WriteOperation::Patch {
            key: KEY.into(),
            head: vec![byte; self.head_len].into(),
            patch: BodyPatch { old_head_len, len, splices: vec![(len / 2, vec![byte].into())] },
        });
        self.model.check(&*self.engine, GROUP);
        let has_moved = self.body_address() != before;
        assert_eq!(is_announced, !has_moved);
        has_moved
    }

    fn body_address(&self) -> usize {
        self.engine.get(GROUP, KEY).unwrap().unwrap()[self.head_len..].as_ptr().addr()
    }
}

fn patches_rarely_copy(harness: &mut Harness) {
    let mut store = Patched::start(harness);
    assert!((0..10).all(|_| !store.patch(0)));
    let copies = (0..200).filter(|_| store.patch(900)).count();
    assert!(copies <= 11, "{copies} copies for ten times the size");
}

fn patches_spare_readers(harness: &mut Harness) {
    let mut store = Patched::start(harness);
    let kept = store.engine.get(GROUP, KEY).unwrap().unwrap().into_bytes();
    let patch = BodyPatch { old_head_len: 9, len: 19_991, splices: vec![(0, "x".into())] };
    store.write(WriteOperation::Patch { key: KEY.into(), head: vec![1; 9].into(), patch });
    assert!(!store.patch(0) && kept == vec![7; 20_000]);

    let ((snapshot, _), then) = (store.engine.snapshot(GROUP).unwrap(), store.model.clone());
    assert_eq!([store.patch(0), store.patch(0)], [true, false]);
    let parts = std::iter::from_fn(|| store.engine.read_snapshot(snapshot, 1000).unwrap());
    let parts: Vec<Bytes> = parts.collect();
    store.engine.release_snapshot(snapshot);

    store.engine.flush(GROUP, Generation(1)).unwrap();
    let flushed = store.model.clone();
    assert_eq!([store.patch(0), store.patch(0)], [true, false]);
    harness.settle(&mut *store.engine);
    drop(store);

    let mut engine = harness.start();
    engine.open(&mut *harness.disk, GROUP, Generation(1)).unwrap();
    flushed.check(&*engine, GROUP);
    engine.install(GROUP, &mut parts.into_iter()).unwrap().unwrap();
    then.check(&*engine, GROUP);
}
