//! Counts the deleted keys that scans pass, and the runs that they merge. When that has cost about as much as removing them, the store
//! is flushed or compacted. Otherwise a queue would pay for all its old keys with each listing.

mod costs;

use ringfort_types::GroupId;

use super::TableEngine;
use crate::engine::StorageEngine as _;
use costs::{COUNTED_MIN, ROW_BYTES};
pub(super) use costs::{Skips, skip_cost};

/// The cost of finding a position in one more run, with the blocks that it reads.
const RUN_COST: u64 = 128;
/// The cost of a flush or compaction of a small store, which consists mostly of syncs.
const REMOVAL_COST_MIN: u64 = 128 << 10;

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
