//! A worker's part in compactions: it [returns the space of removed data](crate::reclaim), and repeats compactions that have failed.

use ringfort_types::{GroupId, Monotonic};

use super::flush::Flushes;
use crate::pace::{Pace, Restraint};
use crate::reclaim::{Garbage, RewriteBudget, is_worth_writing};
use crate::worker::{DiskAdmission, Replicas};

/// While the disk is short of room, a store is written again once this fraction of its size was removed.
const RECLAIM_SHARE: u64 = 16;

/// While puts wait for free space, a store is rewritten once this smaller fraction of its size was removed.
const RECLAIM_SHARE_URGENT: u64 = 64;

impl Flushes {
    pub(in crate::worker) fn tick_compactions(
        &mut self,
        now: Monotonic,
        replicas: &mut Replicas,
        disk: &DiskAdmission,
        pace: &Pace,
        is_full: bool,
    ) {
        // A compaction that misses a file would close its store, which a backup still has to read.
        if disk.lost_files.is_own() {
            return;
        }
        if self.looks.begin(now) {
            self.look_for_garbage(replicas, disk.free, is_full);
        }
        // On a full disk, puts wait for the space.
        let restraint = if is_full { Restraint::NONE } else { pace.restraint(now) };
        loop {
            let Self { rewrites, checkpoints, .. } = self;
            let is_writing = || !checkpoints.is_idle() || replicas.engine.is_compacting();
            let Some(group) = rewrites.next(now, restraint, is_writing) else { return };
            self.write_again(replicas, group);
        }
    }

    fn look_for_garbage(&mut self, replicas: &mut Replicas, free_bytes: u64, is_full: bool) {
        let has_failed = replicas.failed_compaction().is_some();
        let retries = self.looks.retries(has_failed);
        let is_compacting = replicas.engine.is_compacting();
        let mut allowance = RewriteBudget::new(free_bytes, is_full, is_compacting);
        for group in replicas.groups().to_vec() {
            let Ok((open, engine)) = replicas.with_engine(group) else { continue };
            if retries {
                engine.retry_compaction(group);
            }
            let live = open.replica.state().size().bytes;
            let is_due = match engine.blocks() {
                true => open.garbage.look(live, is_full),
                // Each flush writes the whole store. On a full disk, `want_shrunk` does more.
                false => is_worth_writing(open.flushed_bytes.saturating_sub(live), live),
            };
            if is_due && allowance.take(live, engine.scratch_bytes(group).unwrap_or(live)) {
                self.rewrites.want(group);
            }
        }
    }

    /// Flushes a store and merges all its files, unless a flush is under way: that would not contain the latest removals.
    fn write_again(&mut self, replicas: &mut Replicas, group: GroupId) {
        let Ok((open, engine)) = replicas.with_engine(group) else { return };
        if open.flushing.is_none() {
            open.garbage = Garbage::default();
            open.garbage.count(0, open.replica.state().size().bytes);
            engine.reclaim(group);
            self.checkpoints.want([group]);
        }
    }

    /// Writes the stores again from which enough was removed, which returns that space to the disk. `is_urgent`: puts wait for it.
    pub(crate) fn reclaim(&mut self, replicas: &mut Replicas, is_urgent: bool) {
        let share = if is_urgent { RECLAIM_SHARE_URGENT } else { RECLAIM_SHARE };
        for group in replicas.groups().to_vec() {
            let Ok(open) = replicas.get(group) else { continue };
            if open.garbage.removed() > open.replica.state().size().bytes / share {
                self.write_again(replicas, group);
            }
        }
    }
}
