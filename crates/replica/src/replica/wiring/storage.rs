//! What the log and the engine report, and the steps of [snapshots](crate::replica::snapshots).

use std::time::Duration;

use ringfort_engine::StorageEngine;
use ringfort_log::{Base, GroupWrite};
use ringfort_raft::{PersistId, Position, SnapshotId, SnapshotMeta};
use ringfort_types::{Entry, Index, Monotonic, ReplicaId};

use crate::machine::{Machine, MachineError};
use crate::replica::Replica;
use crate::replica::log_size::LogSize;
use crate::replica::state::AppliedState;
use crate::replica::survey::Survey;

impl Replica {
    /// The writes of this persist and of all earlier ones are durable.
    pub fn handle_persisted(&mut self, now: Monotonic, id: PersistId) {
        self.raft.handle_persisted(id);
        self.proposals.note_milestones(&self.raft, now, None);
    }

    /// The node's log last made something durable at `at`. See [`ringfort_raft::Group::handle_log_progress`].
    pub fn handle_log_progress(&mut self, at: Monotonic) {
        self.raft.handle_log_progress(at);
    }

    /// The engine has read something for this group.
    pub fn handle_fetched(&mut self) {
        self.fetches.has_finished = true;
        self.expiry.handle_fetched();
    }

    /// See [`ringfort_raft::Group::set_applies_durable`].
    pub fn set_applies_durable(&mut self, only: bool) {
        self.raft.set_applies_durable(only);
    }

    /// Counts payloads of applied entries that the replica was opened without.
    pub fn handle_replayed(&mut self, payload_bytes: u64) {
        self.log_size.add_replayed(payload_bytes);
    }

    /// The record of a new base is durable in the log. `log_bytes_dropped` is the value of
    /// [`LogSize::applied`] when the flush began.
    pub fn handle_compacted(&mut self, base: Base, log_bytes_dropped: u64) {
        self.base = base;
        self.log_size.compact(log_bytes_dropped);
        self.raft.compact(base.applied.index);
    }

    /// Handles the loss of the spilled entries. Returns the peers whose snapshots begin again.
    pub fn handle_spill_lost(&mut self, now: Monotonic) -> Vec<ReplicaId> {
        let now = self.advance(now);
        self.raft.handle_spill_lost(now)
    }

    /// Answers a [`SpillRequest::Read`](crate::SpillRequest::Read). `None`: the entries are lost, so the peer gets a snapshot.
    pub fn handle_spilled(
        &mut self,
        now: Monotonic,
        to: ReplicaId,
        after: Index,
        spilled: Option<(Position, Vec<Entry>)>,
    ) {
        let now = self.advance(now);
        self.raft.handle_spilled(now, to, after, spilled);
    }

    /// Reads a chunk that [`Output::chunks`](crate::Output::chunks) requested; the next poll sends it. Returns its length,
    /// or 0 if it is no longer needed, waits for the disk, or cannot be read. `round_trip` is the
    /// time to the peer and back; zero if it is near or not known.
    pub fn send_chunk(
        &mut self,
        engine: &mut dyn StorageEngine,
        now: Monotonic,
        to: ReplicaId,
        round_trip: Duration,
    ) -> usize {
        let now = self.advance(now);
        self.snapshots.send_chunk(engine, &mut self.raft, &self.state.machine, now, to, round_trip)
    }

    /// Releases all outgoing snapshots, because the replica stops or is no longer leader.
    pub fn release_snapshots(&mut self, engine: &mut dyn StorageEngine) {
        self.snapshots.release_all(engine);
    }

    /// Whether the engine had no space for an incoming snapshot since the last call.
    pub fn poll_snapshot_lacked_space(&mut self) -> bool {
        std::mem::take(&mut self.snapshots.lacked_space)
    }

    /// The snapshot was rejected, and the store is unchanged.
    pub fn handle_install_failed(&mut self, id: SnapshotId) {
        self.raft.handle_staging_failed(id);
    }

    /// The store now has the content of a snapshot in memory. Nothing is applied to it until it is
    /// durable.
    ///
    /// # Errors
    /// The store cannot be read, contains malformed data, or does not match the position and
    /// configuration of the snapshot. The replica must stop, because its old state is no longer in
    /// memory. A restart returns to it.
    pub fn handle_store_replaced(
        &mut self,
        engine: &dyn StorageEngine,
        snapshot: &SnapshotMeta,
    ) -> Result<(), MachineError> {
        let differs = |holds| MachineError::Snapshot { index: snapshot.position.index, holds };
        if snapshot.position != engine.applied(self.group)?.into() {
            return Err(differs("the state of another entry"));
        }
        let (initial, known) = (snapshot.configuration.clone(), self.state.machine.known);
        self.state.machine = Machine::open(engine, self.group, initial, known, self.state.seed)?;
        self.survey = Survey::default();
        if *self.state.machine.configuration() != snapshot.configuration {
            return Err(differs("another configuration"));
        }
        self.reset_clock();
        Ok(())
    }

    /// Returns the log record that makes an installed snapshot effective. Its content must already
    /// be durable as a generation. The record removes all entries from the log, so only hard states
    /// are written until [`Replica::handle_installed`].
    pub fn record_install(&mut self, base: Base) -> GroupWrite {
        self.snapshots.recording = true;
        GroupWrite::Compact { group: self.group, base }
    }

    /// The content of a snapshot and the log's record of it are durable.
    ///
    /// # Panics
    /// This snapshot was not being installed. This is a bug.
    pub fn handle_installed(&mut self, id: SnapshotId, base: Base) {
        self.snapshots.recording = false;
        self.base = base;
        self.log_size = LogSize::new(base.applied.index, base.applied.index, &[]);
        self.raft.handle_installed(id);
        // The clock may have followed time stamps of the removed entries.
        self.reset_clock();
    }

    fn reset_clock(&mut self) {
        let AppliedState { clock, machine, .. } = &mut self.state;
        clock.reset(&self.raft, machine, &mut self.time.witness, self.now);
    }
}
