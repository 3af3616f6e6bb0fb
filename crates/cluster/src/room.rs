//! Whether a node has room for another replica: pure decisions from what the node has measured.
//!
//! ```text
//!   ├─ in use ─┬─ for new replicas ─┬─────────────── spare ───────────────┬─ reserve ─┤
//!                                   ▲                  ▲         ▲        ▲
//!                      no move begins that    moves are   no snapshot   puts are
//!                      would end beyond       stopped     of a move     refused
//!                      this                               is accepted
//! ```
//!
//! The *spare* room is for the puts of clients, so that a move is never the reason for a refusal. The catalog's leader begins and stops
//! moves. It learns of room late, so the receiver has a limit of its own.

use std::fmt;

use ringfort_proto::peer;

use crate::control::GroupProgress;

/// The spare room, as a fraction of the reserve.
const SPARE_SHARE: u64 = 4;
/// Moves are stopped when less than this fraction of the spare room is left.
const STOP_SHARE: u64 = 2;
/// A receiver leaves this fraction of the spare room free. That is less than above, so a move that stalls is also stopped.
const INTAKE_SHARE: u64 = 4;
/// With less free memory or disk space than this, a node counts as full.
const FULL_BYTES: u64 = 64 << 10;

/// The number of bytes by which a node's data may grow, in memory and on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeRoom {
    memory: Supply,
    disk: Supply,
}

/// The room in memory or on disk, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Supply {
    /// What puts may use.
    free: u64,
    /// The part of that which moves leave free.
    spare: u64,
}

/// What a node can lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resource {
    Memory,
    Disk,
}

/// A replica does not fit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lack {
    pub(crate) resource: Resource,
    /// How many more bytes the node needs. `None`: unknown.
    pub(crate) bytes: Option<u64>,
}

impl NodeRoom {
    /// The room of a node that announces none.
    pub const UNLIMITED: Self = Self { memory: Supply::UNLIMITED, disk: Supply::UNLIMITED };

    /// The room of a node with this memory and this disk.
    #[must_use]
    pub fn new(memory: Supply, disk: Supply) -> Self {
        Self { memory, disk }
    }

    /// The room after this many bytes are evicted.
    pub fn with_evictable(self, bytes: u64) -> Self {
        let more = |supply: Supply| Supply { free: supply.free.saturating_add(bytes), ..supply };
        Self { memory: more(self.memory), disk: more(self.disk) }
    }

    /// The room if the disk takes nothing, whatever its free space says.
    pub fn without_disk(self) -> Self {
        Self { disk: Supply { free: 0, ..self.disk }, ..self }
    }

    /// The number of bytes by which the data may grow: the smaller of the figures for memory and disk.
    pub fn free(&self) -> u64 {
        self.memory.free.min(self.disk.free)
    }

    /// How much data it can take in bulk. It counts as a replica does.
    pub fn for_restore(&self) -> u64 {
        let left = |of: Supply| of.free.saturating_sub(of.spare);
        left(self.memory).min(left(self.disk) / 2)
    }

    /// Whether a shard of this node refuses new data because of this node. `replicas` has the room of each node of the shard that answers.
    ///
    /// Every running replica needs memory for a write, but only a majority needs disk space.
    #[must_use]
    pub fn stops_shard(&self, replicas: &[Option<Self>]) -> bool {
        let has_disk = |room: &Self| room.disk.free >= FULL_BYTES;
        let with_disk = replicas.iter().flatten().filter(|room| has_disk(room)).count();
        self.memory.free < FULL_BYTES || !has_disk(self) && 2 * with_disk <= replicas.len()
    }

    /// The number of bytes by which the data may grow on the disk.
    pub fn free_on_disk(&self) -> u64 {
        self.disk.free
    }

    /// Whether the disk has less than its spare room, and may soon be full.
    pub fn is_short_of_disk(&self) -> bool {
        self.disk.free < self.disk.spare
    }

    /// What is missing for a replica of a group, beside others that were `promised` room. On disk it counts twice, because a store is
    /// written again while its old files exist.
    pub(crate) fn lack(&self, group: &GroupProgress, promised: u64) -> Option<Lack> {
        self.supplies().into_iter().find_map(|(resource, supply)| {
            let needed = match resource {
                Resource::Memory => group.memory_bytes(),
                Resource::Disk => group.room_bytes.saturating_mul(2),
            };
            let needed = needed.saturating_add(promised);
            let missing = needed.saturating_add(supply.spare).saturating_sub(supply.free);
            (missing > 0).then_some(Lack { resource, bytes: Some(missing) })
        })
    }

    /// What is so short that the moves to this node have to stop.
    pub(crate) fn used_up(&self) -> Option<Resource> {
        let mut supplies = self.supplies().into_iter();
        supplies.find(|(_, of)| of.free < of.spare / STOP_SHARE).map(|(resource, _)| resource)
    }

