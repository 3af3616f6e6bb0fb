//! Scans over deleted rows of `lsm-tree`. RocksDB does not show the rows that it passes.

use ringfort_engine::suite::MemoryDisk;
use ringfort_engine::{
    Generation, Range, ScanControl, StorageEngine, TableEngine, TableEntry, TableOptions,
};

use crate::support::{Changes, ID, Model, add, create, open_lsm};

const ROWS: u32 = 120_000;
/// More than one read passes, and too few for a compaction that the tables would choose.
const DELETED: u32 = 10_000;

#[test]
fn scans_pass_deleted_rows_in_pieces_and_have_them_compacted() {
    let root = tempfile::tempdir().unwrap();
    let store = open_lsm(root.path()).unwrap();
    let key = |number: u32| number.to_be_bytes().to_vec();
    let rows: Model = (0..ROWS).map(|number| (key(number), Vec::new())).collect();
    let tables = create(&*store, ID, 1, &rows).unwrap();
    let deleted: Changes = (0..DELETED).map(|number| (key(number), None)).collect();
    add(&*tables, 2, &deleted).unwrap();
    let obsolete = || {
        let entries = tables.entries(Range::default()).map(Result::unwrap);
        entries.take_while(|entry| matches!(entry, TableEntry::Obsolete { .. })).count()
    };
    assert_eq!(obsolete(), 2 * DELETED as usize, "each key has its mark and its old value");

    let mut engine = TableEngine::new(TableOptions {
        existing: store.list().unwrap().into(),
        tables: store,
        hash_seed: 7,
        buffer_bytes: 1 << 20,
        part_bytes: 1 << 20,
        // Keeps only the newest piece.
        cache_bytes: 0,
        known_damaged: [].into(),
    });
    engine.open(&mut MemoryDisk::default(), ID.group, Generation(2)).unwrap();
    // Returns the number of scans that it takes to find the first key.
    let mut find_first = || {
        let (mut start, mut first) = (Vec::new(), None);
        for scans in 1.. {
            let range = Range::new(&start, None);
            engine.fetch_range(ID.group, range, 100);
            while let Some(job) = engine.poll_job() {
                engine.handle_job(job.run()).unwrap();
            }
            let scanned = engine.scan_heads(ID.group, range, 100, &mut |key, _| {
                first = Some(key.to_vec());
                ScanControl::Stop
            });
            if first.is_some() {
                assert_eq!((first, engine.stats().blocked_reads), (Some(key(DELETED)), 0));
                return scans;
            }
            start = [&scanned.unwrap().cut_after.unwrap()[..], &[0]].concat();
        }
        unreachable!("the store has keys")
    };
    assert_eq!((find_first(), obsolete()), (2, 2 * DELETED as usize));
    (0..10).for_each(|_| assert!(find_first() <= 2));
    assert_eq!(obsolete(), 0);
}
