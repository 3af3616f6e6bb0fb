//! Ticks, [expiry](crate::replica::expiry), the shard's [clock](crate::replica::clock), and [downtime](crate::replica::downtime).

use ringfort_engine::StorageEngine;
use ringfort_types::{FeatureLevel, Monotonic};

use crate::interface::ClockMessage;
use crate::machine::MachineError;
use crate::replica::Replica;
use crate::replica::clock::ClockMark;
use crate::replica::downtime::Confirmation;
use crate::replica::witness::ClockReading;

impl Replica {
    /// Handles the passing of time: removes expired keys, and writes time stamps while keys have
    /// deadlines or remembered answers expire.
    ///
    /// # Errors
    /// The engine failed. The replica must stop.
    pub fn handle_tick(
        &mut self,
        engine: &mut dyn StorageEngine,
        now: Monotonic,
    ) -> Result<(), MachineError> {
        let now = self.advance(now);
        self.quiescence.wake_if_isolated(&mut self.raft, now);
        self.raft.handle_tick(now);
        let is_primary = self.state.machine.is_primary();
        self.reads.send_probes(&mut self.raft, &self.quiescence, now, is_primary);
        self.proposals.locking.expire(now);
        self.state.machine.removals.handle_tick(now);
        self.expiry().handle_tick(engine, now)
    }

    /// Makes sure that a time stamp of at least `since`, when a request arrived, is applied, so
    /// that keys expired by then are invisible. Returns whether that is still pending. The request
    /// then asks again when the entry is applied. Does nothing if this replica is not leader.
    pub fn ensure_expired(&mut self, now: Monotonic, since: Monotonic) -> bool {
        let now = self.advance(now);
        self.expiry().ensure_expired(now, since)
    }

    /// Gives expiry a turn before a database is locked. Otherwise long programs that follow each other would keep expired keys for ever.
    ///
    /// # Errors
    /// The engine failed. The replica must stop.
    pub fn expire_before_lock(
        &mut self,
        engine: &mut dyn StorageEngine,
        now: Monotonic,
    ) -> Result<(), MachineError> {
        let now = self.advance(now);
        self.expiry().run_before_lock(engine, now)
    }

    /// A mark to save, if the log has grown since the last one. Returned only while keys or queues have
    /// deadlines or answers are remembered, and when the log up to the mark is durable.
    pub fn clock_mark(&mut self) -> Option<ClockMark> {
        self.state.clock.mark(&self.raft, &self.state.machine)
    }

    /// Makes this replica count downtime. The host calls it before the first poll, and from then on carries [`Output::clock_messages`](crate::Output::clock_messages).
    /// `has_saved` promises a call of [`Replica::handle_saved_clock`].
    pub fn count_downtime(&mut self, confirmation: Confirmation, has_saved: bool) {
        self.time.begin(confirmation, has_saved);
        if has_saved {
            // Readings are saved only at this level. After a power loss, the node's copy of the catalog may be older.
            self.raise_level(FeatureLevel::DOWNTIME);
        }
    }

    /// Takes the reading that an earlier process has saved, plus the time since. It is ignored once a leader has shown its clock.
    pub fn handle_saved_clock(&mut self, now: Monotonic, reading: ClockReading) {
        let now = self.advance(now);
        self.time.witness.handle_saved(now, reading);
    }

    /// The reading to save for the next process. `None` until a leader has shown its clock to this process.
    #[must_use]
    pub fn clock_reading(&self, now: Monotonic) -> Option<ClockReading> {
        self.time.witness.reading(now).filter(|_| self.time.witness.has_heard())
    }

    /// Handles a question or an answer of another replica.
    pub fn handle_clock_message(&mut self, now: Monotonic, message: ClockMessage) {
        self.advance(now);
        self.timekeeper().handle_message(message);
    }
}
