//! What passing deleted keys costs, and the sum of these costs for each store.

use std::cell::RefCell;
use std::collections::BTreeMap;

use ringfort_types::GroupId;

use crate::table_engine::cache::TablesVersion;

/// Bytes that cost as much as one row.
pub(super) const ROW_BYTES: u64 = 256;
/// A scan that has passed less than this is not counted.
pub(super) const COUNTED_MIN: u64 = 512;

/// The cost of passing a key and a value of this length, in rows.
pub(in crate::table_engine) fn skip_cost(value_len: usize) -> u64 {
    1 + value_len as u64 / ROW_BYTES
}

/// The costs for the stores that have any. Scans take no mutable reference to the engine.
#[derive(Default)]
pub(in crate::table_engine) struct Skips {
    /// The cost of skipping in the buffers of each store, with the version of the tables that lie under the buffers.
    pub(super) buffered: RefCell<BTreeMap<GroupId, (TablesVersion, u64)>>,
    /// In the tables, since the last compaction that this has caused.
    pub(super) stored: BTreeMap<GroupId, u64>,
}

impl Skips {
    /// Counts what a scan has passed because of keys that are deleted in the buffers.
    pub(in crate::table_engine) fn count_buffered(
        &self,
        group: GroupId,
        over: TablesVersion,
        cost: u64,
    ) {
        if cost < COUNTED_MIN {
            return;
        }
        let mut buffered = self.buffered.borrow_mut();
        let before = buffered.get(&group).filter(|(of, _)| *of == over).map_or(0, |(_, sum)| *sum);
        buffered.insert(group, (over, before.saturating_add(cost)));
    }
}
