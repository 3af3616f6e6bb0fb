//! How much data a node may hold in memory: pure decisions from a measurement of the host.
//!
//! ```text
//!   0                                                                                limit
//!   ├─ in use: data, requests, buffers ─┬─ growth ─┬─ entries of other leaders ─┬─ rest ─┤
//!                                                  └─────────── reserve ─────────────────┘
//! ```
//!
//! A put is refused if it would reach into the reserve. Deletes, expiry, small overwrites and the catalog use the reserve, and so can half of one put on disk.
//! So do the entries of shards that other nodes lead, because those nodes may learn late that this one is full; but a part stays free even then.

/// The inputs of the decision, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Memory {
    /// What may be used.
    pub limit: u64,
    /// What is in use now.
    pub used: u64,
    /// Number of workers that share the remaining memory; at least one.
    pub workers: u64,
    /// All data is in memory. Otherwise only caches are, and changes until they are written to disk.
    pub holds_data: bool,
    /// Other processes use this memory, too. They may leave little of it free at any time, which must not stop this one.
    pub is_shared: bool,
}

/// What helps a node whose memory is full.
#[must_use]
pub fn memory_remedy(holds_data: bool) -> &'static str {
    match holds_data {
        true => "delete keys, or give the node more memory",
        false => {
            "changes arrive faster than they are written to disk; if that is not the cause, lower storage.cache_bytes, or give the node \
             more memory"
        }
    }
}

/// The part of the memory that one worker may use until the next measurement, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryShare {
    /// The state of the node's memory.
    pub memory: Memory,
    /// The number of bytes by which the worker's shards may grow.
    pub growth_max: u64,
    /// How many bytes of puts it may accept from other leaders.
    pub intake_max: u64,
    /// How many bytes of snapshots it may accept from other leaders.
    pub snapshot_max: u64,
    /// By how many bytes small overwrites may take the whole node beyond its limit.
    pub overdraft: u64,
}

/// What a worker has refused for lack of memory between two measurements.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryReport {
    /// Puts that were refused because the memory of any node was full.
    pub refused: u64,
    /// This node's memory counts as full: it has refused a put, or has almost none for growth.
    pub is_full: bool,
}

impl Default for MemoryShare {
    /// No limit.
    fn default() -> Self {
        let memory =
            Memory { limit: u64::MAX, used: 0, workers: 1, holds_data: true, is_shared: false };
        Self {
            memory,
            growth_max: u64::MAX,
            intake_max: u64::MAX,
            snapshot_max: u64::MAX,
            overdraft: 0,
        }
    }
}

/// The reserve as a fraction of the limit.
const RESERVE_SHARE: u64 = 8;
/// Requests under way, and the buffers of log, flushes and connections, take this much on any machine.
const RESERVE_MIN: u64 = 32 << 20;
const RESERVE_MAX: u64 = 1 << 30;
/// The reserve of memory that other processes also use, as a fraction of that memory.
const SHARED_RESERVE_SHARE: u64 = 16;
const SHARED_RESERVE_MAX: u64 = 128 << 20;
/// The part of the reserve that only the node's own work uses, as a fraction of the reserve.
const REST_SHARE: u64 = 4;
/// Requests under way may take this fraction of the limit.
const INFLIGHT_SHARE: u64 = 16;
/// Requests and answers also get only this fraction of the free memory, because they are copied, and may exceed their limit.
const INFLIGHT_FREE_SHARE: u64 = 3;
/// A worker has this much for requests and answers, and this much for connections, even if no memory is free. Deletes need them.
const INFLIGHT_MIN: u64 = 4 << 20;
const CONNECTIONS_MIN: u64 = 6 << 20;

impl Memory {
    /// Bytes that puts leave free.
    #[must_use]
    pub fn reserve(&self) -> u64 {
        let (share, max) = match self.is_shared {
            true => (SHARED_RESERVE_SHARE, SHARED_RESERVE_MAX),
            false => (RESERVE_SHARE, RESERVE_MAX),
        };
        // On a very small limit, half of it is for data.
        (self.limit / share).clamp(RESERVE_MIN, max).min(self.limit / 2)
    }

    /// How many bytes of requests each worker may hold.
    #[must_use]
    pub fn inflight_max(&self) -> u64 {
        self.limit / INFLIGHT_SHARE / self.workers.max(1)
    }

