//! Nodes of unequal size. In one seed of four, some machines have little memory or a small disk until the faults end. The smallest of them
//! have room for puts, and none for moves: they must never receive a shard.
//!
//! In one seed of eight, about half of the machines have so little memory that the clients can fill it. In half of these seeds all nodes
//! evict. Such a run ends with [`full_memory`](super::full_memory).

use std::sync::Arc;

use ringfort_cluster::control::ClusterMap;
use ringfort_node::{Memory, NodeGuard, Space};
use ringfort_sim_random::Random;

use super::mutants::Mutant;
use super::report::{Count, Violation};
use super::{Run, RunOptions, number};

/// Separates the random stream from that of the run.
const STREAM: u64 = 0x7369_7a65;
/// The same for the choice of small memories.
const SMALL_STREAM: u64 = 0x0073_6d61_6c6c;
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
    /// Its memory has this limit, half of which is the reserve. The first `base` bytes of data do not count.
    Small { limit: u64, base: u64 },
    /// Its disk has this many quarters of a segment free, besides the reserve for the log. Moves leave at least four of them free.
    Disk(u64),
}

impl Size {
    /// The memory of a node with this many bytes in its stores; `None` if it has no limit.
    pub(super) fn memory(self, stored: u64, workers: u64) -> Option<Memory> {
        let empty =
            Memory { limit: MEMORY_LIMIT, used: 0, workers, holds_data: true, is_shared: false };
        match self {
            Self::Memory(room) => {
                Some(Memory { used: MEMORY_LIMIT - empty.reserve() - room + stored, ..empty })
            }
            Self::Small { limit, base } => {
                Some(Memory { limit, used: stored.saturating_sub(base), ..empty })
            }
            Self::Ample | Self::Disk(_) => None,
        }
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
    /// All nodes evict from their start, so any key with a time to live may go early.
    pub(super) evicts: bool,
    /// The run ends by filling the memory of a node.
    pub(super) fills: bool,
    /// That node and its size, once it is chosen.
    pub(super) filled: Option<(usize, Size)>,
    /// The map of the last check.
    checked: Option<Arc<ClusterMap>>,
}

impl Sizes {
    pub(super) fn choose(options: &RunOptions) -> Self {
        let mut sizes = Self::choose_unequal(options);
        let mut random = Random::new(options.seed ^ SMALL_STREAM);
        let has_small = random.one_in(8);
        sizes.fills = has_small || options.mutant.is_some_and(Mutant::needs_full_memory);
        if has_small {
            sizes.evicts = random.one_in(2);
            sizes.machines.resize(MACHINES, Size::Ample);
            for size in &mut sizes.machines {
                if *size == Size::Ample && random.one_in(2) {
                    *size = Size::Small { limit: 1 << random.between(14, 18), base: 0 };
                }
            }
        }
        sizes
    }

    fn choose_unequal(options: &RunOptions) -> Self {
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
        Self { machines: (0..MACHINES).map(size).collect(), ..Self::default() }
    }

    /// Every machine has room for all writes, but less than the margin of eviction. It evicts each key that has a time to live.
    pub(super) fn always_evicting() -> Self {
        let machines = vec![Size::Memory(MEMORY_SPARE * 3 / 2); MACHINES];
        Self { machines, evicts: true, ..Self::default() }
    }

    /// The lowest limit of any machine's memory. `None`: all machines have ample memory and disks.
    pub(super) fn least_memory(&self) -> Option<u64> {
        let sizes = self.machines.iter().copied().chain(self.filled.map(|(_, size)| size));
        let limit = |size: Size| size.memory(0, 1).map_or(u64::MAX, |memory| memory.limit);
        sizes.filter(|size| *size != Size::Ample).map(limit).min()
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
        match self.sizes.filled {
            Some((filled, size)) if filled == node => size,
            _ if self.healed => Size::Ample,
            _ => self.sizes.machines.get(node).copied().unwrap_or_default(),
        }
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
