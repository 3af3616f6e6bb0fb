//! The guards of the engine on disk, by name. A simulation can remove one and show that its absence is
//! noticed, as with those of `ringfort_raft`. In a build without debug assertions, such as a release, every
//! guard is a constant `true`.

/// A check that can be removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum TableGuard {
    /// A value that was read before a flush ended is not cached: a newer one may have gone through the
    /// buffers meanwhile.
    ReadsAreCurrent,
    /// Buffers stay in memory until the tables contain them.
    BuffersOutliveFlush,
}

/// Which guards are in place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct TableGuards {
    without: u64,
}

impl TableGuards {
    /// Removes a guard.
    pub(super) fn remove(&mut self, guard: TableGuard) {
        if !cfg!(debug_assertions) {
            panic!("a mutant needs debug assertions: build with `--profile mutants`");
        }
        self.without |= 1 << guard as u8;
    }

    /// Whether the guard is in place.
    #[inline]
    pub(super) fn has(self, guard: TableGuard) -> bool {
        !cfg!(debug_assertions) || self.without & (1 << guard as u8) == 0
    }
}