    /// How many bytes of requests and answers a worker may hold until the next measurement, if it has `held` bytes now.
    #[must_use]
    pub fn inflight_cap(&self, held: u64) -> u64 {
        if self.is_shared {
            return u64::MAX;
        }
        (self.share().intake_max.saturating_add(held) / INFLIGHT_FREE_SHARE).max(INFLIGHT_MIN)
    }

    /// The same for the worker's connections. They get half of what data could still use, or else three eighths of the reserve.
    #[must_use]
    pub fn connections_cap(&self, held: u64) -> u64 {
        let workers = self.workers.max(1);
        let free =
            self.limit.saturating_sub(self.used).saturating_sub(self.reserve() / 8 * 5) / workers;
        let (free, of_reserve) = (free.saturating_add(held), self.reserve() / 8 * 3 / workers);
        let half = (free.saturating_sub(of_reserve) / 2).max(of_reserve);
        let cap = if self.is_shared { u64::MAX } else { free.min(half) };
        cap.min((self.limit - self.reserve()) / 2 / workers).max(CONNECTIONS_MIN)
    }

    /// The part of the reserve that the long Redis programs of each worker may take if no memory is free.
    #[must_use]
    pub fn programs_reserve(&self) -> u64 {
        self.reserve().max(RESERVE_MIN) / 2 / self.workers.max(1)
    }

    /// Each worker's share.
    #[must_use]
    pub fn share(self) -> MemoryShare {
        let (reserve, workers) = (self.reserve(), self.workers.max(1));
        let free = self.limit.saturating_sub(self.used);
        MemoryShare {
            memory: self,
            growth_max: free.saturating_sub(reserve) / workers,
            intake_max: free.saturating_sub(reserve / REST_SHARE) / workers,
            // A snapshot may be the only way to learn of deletes.
            snapshot_max: free / workers,
            overdraft: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn memory(limit: u64, used: u64) -> Memory {
        let (limit, used) = (limit * MIB, used * MIB);
        Memory { limit, used, workers: 1, holds_data: true, is_shared: false }
    }

    #[test]
    fn puts_stop_at_the_reserve_and_entries_of_leaders_later() {
        let growth = |used| {
            let share = memory(256, used).share();
            (share.growth_max / MIB, share.intake_max / MIB)
        };
        assert_eq!(growth(0), (224, 248));
        assert_eq!(growth(223), (1, 25));
        assert_eq!(growth(224), (0, 24));
        assert_eq!(growth(248), (0, 0));
        assert_eq!(growth(1000), (0, 0), "over the limit at start");
        let shared = Memory { workers: 4, ..memory(256, 24) };
        assert_eq!((shared.share().growth_max, shared.inflight_max()), (50 * MIB, 4 * MIB));
    }

    #[test]
    fn clients_get_only_memory_that_is_free() {
        let caps = |memory: Memory, held| {
            [memory.inflight_cap(held * MIB) / MIB, memory.connections_cap(held * MIB) / MIB]
        };
        assert_eq!(caps(memory(256, 8), 0), [80, 108]);
        assert_eq!(caps(memory(256, 160), 40), [42, 52], "connections leave room for puts");
        assert_eq!(caps(memory(256, 224), 0), [8, 12], "the node is full");
        assert_eq!(caps(memory(256, 230), 6), [8, 12], "what clients hold stays theirs");
        assert_eq!(caps(memory(256, 300), 0), [4, 6]);
        assert_eq!(caps(Memory { is_shared: true, ..memory(256, 250) }, 0), [u64::MAX / MIB, 112]);
    }

    #[test]
    fn the_long_programs_of_all_workers_fit_into_the_reserve() {
        let shared = |limit, workers| {
            let full = Memory { workers, ..memory(limit, limit) };
            ringfort_redis::long::shared_bytes(full.share().intake_max, full.programs_reserve())
                >> 20
        };
        assert_eq!([1, 2, 4, 16].map(|workers| shared(256, workers)), [8, 8, 4, 1]);
        assert_eq!(shared(4096, 16), 8);
    }

    #[test]
    fn the_reserve_fits_any_limit() {
        let reserve = |limit| memory(limit, 0).reserve() / MIB;
        assert_eq!(
            [0, 16, 64, 128, 256, 1024, 1 << 20].map(reserve),
            [0, 8, 32, 32, 32, 128, 1024]
        );
        let shared = |limit| Memory { is_shared: true, ..memory(limit, 0) }.reserve() / MIB;
        assert_eq!([0, 16, 512, 1024, 2048, 1 << 20].map(shared), [0, 8, 32, 64, 128, 128]);
    }
}
