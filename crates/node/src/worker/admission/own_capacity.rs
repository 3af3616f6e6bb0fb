//! The [room](NodeRoom) of this node, from what it has measured, and the room that a replica takes.

use ringfort_cluster::{NodeRoom, Supply};
use ringfort_engine::{Footprint, StoreSize};

use super::disk_budget::Space;
use super::memory_budget::Memory;

/// What a key takes in a store besides its own bytes and its value, roughly.
const RECORD_OVERHEAD_BYTES: u64 = 64;

/// The room of a node with this disk and this memory. With an engine on disk, a replica needs no memory of its own.
#[must_use]
pub fn room_of(space: &Space, memory: Memory) -> NodeRoom {
    let supply = |share: u64, workers, reserve| Supply::new(share.saturating_mul(workers), reserve);
    let disk = supply(space.growth_max(), space.workers, space.reserve());
    let memory = match memory.holds_data {
        true => supply(memory.share().growth_max, memory.workers, memory.reserve()),
        false => Supply::UNLIMITED,
    };
    NodeRoom::new(memory, disk)
}

/// Estimates the space that a replica needs for `data` and its history. The estimate is too high for packed keys, so the `footprint` of
/// this node's store limits it.
pub(crate) fn room_for(data: StoreSize, history_bytes: u64, footprint: Option<Footprint>) -> u64 {
    let overhead = data.keys.saturating_mul(RECORD_OVERHEAD_BYTES);
    let estimate = data.bytes.saturating_add(overhead).saturating_add(history_bytes);
    footprint.map_or(estimate, |it| it.with_overhead(RECORD_OVERHEAD_BYTES).min(estimate))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_room_is_what_all_workers_may_use_before_the_reserves() {
        let space = Space {
            free: 520 * MIB,
            total: 1 << 40,
            segment: 64 * MIB,
            for_flushes: 0,
            workers: 2,
        };
        let disk = Supply::new(264 * MIB, 256 * MIB);
        for (holds_data, supply) in
            [(true, Supply::new(108 * MIB, 32 * MIB)), (false, Supply::UNLIMITED)]
        {
            let memory = Memory {
                limit: 256 * MIB,
                used: 116 * MIB,
                workers: 2,
                holds_data,
                is_shared: false,
            };
            assert_eq!(room_of(&space, memory), NodeRoom::new(supply, disk));
        }
    }
}
