//! Disk errors: which files a failed flush leaves, what it reports, and which errors stop the
//! process.

use std::cell::RefCell;
use std::rc::Rc;

use ringfort_disk::{DiskAnswer, DiskErrorKind, FileName};

use super::*;
use crate::batch::WriteOperation;
use crate::suite::{MemoryDisk, Random};

const GROUP: GroupId = GroupId(1);

/// A disk on which the operations selected by a rule fail without an effect.
struct Faulty<F> {
    disk: MemoryDisk,
    rule: F,
    /// The kind of the errors. `None`: reads fail with another error, all other operations because
    /// the disk is full.
    kind: Option<DiskErrorKind>,
    operations: usize,
}

impl<F> Faulty<F> {
    fn new(rule: F) -> Self {
        Self { disk: MemoryDisk::default(), rule, kind: None, operations: 0 }
    }
}

impl<F: FnMut(usize, &DiskOperation) -> bool> Disk for Faulty<F> {
    fn execute(&mut self, operation: &DiskOperation) -> Result<DiskAnswer, DiskError> {
        self.operations += 1;
        if (self.rule)(self.operations, operation) {
            let (kind, message) = match operation {
                DiskOperation::Read { .. } => (DiskErrorKind::Other, "input/output error"),
                _ => (DiskErrorKind::Full, "no space left on device"),
            };
            return Err(operation.error(self.kind.unwrap_or(kind), message));
        }
        self.disk.execute(operation)
    }
}

fn filled_engine() -> MemoryEngine {
    let mut engine = engine();
    engine.create(GROUP).unwrap();
    let mut random = Random::new(1);
    let operations = (0..6000).map(|number: u32| WriteOperation::Put {
        key: Bytes::from(format!("key {number:06}")),
        head: random.bytes(400).into(),
        body: Bytes::new(),
    });
    let batch = WriteBatch::new(operations, Applied::default());
    engine.write(GROUP, &batch).unwrap();
    engine
}

type FlushEnd = Result<CompletedFlush, (GroupId, EngineError)>;

fn settle(engine: &mut MemoryEngine, disk: &mut dyn Disk) -> Result<Vec<FlushEnd>, DiskError> {
    while let Some(request) = engine.poll_disk() {
        let result = disk.execute(&request.operation);
        engine.handle_disk(DiskCompletion { id: request.id, result })?;
    }
    Ok(std::iter::from_fn(|| engine.poll_flushed()).collect())
}

/// Syncing a whole file at once would take long and delay other syncs.
#[test]
fn a_flush_syncs_its_file_in_parts() {
    let mut engine = filled_engine();
    let (mut unsynced, mut longest, mut written) = (0, 0, 0);
    let observe = |_: usize, operation: &DiskOperation| {
        match operation {
            DiskOperation::WriteAt { bytes, .. } => {
                unsynced += bytes.len();
                written += bytes.len();
            }
            DiskOperation::SyncData(_) => longest = longest.max(std::mem::take(&mut unsynced)),
            DiskOperation::Rename { .. } => {
                assert_eq!(unsynced, 0, "the file is synced before it is renamed");
            }
            _ => {}
        }
        false
    };
    let mut disk = Faulty::new(observe);
    engine.flush(GROUP, Generation(1)).unwrap();
    let ended = settle(&mut engine, &mut disk).unwrap();
    assert!(matches!(ended[..], [Ok(_)]), "{ended:?}");
    assert!(written > 2 << 20 && longest < (1 << 20) + (512 << 10), "{longest} of {written}");
}

#[test]
fn a_flush_can_be_retried_after_any_error() {
    let mut failed = 0;
    for at in 1.. {
        let mut engine = filled_engine();
        let mut disk = Faulty::new(|number: usize, operation: &DiskOperation| {
            number == at && !matches!(operation, DiskOperation::SyncDirectory)
        });
        engine.flush(GROUP, Generation(1)).unwrap();
        let ended = settle(&mut engine, &mut disk).unwrap();
        if let [Ok(_)] = ended[..] {
            if disk.operations < at {
                break;
            }
            continue;
        }
        let [Err((GROUP, EngineError::Disk(error)))] = &ended[..] else {
            panic!("operation {at}: {ended:?}");
        };
        assert_eq!(error.kind, DiskErrorKind::Full);
        failed += 1;
        assert_eq!(disk.disk.list().unwrap(), [], "no file is left after operation {at}");
        assert_eq!(engine.stats().snapshots, 0);
        assert_eq!(engine.stats().flushes_failed, 1);
        engine.flush(GROUP, Generation(1)).unwrap();
        let ended = settle(&mut engine, &mut disk).unwrap();
        assert!(matches!(ended[..], [Ok(_)]), "{ended:?}");
        let mut second = super::engine();
        second.open(&mut disk, GROUP, Generation(1)).unwrap();
        assert_eq!(second.size(GROUP).unwrap(), engine.size(GROUP).unwrap());
    }
    assert!(failed >= 7, "creation, writes, syncs of the new file, rename: {failed}");
}

#[test]
fn files_whose_removal_failed_are_removed_later() {
    let mut engine = filled_engine();
    let full = Rc::new(RefCell::new(true));
    let rule = Rc::clone(&full);
    let mut disk = Faulty::new(move |_, operation: &DiskOperation| {
        *rule.borrow() && matches!(operation.verb(), "write" | "delete")
    });
    for generation in 1..4 {
        engine.flush(GROUP, Generation(generation)).unwrap();
        let ended = settle(&mut engine, &mut disk).unwrap();
        let [Err((_, error))] = &ended[..] else {
            panic!("{ended:?}");
        };
        let message = error.to_string();
        assert!(message.contains("write of") && message.contains("then delete of"), "{message}");
    }
    assert_eq!(engine.stats().removals_failed, 3);
    *full.borrow_mut() = false;
    engine.flush(GROUP, Generation(4)).unwrap();
    let ended = settle(&mut engine, &mut disk).unwrap();
    assert!(matches!(ended[..], [Ok(_)]));
    let names: Vec<_> = disk.list().unwrap().into_iter().map(|(name, _)| name).collect();
    assert_eq!(names, [FileName::new("snap-00000001-0000000000000004.snap")]);
    assert_eq!(engine.stats().removals_failed, 0);
}

