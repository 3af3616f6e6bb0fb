//! Counts the deleted keys that scans pass, and the runs that they merge. When that has cost about as much as removing them, the store
//! is flushed or compacted. Otherwise a queue would pay for all its old keys with each listing.

use std::cell::RefCell;
use std::collections::BTreeMap;

use ringfort_types::GroupId;

use super::TableEngine;
use super::pieces::TablesVersion;
use crate::store::StorageEngine as _;

/// Bytes that cost as much as one row.
const ROW_BYTES: u64 = 256;
/// A scan that has passed less than this is not counted.
const COUNTED_MIN: u64 = 512;
/// The cost of finding a position in one more run, with the blocks that it reads.
const RUN_COST: u64 = 128;
/// The cost of a flush or compaction of a small store, which consists mostly of syncs.
const REMOVAL_COST_MIN: u64 = 128 << 10;

/// The cost of passing a key and a value of this length, in rows.
pub(super) fn skip_cost(value_len: usize) -> u64 {
    1 + value_len as u64 / ROW_BYTES
}

/// The costs for the stores that have any. Scans take no mutable reference to the engine.
#[derive(Default)]
pub(super) struct Skips {
    /// The cost of skipping in the buffers of each store, with the version of the tables that lie under the buffers.
    buffered: RefCell<BTreeMap<GroupId, (TablesVersion, u64)>>,
    /// In the tables, since the last compaction that this has caused.
    stored: BTreeMap<GroupId, u64>,
}

impl Skips {
    /// Counts what a scan has passed because of keys that are deleted in the buffers.
    pub(super) fn count_buffered(&self, group: GroupId, over: TablesVersion, cost: u64) {
        if cost < COUNTED_MIN {
            return;
        }
        let mut buffered = self.buffered.borrow_mut();
        let before = buffered.get(&group).filter(|(of, _)| *of == over).map_or(0, |(_, sum)| *sum);
        buffered.insert(group, (over, before.saturating_add(cost)));
    }
}

impl TableEngine {
    /// The stores that should be flushed for the sake of their scans.
    pub(super) fn cluttered_buffers(&self) -> Vec<GroupId> {
        let mut due = Vec::new();
        self.skips.buffered.borrow_mut().retain(|group, (over, cost)| {
            let store = self.stores.get(group).filter(|store| store.version() == *over);
            let Some(store) = store else { return false };
            if *cost >= REMOVAL_COST_MIN.max(store.buffered_records() as u64) {
                due.push(*group);
            }
            true
        });
        due
    }

    /// Counts what a read has passed in the tables of a store, and the runs that it has merged. Compacts the tables if that pays.
    pub(super) fn count_stored_skips(&mut self, group: GroupId, passed: u64, runs: u64) {
        let cost =
            if passed >= COUNTED_MIN { passed } else { 0 } + RUN_COST * runs.saturating_sub(1);
        let Some(store) = self.stores.get(&group).filter(|_| cost > 0) else { return };
        let Some((_, tables)) = &store.tables else { return };
        let stats = tables.stats();
        let sum = self.skips.stored.entry(group).or_default();
        *sum += cost;
        if *sum < REMOVAL_COST_MIN.max(stats.rows + stats.bytes / ROW_BYTES) || self.is_compacting()
        {
            return;
        }
        self.skips.stored.remove(&group);
        if store.buffered_records() > 0 {
            // The compaction follows the next flush.
            self.skips.count_buffered(group, store.version(), u64::MAX);
        }
        self.reclaim(group);
    }
}
