//! The rows of one store after one change. Reads use a view, and so never wait for a write, which
//! holds the locks of `lsm-tree` while it syncs.

use std::ops::Bound;
use std::sync::Arc;

use lsm_tree::table::filter::standard_bloom::Builder;
use lsm_tree::{AbstractTree, AnyTree, SeqNo, Slice};
use ringfort_engine::{TableError, TableStats, TablesState};

use super::compaction::{Due, Limits};
use super::entries::{Entries, Order};
use super::guard::reading;
use super::{layout, sweep};
use crate::row::{STATE_KEY, decode_state};

type Get = dyn Fn(&[u8]) -> lsm_tree::Result<Option<Slice>> + Send + Sync;
type Scan = dyn Fn(Vec<u8>, Vec<u8>, bool) -> Entries + Send + Sync;

/// Keeps its files on disk while it exists.
pub(super) struct View {
    pub(super) state: TablesState,
    pub(super) stats: TableStats,
    pub(super) needs_compaction: bool,
    /// Runs of the newest level: changes that overlap, and were not merged yet.
    pub(super) runs: usize,
    /// The free space that a sweep needs.
    pub(super) scratch_bytes: u64,
    pub(super) files: Vec<lsm_tree::Table>,
    // The library does not export the types of its versions, but a closure can own one.
    get: Box<Get>,
    scan: Box<Scan>,
}

impl View {
    /// The newest rows of a tree, with the state that belongs to them.
    pub(super) fn newest(tree: &AnyTree, limits: Limits) -> Result<Arc<Self>, TableError> {
        let (get, scan, stats) = reading(|| Ok(readers(tree)))?;
        let state = reading(|| get(&STATE_KEY))?;
        let state = state.and_then(|state| decode_state(&state));
        let state = state.ok_or_else(|| TableError::Damaged("the state is missing".to_owned()))?;
        let needs_compaction = reading(|| Ok(Due::choose(tree, limits)))?.is_some();
        let runs = reading(|| Ok(tree.current_version().l0().run_count()))?;
        let all_runs = reading(|| Ok(layout::runs(tree)))?;
        let scratch_bytes = reading(|| Ok(sweep::scratch_bytes(&all_runs)))?;
        let files = all_runs.into_iter().flat_map(|run| run.files).collect();
        Ok(Arc::new(Self { state, stats, needs_compaction, runs, scratch_bytes, files, get, scan }))
    }

    /// The value of a stored key.
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Slice>, TableError> {
        reading(|| (self.get)(key))
    }

    /// The entries from `start` (inclusive) to `end` (exclusive). Reads nothing yet.
    pub(super) fn scan(
        &self,
        start: Vec<u8>,
        end: Vec<u8>,
        reverse: bool,
    ) -> Result<Entries, TableError> {
        reading(|| Ok((self.scan)(start, end, reverse)))
    }
}

/// Both show the same version of the tree.
fn readers(tree: &AnyTree) -> (Box<Get>, Box<Scan>, TableStats) {
    let version = tree.current_version();
    let scanned = version.clone();
    let mut stats = TableStats::default();
    for (level, files) in version.iter_levels().zip(&mut stats.levels) {
        *files = u32::try_from(level.table_count()).unwrap_or(u32::MAX);
    }
    for table in version.iter_tables() {
        stats.files += 1;
        stats.bytes += layout::stored_bytes(table);
        stats.rows += table.metadata.item_count;
    }
    let get = move |key: &[u8]| {
        let hash = Builder::get_hash(key);
        let runs = version.iter_levels().flat_map(|level| level.iter());
        for table in runs.filter_map(|run| run.get_for_key(key)) {
            if let Some(entry) = table.get(key, SeqNo::MAX, hash)? {
                return Ok((!entry.is_tombstone()).then_some(entry.value));
            }
        }
        Ok(None)
    };
    let scan = move |start: Vec<u8>, end: Vec<u8>, reverse: bool| -> Entries {
        let range = Slice::from(start)..Slice::from(end);
        let runs = scanned.iter_levels().flat_map(|level| level.iter()).filter_map(|run| {
            let (first, last) = run.range_overlap_indexes(&range)?;
            Some(run.get(first..=last)?.into())
        });
        let keys = (Bound::Included(range.start.clone()), Bound::Excluded(range.end.clone()));
        Entries::new(runs, &keys, if reverse { Order::Reverse } else { Order::Forward })
    };
    (Box::new(get), Box::new(scan), stats)
}
