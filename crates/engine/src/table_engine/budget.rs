//! Keeps the memory for changes within its limit: which stores are flushed, and when writes wait.
//!
//! A store that cannot be flushed before its next compaction does not count. Otherwise all others
//! would be flushed again and again, and would wait for it.

use ringfort_types::GroupId;

use super::TableEngine;
use super::buffer::Buffer;
use super::store::Store;

/// The most stores that are chosen at once.
const CHOSEN_MAX: usize = 64;
/// A lack of memory flushes the stores that have this fraction of the limit. Smaller flushes would free little, and add many files.
const RELEASED_SHARE: usize = 4;

fn can_flush(store: &Store) -> bool {
    store.flushing.is_none() && store.compactions.allow_flush()
}

impl TableEngine {
    /// The stores with the largest buffers, if all buffers exceed their limit: as many as would halve
    /// them.
    pub(super) fn largest_buffers(&self) -> Vec<GroupId> {
        let limit = self.buffer_limit();
        if self.buffered < limit {
            return Vec::new();
        }
        let idle = self.stores.iter().filter(|(_, store)| can_flush(store));
        let mut sizes: Vec<_> =
            idle.map(|(group, store)| (store.buffered_bytes(), *group)).collect();
        sizes.sort_unstable_by(|a, b| b.cmp(a));
        let mut left = self.buffered;
        let chosen = sizes.into_iter().take(CHOSEN_MAX).take_while(|(bytes, _)| {
            let goes_on = left > limit / 2 && *bytes > 0;
            left -= (*bytes).min(left);
            goes_on
        });
        chosen.map(|(_, group)| group).collect()
    }

    /// See [`StorageEngine::awaits_flush`](crate::StorageEngine::awaits_flush).
    pub(super) fn exceeds_limit(&self, group: GroupId) -> bool {
        self.stores.get(&group).is_some_and(|store| {
            store.buffered_bytes() >= self.buffer_limit().max(1)
                && store.compactions.status().failure.is_none()
        })
    }

    /// See [`StorageEngine::release_memory`](crate::StorageEngine::release_memory).
    pub(super) fn release(&mut self) -> Vec<GroupId> {
        self.cache.clear_large();
        let bytes_min = self.options.buffer_bytes / RELEASED_SHARE;
        let idle = self.stores.iter().filter(|(_, store)| can_flush(store));
        let large = idle.filter(|(_, store)| store.buffered_bytes() > bytes_min);
        large.map(|(group, _)| *group).collect()
    }

    /// Whether a store takes changes now. While a flush runs, the buffers may grow to twice their limit.
    /// Without one they may exceed it: a full disk must not keep keys from being deleted.
    pub(super) fn admits(&mut self, group: GroupId) -> bool {
        let is_flushing = || self.stores.values().any(|store| store.flushing.is_some());
        if self.buffered < 2 * self.buffer_limit() || !is_flushing() {
            self.admissions += 1;
            return true;
        }
        self.held.insert(group);
        false
    }

    /// Counts the buffers again, and lets waiting writes go on.
    pub(super) fn recount(&mut self) {
        let counted = self.stores.values().filter(|store| store.compactions.allow_flush());
        self.buffered = counted.clone().map(Store::buffered_bytes).sum();
        self.patched = counted.flat_map(Store::buffers).map(Buffer::patched_bytes).sum();
        for group in std::mem::take(&mut self.held) {
            self.loads.report(group);
        }
    }

    /// The first patch after a flush copies its value into a buffer. If that copy reached the limit, each patch would cause a flush.
    fn buffer_limit(&self) -> usize {
        self.options.buffer_bytes + self.patched.min(self.options.large_bytes)
    }
}
