//! Nodes of unequal size. In one seed of four, some machines have little memory or a small disk until the faults end. The smallest of them
//! have room for puts, and none for moves: they must never receive a shard.

use std::sync::Arc;

use ringfort_node::control::ClusterMap;
use ringfort_node::{Memory, NodeGuard, Space};

use super::mutants::Mutant;
use super::report::{Count, Violation};
use super::{Run, RunOptions, number};
use crate::Random;

/// Separates the random stream from that of the run.
const STREAM: u64 = 0x7369_7a65;
/// Later machines have no limits.
const MACHINES: usize = 16;
const MEMORY_LIMIT: u64 = 256 << 20;
/// What moves leave free under that limit.
pub(super) const MEMORY_SPARE: u64 = 8 << 20;

/// How much a machine can hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Size {
    /// Any amount.
    #[default]
    Ample,
    /// Its memory has this many bytes for data.
    Memory(u64),
    /// Its disk has this many quarters of a segment free, besides the reserve for the log. Moves leave at least four of them free.
    Disk(u64),
}

impl Size {
    /// The memory of a node with this many bytes in its stores; `None` if it has no limit.
    pub(super) fn memory(self, stored: u64, workers: u64) -> Option<Memory> {
        let Self::Memory(room) = self else { return None };
        let empty =
            Memory { limit: MEMORY_LIMIT, used: 0, workers, holds_data: true, is_shared: false };
        Some(Memory { used: MEMORY_LIMIT - empty.reserve() - room + stored, ..empty })
    }

    /// The disk as the node measures it.
    pub(super) fn limit(self, space: Space) -> Space {
        let Self::Disk(quarters) = self else { return space };
        // The reserve is four segments on a large volume.
        let free = space.free.min(4 * space.segment + quarters * (space.segment / 4));
        Space { free, total: u64::MAX, ..space }
    }

    fn fits_no_shard(self) -> bool {
        matches!(self, Self::Memory(..MEMORY_SPARE) | Self::Disk(..4))
    }
}

/// The sizes of all machines.
#[derive(Debug, Default)]
pub(super) struct Sizes {
    machines: Vec<Size>,
    /// The map of the last check.
    checked: Option<Arc<ClusterMap>>,
}

impl Sizes {
    pub(super) fn choose(options: &RunOptions) -> Self {
        let mut random = Random::new(options.seed ^ STREAM);
        let always = options.mutant == Some(Mutant::WithoutNode(NodeGuard::MovesNeedRoom));
        if !(random.one_in(4) || always) {
            return Self::default();
        }
        let size = |_| match random.below(10) {
            0 => Size::Memory(random.between(2 << 20, MEMORY_SPARE - 1)),
            1 => Size::Memory(MEMORY_SPARE + random.below(256 << 10)),
            2 => Size::Disk(3),
            3 => Size::Disk(random.between(5, 32)),
            _ => Size::Ample,
        };
        Self { machines: (0..MACHINES).map(size).collect(), checked: None }
    }

    /// Changes the size of a machine.
    #[cfg(test)]
    pub(super) fn set(&mut self, node: usize, size: Size) {
        self.machines.resize(MACHINES, Size::Ample);
        self.machines[node] = size;
    }
}

impl Run {
    pub(super) fn size_of(&self, node: usize) -> Size {
        self.sizes.machines.get(node).copied().filter(|_| !self.healed).unwrap_or_default()
    }

    /// Checks that no shard has got a voter on a node without room for it.
    pub(super) fn check_room(&mut self) -> Result<(), Violation> {
        let Some(map) = self.newest.map().cloned() else { return Ok(()) };
        let Some(before) = self.sizes.checked.replace(Arc::clone(&map)) else {
            let is_unequal = !self.sizes.machines.is_empty();
            self.totals.set(Count::UnequalRuns, is_unequal.into());
            return Ok(());
        };
        for node in (0..self.machines.len()).filter(|node| self.size_of(*node).fits_no_shard()) {
            let holds = |map: &ClusterMap, shard: usize| {
                map.shards()[shard].voters().any(|voter| voter.id.node() == number(node))
            };
            let mut shards = 0..map.shards().len();
            if let Some(shard) = shards.find(|of| holds(&map, *of) && !holds(&before, *of)) {
                let what = format!("shard {shard} moved to node {node}, {:?}", self.size_of(node));
                return Err(Violation { name: "moves_need_room", what });
            }
        }
        Ok(())
    }
}
