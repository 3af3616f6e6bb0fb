//! Installs snapshots from other replicas: from a complete stream to the recorded state of the group.
//!
//! ```text
//!   Install ─▶ in the store ─▶ waiting ─▶ flush under way ─▶ Compact record submitted ─▶ record durable
//!                 │ refused     ▲  │ ▲         │ disk full, …                              │
//!                 ▼             └──┘ └─────────┘ after a while                             ▼
//!              requested again  a flush of the old content ends first         old generation removed
//! ```
//!
//! Invariants:
//! - The record is the commit point. After a crash before it, the replica restarts with its complete old state: that generation and its
//!   entries still exist.
//! - Once the content is in the store, nothing is applied and no other generation of the store is recorded until the record is durable. The
//!   old content is no longer in memory, so a failed flush is repeated until it succeeds.
//! - A stream whose content contradicts its header closes the replica: the old state is no longer in memory, and the new one is not that of
//!   the group. A restart returns to the old state.

use ringfort_engine::{EngineError, Generation};
use ringfort_log::Base;
use ringfort_raft::{SnapshotId, SnapshotMeta};
use ringfort_replica::{Install, MachineError, Output};
use ringfort_types::{GroupId, Monotonic};

use super::installing::{Installing, Stage};
use crate::checkpoint::{RETRY_DELAY, next_generation};
use crate::worker::Stores;
use crate::worker::maintenance::flush::Record;

impl Stores<'_> {
    /// Replaces the content of stores with the snapshots that the engine has staged.
    pub(in crate::worker) fn begin_installs(&mut self, installs: Vec<Install>) {
        for Install { group, snapshot } in installs {
            if let Err(error) = self.begin_install(group, snapshot) {
                self.close(group, &error);
            }
        }
    }

    fn begin_install(
        &mut self,
        group: GroupId,
        snapshot: SnapshotMeta,
    ) -> Result<(), MachineError> {
        // The group may have been closed in this turn.
        let Ok((open, engine)) = self.replicas.with_engine(group) else { return Ok(()) };
        if let Err(refused) = engine.install_staged(group)? {
            self.stats.snapshots_refused += 1;
            self.messages
                .push_back(format!("group {group}: {refused}; the snapshot is requested again"));
            open.replica.handle_install_failed(snapshot.id);
            self.replicas.mark_dirty(group);
            return Ok(());
        }
        open.replica.handle_store_replaced(engine, &snapshot)?;
        open.installing = Some(Installing { snapshot, stage: Stage::Waiting(Monotonic(0)) });
        self.flushes.installs.push(group);
        Ok(())
    }

    /// Starts the flushes of snapshots that are due.
    pub(in crate::worker) fn flush_installs(&mut self, now: Monotonic) {
        for group in std::mem::take(&mut self.flushes.installs) {
            let Ok((open, engine)) = self.replicas.with_engine(group) else { continue };
            let Some(installing) = &mut open.installing else { continue };
            self.flushes.installs.push(group);
            if !installing.may_be_flushed(now) {
                continue;
            }
            if !self.disk.fits(engine, group) {
                installing.stage = Stage::Waiting(now + RETRY_DELAY);
                self.handle_snapshot_without_space(group);
                continue;
            }
            let generation = next_generation(open.last_generation);
            match engine.flush(group, generation) {
                Ok(()) => {
                    open.last_generation = generation;
                    installing.stage = Stage::Flushing(generation);
                }
                // The old content is still being flushed. The snapshot waits for that.
                Err(EngineError::FlushInProgress(_)) => {}
                Err(error) => drop(self.close(group, &error.into())),
            }
        }
    }

    pub(in crate::worker) fn install_flush_failed(&mut self, now: Monotonic, group: GroupId) {
        if let Ok(open) = self.replicas.get_mut(group)
            && let Some(installing) = &mut open.installing
        {
            installing.stage = Stage::Waiting(now + RETRY_DELAY);
            self.handle_snapshot_without_space(group);
        }
    }

    /// Records an installed snapshot in the log, once its generation is durable.
    pub(in crate::worker) fn record_install(
        &mut self,
        group: GroupId,
        base: Base,
        out: &mut Output,
    ) {
        let Ok(open) = self.replicas.get_mut(group) else { return };
        let Some(installing) = &mut open.installing else { return };
        assert_eq!(
            installing.stage,
            Stage::Flushing(Generation(base.generation)),
            "a generation is recorded that was not asked for"
        );
        installing.stage = Stage::Recording;
        let record = Record::Installed(group, installing.snapshot.id, base);
        let write = open.replica.record_install(base);
        self.submit_record(write, record, out);
    }

    pub(in crate::worker) fn handle_installed(
        &mut self,
        group: GroupId,
        id: SnapshotId,
        base: Base,
    ) {
        let Ok(open) = self.replicas.get_mut(group) else { return };
        open.installing = None;
        let before = open.replica.base();
        open.replica.handle_installed(id, base);
        self.replicas.engine.remove_generation(group, Generation(before.generation));
        self.stats.snapshots_installed += 1;
        self.replicas.mark_dirty(group);
    }
}