    /// How many bytes of snapshots the node accepts for moves until it measures again.
    pub fn intake_max(&self) -> u64 {
        let left = |of: Supply| of.free.saturating_sub(of.spare / INTAKE_SHARE);
        left(self.memory).min(left(self.disk))
    }

    fn supplies(&self) -> [(Resource, Supply); 2] {
        [(Resource::Memory, self.memory), (Resource::Disk, self.disk)]
    }
}

impl Supply {
    /// The supply of a resource that replicas do not use up.
    pub const UNLIMITED: Self = Self { free: u64::MAX, spare: 0 };

    /// Puts may use `free` bytes before they reach the `reserve`.
    #[must_use]
    pub fn new(free: u64, reserve: u64) -> Self {
        Self { free, spare: reserve / SPARE_SHARE }
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Memory => "memory",
            Self::Disk => "disk space",
        })
    }
}

impl From<NodeRoom> for peer::Room {
    fn from(NodeRoom { memory, disk }: NodeRoom) -> Self {
        Self {
            measured: true,
            memory_bytes: memory.free,
            memory_spare_bytes: memory.spare,
            disk_bytes: disk.free,
            disk_spare_bytes: disk.spare,
        }
    }
}

impl From<peer::Room> for NodeRoom {
    fn from(room: peer::Room) -> Self {
        Self {
            memory: Supply { free: room.memory_bytes, spare: room.memory_spare_bytes },
            disk: Supply { free: room.disk_bytes, spare: room.disk_spare_bytes },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// The reserves are 32 MiB of memory and 256 MiB of disk.
    fn room(memory_used: u64, disk_free: u64, holds_data: bool) -> NodeRoom {
        let memory = Supply::new(224_u64.saturating_sub(memory_used) * MIB, 32 * MIB);
        let disk = Supply::new((disk_free - 256) * MIB, 256 * MIB);
        NodeRoom::new(if holds_data { memory } else { Supply::UNLIMITED }, disk)
    }

    fn group(packed_bytes: u64, room_bytes: u64) -> GroupProgress {
        GroupProgress { packed_bytes, room_bytes, ..GroupProgress::default() }
    }

    fn lack(room: NodeRoom, mib: u64, promised: u64) -> Option<(Resource, u64)> {
        let lack = room.lack(&group(0, mib * MIB), promised * MIB)?;
        Some((lack.resource, lack.bytes? / MIB))
    }

    #[test]
    fn a_replica_fits_if_the_spare_room_stays_free() {
        assert_eq!(lack(room(116, 10_000, true), 100, 0), None);
        assert_eq!(lack(room(116, 10_000, true), 101, 0), Some((Resource::Memory, 1)));
        assert_eq!(lack(room(116, 10_000, true), 60, 50), Some((Resource::Memory, 10)));
        assert_eq!(lack(room(256, 520, false), 100, 0), None, "the engine is on disk");
        assert_eq!(lack(room(256, 520, false), 101, 0), Some((Resource::Disk, 2)));
        assert_eq!(lack(room(0, 520, true).without_disk(), 0, 0), Some((Resource::Disk, 64)));
        assert_eq!(NodeRoom::UNLIMITED.lack(&group(0, u64::MAX), u64::MAX), None);
    }

    #[test]
    fn packed_keys_need_their_full_size_only_on_disk() {
        let lack = |room: NodeRoom| Some(room.lack(&group(100 * MIB, 250 * MIB), 0)?.resource);
        assert_eq!(lack(room(116, 10_000, true)), None);
        assert_eq!(lack(room(116, 520, true)), Some(Resource::Disk));
    }

    #[test]
    fn a_shard_is_stopped_by_one_full_memory_or_by_a_majority_without_disk() {
        let (almost_full, full) = (room(222, 10_000, true), room(224, 10_000, true));
        let no_disk = almost_full.without_disk();
        for (own, third, stops) in [
            (almost_full, None, false),
            (full, Some(almost_full), true),
            (no_disk, Some(almost_full), false),
            (no_disk, Some(no_disk), true),
            (no_disk, None, true),
        ] {
            assert_eq!(own.stops_shard(&[Some(own), Some(almost_full), third]), stops, "{own:?}");
        }
    }

    #[test]
    fn evictable_data_counts_as_room() {
        let full = room(224, 256, true);
        assert_eq!(full.used_up(), Some(Resource::Memory));
        let evicting = full.with_evictable(200 * MIB);
        assert_eq!((lack(evicting, 60, 0), evicting.used_up()), (None, None));
    }

    #[test]
    fn a_move_that_the_receiver_stalls_is_stopped_while_puts_still_have_room() {
        let state = |room: NodeRoom| (room.used_up(), room.intake_max() / MIB, room.free() / MIB);
        assert_eq!(state(room(220, 10_000, true)), (None, 2, 4));
        assert_eq!(state(room(222, 10_000, true)), (Some(Resource::Memory), 0, 2));
        assert_eq!(state(room(0, 288, true)), (None, 16, 32));
        assert_eq!(state(room(0, 272, true)), (Some(Resource::Disk), 0, 16));
    }
}
