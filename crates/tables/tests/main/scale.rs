//! Many stores on one node.

use std::fs;
use std::path::Path;

use ringfort_engine::{Generation, TablesId};
use ringfort_types::GroupId;
use ringfort_types::random::Random;

use crate::support::{Changes, Model, Open, add, assert_tables, create};

/// Number of stores, and that of the campaign.
const STORES: [u32; 2] = [200, 4096];
/// The options of the tests allow fewer open files than there are stores. RocksDB keeps at least 64 of them.
const DESCRIPTORS_MAX: usize = 100;
/// Memory of an open store that nothing uses, in bytes.
const IDLE_BYTES_MAX: usize = 32 << 10;

/// Open files of this process below a directory.
fn descriptors(directory: &Path) -> usize {
    let files = fs::read_dir("/proc/self/fd").unwrap();
    let targets = files.filter_map(|file| fs::read_link(file.unwrap().path()).ok());
    targets.filter(|target| target.starts_with(directory)).count()
}

/// Resident memory of this process, in bytes.
fn resident_bytes() -> usize {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<usize>().unwrap() << 10
}

pub(crate) fn many_stores_share_few_descriptors(open: &Open) {
    let is_campaign = std::env::var_os("RINGFORT_CAMPAIGN").is_some();
    let stores = STORES[usize::from(is_campaign)];
    let root = tempfile::tempdir().unwrap();
    let path = fs::canonicalize(root.path()).unwrap();
    let store = open(&path).unwrap();
    let mut random = Random::new(9);
    let rows: Model = (0..20_u8).map(|i| (vec![i], random.bytes(100))).collect();
    let id = |group| TablesId { group: GroupId(group), created: Generation(1) };
    let before = resident_bytes();
    let tables: Vec<_> =
        (0..stores).map(|group| create(&*store, id(group), 1, &rows).unwrap()).collect();
    for tables in &tables {
        add(&**tables, 2, &Changes::from([(b"key".to_vec(), None)])).unwrap();
    }
    for tables in &tables {
        assert_tables(&**tables, 2, &rows);
    }
    let open = descriptors(&path);
    assert!(open <= DESCRIPTORS_MAX, "{open} files are open");
    if is_campaign {
        // Other tests do not run at the same time.
        let idle = resident_bytes().saturating_sub(before) / stores as usize;
        println!("{stores} stores: {open} open files, {idle} bytes of memory for each store");
        assert!(idle <= IDLE_BYTES_MAX, "a store needs {idle} bytes");
    }
    assert_eq!(store.list().unwrap(), (0..stores).map(id).collect::<Vec<_>>());
}
