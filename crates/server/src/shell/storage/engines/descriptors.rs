//! How many files an engine on disk may have open.

/// For the log, the listeners, the runtimes, and the files that reads and flushes have open for a moment.
const OTHERS: usize = 80;
/// The least of each kind. The cache of `lsm-tree` has up to this many parts, and rounds its size up to a multiple.
const STEP: usize = 16;
const CACHED_MAX: usize = 256;
const MERGED_MAX: usize = 128;

/// The descriptors that the node needs besides those of connections.
pub(super) const NEEDED: usize = OTHERS + 3 * STEP;

/// Limits of an engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Descriptors {
    /// Files that stay open between reads.
    pub(super) cached: usize,
    /// Unmerged files of one store. A compaction opens all of them at once.
    pub(super) merged: usize,
}

impl Descriptors {
    /// For an engine whose data is only converted or inspected.
    pub(super) const LEAST: Self = Self { cached: STEP, merged: STEP };

    /// The engine's part of the descriptors that connections leave.
    pub(super) fn within(reserve: usize) -> Self {
        let merged = (reserve / 4).clamp(STEP, MERGED_MAX);
        let left = reserve.saturating_sub(OTHERS + merged);
        Self { cached: (left - left % STEP).clamp(STEP, CACHED_MAX), merged }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_engine_keeps_within_the_reserve() {
        for reserve in NEEDED..=512 {
            let Descriptors { cached, merged } = Descriptors::within(reserve);
            assert!(cached + merged + OTHERS <= reserve, "{cached} and {merged} of {reserve}");
        }
        assert_eq!(Descriptors::within(512), Descriptors { cached: 256, merged: 128 });
        assert_eq!(Descriptors::within(0), Descriptors::LEAST);
    }
}
