//! A worker's part in compactions: it [returns the space of removed data](crate::reclaim), and repeats compactions that have failed.

use ringfort_types::{GroupId, Monotonic};

use super::flush::Flushes;
use crate::pace::Restraint;
use crate::reclaim::{Garbage, RewriteBudget, is_worth_writing};
use crate::worker::Worker;

impl Worker {
    pub(in crate::worker) fn tick_compactions(&mut self, now: Monotonic) {
        // A compaction that misses a file would close its store, which a backup still has to read.
        if self.disk.lost_files.is_own() {
            return;
        }
        if self.flushes.looks.begin(now) {
            self.look_for_garbage();
        }
        // On a full disk, puts wait for the space.
        let restraint = if self.is_full() { Restraint::NONE } else { self.pace.restraint(now) };
        loop {
            let Flushes { rewrites, checkpoints, .. } = &mut self.flushes;
            let is_writing = || !checkpoints.is_idle() || self.replicas.engine.is_compacting();
            let Some(group) = rewrites.next(now, restraint, is_writing) else { return };
            self.write_again(group);
        }
    }

    fn look_for_garbage(&mut self) {
        let has_failed = self.view().failed_compaction().is_some();
        let (retries, is_full) = (self.flushes.looks.retries(has_failed), self.is_full());
        let is_compacting = self.replicas.engine.is_compacting();
        let mut allowance = RewriteBudget::new(self.disk.free, is_full, is_compacting);
        for group in self.replicas.groups().to_vec() {
            let Ok((open, engine)) = self.replicas.with_engine(group) else { continue };
            if retries {
                engine.retry_compaction(group);
            }
            let live = open.replica.size().bytes;
            let is_due = match engine.blocks() {
                true => open.garbage.look(live, is_full),
                // Each flush writes the whole store. On a full disk, `flush_shrunk` does more.
                false => is_worth_writing(open.flushed_bytes.saturating_sub(live), live),
            };
            if is_due && allowance.take(live, engine.scratch_bytes(group).unwrap_or(live)) {
                self.flushes.rewrites.want(group);
            }
        }
    }

    /// Flushes a store and merges all its files, unless a flush is under way: that would not contain the latest removals.
    pub(in crate::worker) fn write_again(&mut self, group: GroupId) {
        let Ok((open, engine)) = self.replicas.with_engine(group) else { return };
        if open.flushing.is_none() {
            open.garbage = Garbage::default();
            open.garbage.count(0, open.replica.size().bytes);
            engine.reclaim(group);
            self.flushes.checkpoints.want([group]);
        }
    }
}