#[test]
fn a_failed_sync_stops_the_engine() {
    let of_file = |operation: &DiskOperation| matches!(operation, DiskOperation::SyncData(_));
    let of_names = |operation: &DiskOperation| matches!(operation, DiskOperation::SyncDirectory);
    type Hits = fn(&DiskOperation) -> bool;
    let cases: [(Hits, _); 3] = [
        (of_file, DiskErrorKind::Other),
        (of_names, DiskErrorKind::Other),
        // The same sync may cover the names of other files.
        (of_names, DiskErrorKind::Full),
    ];
    for (fails, kind) in cases {
        let mut engine = filled_engine();
        let mut disk = Faulty::new(|_, operation: &DiskOperation| fails(operation));
        disk.kind = Some(kind);
        engine.flush(GROUP, Generation(1)).unwrap();
        let error = settle(&mut engine, &mut disk).unwrap_err();
        assert_eq!((error.operation, error.kind), ("sync", kind));
        assert!(engine.poll_flushed().is_none(), "no flush is reported as durable");
    }
}

#[test]
fn a_flush_encodes_and_writes_one_part_at_a_time() {
    let mut engine = filled_engine();
    engine.flush(GROUP, Generation(1)).unwrap();
    let mut disk = MemoryDisk::default();
    let mut writes = 0;
    while let Some(request) = engine.poll_disk() {
        assert!(engine.poll_disk().is_none(), "one operation at a time");
        assert_eq!(request.lane, ringfort_disk::Lane::Background);
        if let DiskOperation::WriteAt { bytes, .. } = &request.operation {
            assert!(bytes.len() <= (256 << 10) + 1024);
            writes += 1;
        }
        let result = disk.execute(&request.operation);
        engine.handle_disk(DiskCompletion { id: request.id, result }).unwrap();
    }
    assert!(writes > 2);
}

#[test]
fn an_unreadable_file_affects_only_its_own_store() {
    let (other, generation) = (GroupId(2), Generation(1));
    let mut engine = filled_engine();
    engine.create(other).unwrap();
    let mut disk = MemoryDisk::default();
    for group in [GROUP, other] {
        engine.flush(group, generation).unwrap();
        settle(&mut engine, &mut disk).unwrap();
    }
    let unreadable = files::complete(GROUP, generation);
    let kept = [(GROUP, Retention::All), (other, Retention::Only(generation))].into();
    let mut refused = Vec::new();
    for failing in 1.. {
        let mut reads = 0;
        let mut disk = Faulty {
            disk: disk.clone(),
            rule: |_, operation: &DiskOperation| {
                let hit = operation.verb() == "read" && operation.file() == Some(&unreadable);
                reads += usize::from(hit);
                hit && reads == failing
            },
            kind: None,
            operations: 0,
        };
        let mut second = super::engine();
        let opened = second.open(&mut disk, GROUP, generation);
        second.open(&mut disk, other, generation).unwrap();
        assert_eq!(
            second.remove_leftovers(&mut disk, &kept).unwrap(),
            0,
            "an unreadable file is kept"
        );
        match opened {
            Ok(_) => break,
            Err(EngineError::Damaged { file, offset: Some(offset), reason }) => {
                assert_eq!(file, unreadable);
                assert_eq!(reason, "the read failed: input/output error");
                assert!(matches!(second.size(GROUP), Err(EngineError::NoStore(_))));
                refused.push(offset);
            }
            Err(error) => panic!("read {failing}: {error}"),
        }
    }
    // Reads of the header, of every part and of the end can fail. Each error has its offset.
    assert!(refused.len() > 4 && refused.is_sorted(), "{refused:?}");
}

#[test]
fn a_failed_removal_is_not_retried_on_the_file_of_a_new_store() {
    let mut engine = filled_engine();
    let mut disk = MemoryDisk::default();
    engine.flush(GROUP, Generation(1)).unwrap();
    settle(&mut engine, &mut disk).unwrap();
    // The old store's file cannot be removed. Before the engine learns that, the new store reuses
    // the generation's number.
    engine.drop_store(GROUP);
    engine.create(GROUP).unwrap();
    engine.flush(GROUP, Generation(1)).unwrap();
    let removal = engine.poll_disk().unwrap();
    assert_eq!(removal.operation.verb(), "delete");
    let error = removal.operation.error(DiskErrorKind::Other, "busy");
    let creation = engine.poll_disk().unwrap();
    let result = disk.execute(&creation.operation);
    engine.handle_disk(DiskCompletion { id: creation.id, result }).unwrap();
    engine.handle_disk(DiskCompletion { id: removal.id, result: Err(error) }).unwrap();
    assert!(matches!(settle(&mut engine, &mut disk).unwrap()[..], [Ok(_)]));
    engine.create(GroupId(2)).unwrap();
    engine.flush(GroupId(2), Generation(1)).unwrap();
    assert!(matches!(settle(&mut engine, &mut disk).unwrap()[..], [Ok(_)]));
    let mut second = super::engine();
    second.open(&mut disk, GROUP, Generation(1)).unwrap();
    assert_eq!(second.size(GROUP).unwrap().keys, 0);
}
