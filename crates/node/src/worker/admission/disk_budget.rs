//! How much a node may grow, and how long its log may be: pure decisions from the state of the disk and the data of the workers.
//!
//! ```text
//!   the disk:  others' files │ snapshots │ the log's segments │ free
//!                                                              ├─ reserve for the log
//!                                                              ├─ for flushes: a snapshot stands beside the one before
//!                                                              └─ growth: how much shards may grow
//! ```
//!
//! While the disk is full, the log uses its reserve for deletes and for the records of the flushes that make it shorter. On a small disk
//! the reserve is a fraction of the disk, and never less than the next segment needs.

/// The inputs of the decision, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// Free space that this process can use.
    pub free: u64,
    /// Size of the disk.
    pub total: u64,
    /// Size of a segment of the log.
    pub segment: u64,
    /// Space that all workers need for their flushes: the sum of [`Holdings::for_flushes`].
    pub for_flushes: u64,
    /// Number of workers that share the remaining space; at least one.
    pub workers: u64,
}

/// The data of a worker's shards, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Holdings {
    /// Size of all stores.
    pub stored: u64,
    /// The most space that a store needs beside its files while it is rewritten or replaced. Without this space, deletes would free
    /// nothing.
    pub scratch: u64,
    /// Data that is in the log and not yet in a snapshot, by which the next snapshots will be larger.
    pub unflushed: u64,
}

impl Holdings {
    /// Bytes that must stay free so that the worker can flush all its data, one store at a time.
    #[must_use]
    pub fn for_flushes(&self) -> u64 {
        self.scratch.saturating_add(self.unflushed)
    }
}

/// The reserve for the log on a large disk, in segments. The log uses it while space is being freed.
const RESERVE_SEGMENTS: u64 = 4;
/// The reserve on a smaller disk, as a fraction of the disk.
const RESERVE_SHARE: u64 = 16;
/// The fraction of a segment's size that is kept free in addition to the next segment. A start writes a short segment of a sixteenth of the
/// size, and the states of all groups, and other small files are rewritten.
const BESIDE_SHARE: u64 = 4;

impl Space {
    /// The value of `free` and `total` if the disk cannot be measured. Puts are then refused only when the log gets no segment.
    pub const UNKNOWN: u64 = u64::MAX;

    /// The free space, unless it is unknown.
    #[must_use]
    pub fn measured_free(&self) -> Option<u64> {
        (self.free != Self::UNKNOWN).then_some(self.free)
    }

    /// Bytes that must stay free so that the node can write its log and flush all its data, which makes the log short again.
    #[must_use]
    pub fn reserve(&self) -> u64 {
        reserve_for_log(self.total, self.segment).saturating_add(self.for_flushes)
    }

    /// Bytes by which each worker may grow. Deletes are always admitted, because they free space.
    #[must_use]
    pub fn growth_max(&self) -> u64 {
        self.free.saturating_sub(self.reserve()) / self.workers
    }
}

fn reserve_for_log(total: u64, segment: u64) -> u64 {
    let least = segment.saturating_add(segment / BESIDE_SHARE);
    let most = segment.saturating_mul(RESERVE_SEGMENTS);
    (total / RESERVE_SHARE).clamp(least, most)
}

/// Segments of the log on a full disk: the current one, the previous one, and two prepared ones. Each start takes a prepared one, and the
/// segment of the previous start is free again only after that. With a single prepared segment, the second start on a disk that other
/// programs have filled would be the last.
const SEGMENTS: u64 = 4;

/// What the log uses or keeps free on a full disk with `total` bytes.
#[must_use]
pub fn log_takes(total: u64, segment: u64) -> u64 {
    segment.saturating_mul(SEGMENTS).saturating_add(reserve_for_log(total, segment))
}

/// The length of the log, in bytes, from which on stores are flushed. It is the configured length or the size of the data, whichever is
/// larger, so that flushing costs no more than writing did. It is at most the space that is left for all workers ([`Space::growth_max`]): each byte of log
/// needs another one for the flush that makes it obsolete, and a disk should fill up with data, not with log.
#[must_use]
pub fn log_target(configured: u64, data: u64, space: u64, segment: u64) -> u64 {
    configured.max(data).min(space).max(segment.saturating_mul(2))
}

/// The space that a put with this many bytes of keys and values needs: in the log, and later in a snapshot.
#[must_use]
pub(crate) fn growth(bytes: u64) -> u64 {
    const RECORD_BYTES: u64 = 128;
    bytes.saturating_mul(2).saturating_add(RECORD_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DISK: u64 = 1 << 20;

    #[test]
    fn growth_stops_at_the_reserve_and_resumes_above_it() {
        let space = Space { free: 256, total: DISK, segment: 64, for_flushes: 0, workers: 1 };
        assert_eq!(space.growth_max(), 0);
        assert_eq!(Space { free: 300, ..space }.growth_max(), 44);
        assert_eq!(Space { free: 300, for_flushes: 40, ..space }.growth_max(), 4);
        assert_eq!(Space { free: 300, for_flushes: 80, ..space }.growth_max(), 0);
        assert_eq!(Space { segment: u64::MAX, ..space }.growth_max(), 0);
    }

    #[test]
    fn a_small_disk_keeps_less_for_the_log() {
        let segment = 64_u64 << 20;
        let mib = [512, 1024, 2048, 4096, 1 << 20];
        let taken = mib.map(|total| log_takes(total << 20, segment) >> 20);
        assert_eq!(taken, [336, 336, 384, 512, 512]);
        // The reserve always has space for the next segment.
        let tiny = Space { free: 0, total: 0, segment, for_flushes: 0, workers: 1 };
        assert!(tiny.reserve() > segment);
    }

    #[test]
    fn the_log_gets_shorter_as_the_disk_fills() {
        let target = |data, room| log_target(256, data, room, 64);
        assert_eq!([target(0, 10_000), target(1000, 10_000)], [256, 1000]);
        assert_eq!([target(1000, 500), target(1000, 200), target(1000, 0)], [500, 200, 128]);
    }

    /// The space that one worker's flushes need is taken from the whole disk, not from that worker's share of it.
    #[test]
    fn a_store_may_be_larger_than_a_workers_share_of_the_disk() {
        let large = Holdings { stored: 3300 << 20, scratch: 3300 << 20, unflushed: 0 };
        let workers = 16;
        let space = Space {
            free: 50 << 30,
            total: 60 << 30,
            segment: 64 << 20,
            for_flushes: large.for_flushes(),
            workers,
        };
        assert!(large.stored > space.free / workers);
        assert!(space.growth_max() > 2 << 30, "{}", space.growth_max());
        assert!(space.growth_max() * workers + space.reserve() <= space.free);
    }
}
