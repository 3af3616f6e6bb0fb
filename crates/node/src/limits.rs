//! Limits on the work that a worker does in one step. Production runs with the defaults. Simulations set them low, so that every run
//! reaches them, which a small cluster otherwise never would.

use std::time::Duration;

use ringfort_redis::ProgramLimits;

/// Most workers of a node. A larger number from another node is rejected, because each worker takes memory here.
pub const WORKERS_MAX: u16 = 256;

/// One worker of another node, as a message names it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerWorker {
    pub(crate) number: u32,
    /// The number of that node's workers.
    pub(crate) of: u32,
}

impl PeerWorker {
    #[cfg(test)]
    pub(crate) const ONLY: Self = Self { number: 0, of: 1 };

    /// Whether a node can have such a worker.
    pub(crate) fn is_valid(self) -> bool {
        self.number < self.of && self.of <= WORKERS_MAX.into()
    }
}

/// Limits of a worker. None of them affects how log entries are applied, so nodes may differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WorkerLimits {
    /// A frame that has reached about this size, in bytes, takes nothing more, and another one is started. Default 2 MiB.
    pub frame_bytes_target: usize,
    /// Appends take the connection for consensus while no more bytes than this wait there, and the connection for snapshots otherwise. This
    /// limits what heartbeats wait behind. Default 256 KiB, which takes 2 ms at 1 Gbit/s.
    pub along_bytes_max: usize,
    /// Most bytes of appends and snapshots that wait for one node whose connection is full. Further ones are dropped, and sent again later.
    /// Default 64 MiB.
    pub bulk_bytes_max: usize,
    /// A turn that has applied this many bytes of entries leaves the remaining groups to the next one. Default 256 KiB, about a millisecond
    /// of small entries. A single group's part is limited by Raft's `apply_bytes_max`. The groups with further parts share the same amount again.
    pub apply_bytes_per_turn: usize,
    /// Writes of more bytes than this are large. They enter their shards' logs a few at a time and are submitted in a queue of their own,
    /// so that small writes do not wait for them. Default 256 KiB.
    pub bulk_write_bytes: usize,
    /// A further large write may enter a log while those of this worker under way have fewer bytes than this. Default 1 MiB; at least 1.
    /// With the largest values, this means one write under way per leader, which three nodes on two cores write as fast as two.
    /// Between zones, what ends in one round trip is added.
    pub large_under_way_bytes: usize,
    /// Most quiesced groups that one tick wakes, which may cause as many elections. Default 64; at least 1.
    pub wakes_per_tick: usize,
    /// Most work on listings in one turn, in units of one record read. Default 1,024, well below a millisecond; at least 1.
    pub listing_units_per_turn: usize,
    /// Most keys in one `Expire` command, besides keys that other commands touch. Default 256; at least 1.
    pub expire_keys_max: usize,
    /// With more changes than this in its queue, a watcher leaves the feeds and reads by itself. Default 1,024.
    pub watch_queue_max: usize,
    /// The size of a page that a watcher reads by itself, in bytes. A page of a feed has four times as much. Default 64 KiB; at least 1.
    pub watch_page_bytes: usize,
    /// The maximum number of shards whose positions a watch token contains. Default 256; at least 1.
    pub token_positions_max: usize,
    /// The size at which a page of a Redis collection is split, in bytes. Default 1 KiB; at least 64.
    pub redis_page_bytes: usize,
    /// In a shard with more keys than this, Redis databases get counters for `DBSIZE`. Default 1,024.
    pub redis_listed_keys_max: usize,
    pub redis_programs: ProgramLimits,
    /// The reply of a long Redis program is freed when no piece has been fetched for this long. Default 60 s, which exceeds the time for
    /// which a connection retries.
    pub redis_reply_idle_max: Duration,
}

impl Default for WorkerLimits {
    fn default() -> Self {
        Self {
            frame_bytes_target: 2 << 20,
            along_bytes_max: 256 << 10,
            bulk_bytes_max: 64 << 20,
            bulk_write_bytes: 256 << 10,
            large_under_way_bytes: 1 << 20,
            apply_bytes_per_turn: 256 << 10,
            wakes_per_tick: 64,
            listing_units_per_turn: 1024,
            expire_keys_max: 256,
            watch_queue_max: 1024,
            watch_page_bytes: 64 << 10,
            token_positions_max: 256,
            redis_page_bytes: 1024,
            redis_listed_keys_max: 1024,
            redis_programs: ProgramLimits::default(),
            redis_reply_idle_max: Duration::from_secs(60),
        }
    }
}
