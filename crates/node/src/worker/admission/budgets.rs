//! Takes what the host has measured and decided about the disk, the log and the memory. This file owns no state.

use std::collections::BTreeMap;

use ringfort_cluster::NodeRoom;
use ringfort_log::Headroom;
use ringfort_types::{Monotonic, NodeNumber};

use super::disk::{DiskAdmission, under_way};
use super::memory_budget::{MemoryReport, MemoryShare};
use crate::eviction::EvictionState;
use crate::worker::maintenance::eviction::Policy;
use crate::worker::{Flushes, Replicas, Rounds, WorkerConfig};

/// At most this fraction of the disk is reserved for a snapshot that arrives beside the old files of its store.
const COPY_SHARE: u64 = 16;

/// The parts of a worker that follow the host's measurements. No replica changes.
pub struct Budgets<'a> {
    pub(in crate::worker) config: &'a WorkerConfig,
    pub(in crate::worker) replicas: &'a Replicas,
    pub(in crate::worker) disk: &'a mut DiskAdmission,
    pub(in crate::worker) flushes: &'a mut Flushes,
    pub(in crate::worker) redis: &'a mut Rounds,
    /// The latest time that the host passed in.
    pub(in crate::worker) now: Monotonic,
}

impl Budgets<'_> {
    /// Sets how many bytes this worker's shards may grow until the next call. Returns whether this node's disk refused a put since the last
    /// call.
    pub fn set_growth_max(&mut self, bytes: u64) -> bool {
        self.disk.change(|disk| (disk.growth_max, disk.measured) = (bytes, bytes));
        // Other nodes are asked only after a measurement, because the announcement that asks must not repeat used-up figures.
        let running_low = self.disk.peers.take_running_low(under_way(self.replicas));
        self.disk.to_ask.extend(running_low);
        if std::mem::take(&mut self.disk.is_asked) || !self.disk.to_ask.is_empty() {
            self.disk.announce_soon();
        }
        if self.disk.is_full(self.now) {
            self.flushes.want_shrunk(self.replicas);
        }
        std::mem::take(&mut self.disk.refused)
    }

    /// Sets the free space of the disk, including the reserve.
    pub fn handle_free(&mut self, bytes: u64) {
        self.disk.free = bytes;
    }

    /// Sets the size of the disk, and the part that is free or holds this node's stores.
    pub fn handle_disk_size(&mut self, bytes: u64, usable_bytes: u64) {
        self.disk.owned_at = (usable_bytes >= bytes / 2).then_some(self.now).or(self.disk.owned_at);
        self.disk.copy_bytes_max = bytes / COPY_SHARE;
    }

    /// Sets how much more the log can be written.
    pub fn handle_headroom(&mut self, headroom: Headroom) {
        self.disk.change(|disk| disk.headroom = headroom);
    }

    /// Notes that files of this node are gone. From now on it acknowledges no writes.
    pub fn handle_lost_files(&mut self) {
        self.disk.lost_files.handle_own(self.config.node);
        self.disk.announce_soon();
    }

    /// Sets the memory that this worker may use until the next call. Returns what was refused since the last one.
    pub fn set_memory(&mut self, share: MemoryShare) -> MemoryReport {
        let promised =
            self.replicas.open_shards().map(|(_, replica)| replica.state().promised_bytes()).sum();
        let promised = if share.memory.holds_data { promised } else { 0 };
        let growth_max = share.growth_max.saturating_sub(promised);
        self.disk.change_memory(|memory| memory.measure(MemoryShare { growth_max, ..share }));
        self.redis.set_free_bytes(share.intake_max, share.memory.workers);
        self.redis.set_reserve_bytes(share.memory.programs_reserve());
        let MemoryReport { refused, is_full } = std::mem::take(&mut self.disk.memory.report);
        // Whether this node has almost no memory for growth, or less than a recently refused put needed.
        let is_out_of_memory = self.disk.memory.own() < self.disk.memory.peers.needed(self.now);
        MemoryReport { refused, is_full: is_full || is_out_of_memory }
    }

    /// Sets the room of this node. No replica moves here before the first call.
    pub fn set_room(&mut self, room: NodeRoom) {
        let rooms = &mut self.disk.rooms;
        rooms.received = 0;
        if rooms.measured.replace(room).is_none() {
            self.disk.announce_soon();
        }
    }

    /// Sets how many bytes all workers of this node could evict. They count as room while the node evicts.
    pub fn set_evictable(&mut self, bytes: u64) {
        self.disk.rooms.evictable = bytes;
    }

    /// The room of all nodes for which it is known, including this one.
    #[must_use]
    pub fn rooms(&self) -> BTreeMap<NodeNumber, NodeRoom> {
        self.disk.all_rooms(self.config)
    }

    /// Sets whether this node evicts, whether it is short of room, and the largest growth of a put that may wait for room.
    pub fn set_eviction(&mut self, state: EvictionState, is_short: bool, put_max: u64) {
        let policy = Policy { state, put_max: Some(put_max) };
        if std::mem::replace(&mut self.disk.eviction.own, policy).state != state {
            self.disk.announce_soon();
        }
        self.disk.eviction.is_short = is_short;
    }
}
