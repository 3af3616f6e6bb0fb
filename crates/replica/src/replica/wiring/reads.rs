//! Reads, and the probes and term checks that confirm them. The worker carries term checks; [`ringfort_raft::Group`] has their rules.

use ringfort_engine::StorageEngine;
use ringfort_raft::Round;
use ringfort_request::redis::RedisWoken;
use ringfort_request::{Followed, Operation, ShardRequest};
use ringfort_types::{Key, Monotonic, ReplicaId, Term};

use crate::interface::Ticket;
use crate::machine::{MachineError, Reply};
use crate::read::ReadResult;
use crate::replica::Replica;
use crate::replica::follow::{Attempt, Attempted};
use crate::replica::reads::ProbeOutcome;
use crate::replica::redis_reader::{Reading, RedisReader};

impl Replica {
    /// Reads a key from the applied state. The caller must know whether this state may be returned.
    ///
    /// # Errors
    /// The engine failed. The replica must stop.
    pub fn get(
        &self,
        engine: &dyn StorageEngine,
        now: Monotonic,
        key: &Key,
    ) -> Result<ReadResult, MachineError> {
        let result = self.state.get(engine, now, key)?;
        if matches!(result, ReadResult::Found(Some(_))) {
            self.note_read(key.as_bytes(), now);
        }
        Ok(result)
    }

    /// Executes a [`TxnStep::Read`](ringfort_request::TxnStep::Read). The caller must know that the applied state is current.
    ///
    /// # Errors
    /// The engine failed. The replica must stop.
    pub fn read_together(
        &self,
        engine: &dyn StorageEngine,
        now: Monotonic,
        operations: &[Operation],
    ) -> Result<Reply, MachineError> {
        self.state.read_together(engine, now, operations, |key| self.note_read(key.as_bytes(), now))
    }

    /// The applied state for Redis programs. The caller must know that the state is current, or propose a round.
    #[inline]
    pub fn redis_reader<'a>(
        &'a self,
        engine: &'a mut dyn StorageEngine,
        now: Monotonic,
        reading: Reading,
    ) -> RedisReader<'a> {
        let Self { state, upkeep, proposals, .. } = self;
        RedisReader::new(state, &upkeep.caches, proposals.level, engine, now, reading)
    }

    /// Notes that a client has read a key.
    #[inline]
    pub fn note_read(&self, key: &[u8], now: Monotonic) {
        self.upkeep.caches.note_read(key, now);
    }

    /// Queues a read until it can be served. It is returned in [`Output::reads`](crate::Output::reads), or in
    /// [`Output::lost`](crate::Output::lost) or [`Output::refused`](crate::Output::refused) if this replica is not the leader, or by
    /// [`Replica::handle_term_confirmed`].
    pub fn enqueue_read(&mut self, now: Monotonic, ticket: Ticket) {
        // Use the current time, not that of the last call: the process may have been paused, and
        // the lease may have expired.
        let now = self.advance(now);
        if let Err(error) = self.reads.enqueue(&mut self.raft, &self.quiescence, now, ticket) {
            self.proposals.refuse(ticket, error);
        }
    }

    /// Handles the arrival of a read that waits until the replica is [current](crate::Freshness::is_current) for `now`. The probes so far are older
    /// than the read, even if the clock has shown the same time for them.
    pub fn handle_read_arrival(&mut self, now: Monotonic) {
        self.advance(now);
        self.reads.handle_arrival(now);
    }

    /// Sends a probe to the leader. Its answer updates [`Freshness::staleness`](crate::Freshness::staleness) and
    /// [`Freshness::is_current`](crate::Freshness::is_current).
    pub fn probe(&mut self, now: Monotonic) -> ProbeOutcome {
        let now = self.advance(now);
        self.reads.probe(&mut self.raft, &self.quiescence, now)
    }

    /// Asks a majority whether this replica still leads, so that it becomes [current](crate::Freshness::is_current). Returns whether a probe was sent.
    pub fn confirm_leadership(&mut self, now: Monotonic) -> bool {
        // While a slow disk delays the entries of the last answer, further probes would only keep the worker busy.
        !self.reads.awaits_apply() && self.probe(now) == ProbeOutcome::Sent
    }

    /// Tries a read on the leader. It may advance the read's position, and queue a command or a probe.
    ///
    /// # Errors
    /// The engine failed. The replica must stop.
    pub fn follow(
        &mut self,
        engine: &mut dyn StorageEngine,
        now: Monotonic,
        what: &mut Followed,
        attempt: &mut Attempt,
    ) -> Result<Attempted, MachineError> {
        if !self.freshness().is_current(now, attempt.asked) {
            attempt.needs_poll |= self.confirm_leadership(now);
            return Ok(Attempted::Later);
        }
        let attempted = match what {
            Followed::History(_) | Followed::Stream(_) if !self.state.machine.is_primary() => {
                Attempted::NotPrimary(self.state.machine.intake.mirror.primary.as_str().into())
            }
            // The worker keeps these waits itself. To end one early is harmless.
            Followed::Redis(wait) => respond(Attempted::Answer(RedisWoken::default()), wait),
            Followed::Mirror(read) => respond(self.state.read_for_mirror(now, *read), read),
            Followed::History(read) => {
                if let Some(keep) = attempt.keep.take() {
                    attempt.needs_poll |=
                        self.proposals.keep_recording(&self.state, now, (read, false), keep);
                }
                let freshness = self.freshness();
                respond(self.state.read_history(engine, freshness, now, read, attempt)?, read)
            }
            Followed::Backup(read) => {
                let Self { state, proposals, backpressure, .. } = self;
                let mut attempted = state.read_for_backup(engine, proposals, now, read, attempt)?;
                if let Attempted::Answer(page) = &mut attempted {
                    let age_max = attempt.history_age_max;
                    backpressure.handle_page((&mut *engine, &*state), now, age_max, read, page)?;
                }
                respond(attempted, read)
            }
            Followed::Restore(read) => {
                respond(Attempted::Answer(self.state.machine.restore_state()), read)
            }
            Followed::Cut(read) => respond(
                self.state.read_for_cut(&mut self.raft, &mut self.holds, now, read, attempt),
                read,
            ),
            Followed::Stream(read) => respond(
                self.state.read_stream(engine, now, self.proposals.level, read, attempt)?,
                read,
            ),
        };
        attempt.fetching = attempt.fetching.filter(|_| attempted == Attempted::Later);
        Ok(attempted)
    }

    /// The worker carries term checks from now on.
    pub fn allow_term_checks(&mut self) {
        self.raft.allow_term_checks();
    }

    /// See [`ringfort_raft::Group::begin_term_check`].
    pub fn begin_term_check(&mut self) -> Option<Round> {
        self.raft.begin_term_check()
    }

    /// Handles a voter's confirmation of a check, and adds the reads that can be served now to `ready`. Returns whether the replica has
    /// to be polled, because it has a message to send or may have become [current](crate::Freshness::is_current).
    pub fn handle_term_confirmed(
        &mut self,
        voter: ReplicaId,
        term: Term,
        check: Round,
        ready: &mut Vec<Ticket>,
    ) -> bool {
        self.raft.handle_term_confirmed(voter, term, check);
        let (applied, had_probes) = (self.raft.applied(), self.reads.has_probes());
        self.reads.confirm_all(self.raft.poll_reads(), applied, ready);
        had_probes || self.raft.has_messages() || self.raft.is_transferring()
    }

    /// Leaves the waiting reads of a leader to a round of heartbeats, which wakes the group. The replica has to be polled.
    pub fn confirm_by_heartbeats(&mut self, now: Monotonic) {
        let now = self.advance(now);
        self.handle_wake(now);
        self.raft.confirm_by_heartbeats(now);
    }
}

/// Turns the answer into a response. The read is passed only so that the compiler checks the type of its answer.
fn respond<R: ShardRequest>(attempted: Attempted<R::Answer>, _read: &R) -> Attempted {
    match attempted {
        Attempted::Answer(answer) => Attempted::Answer(answer.into()),
        Attempted::Unchanged => Attempted::Unchanged,
        Attempted::Later => Attempted::Later,
        Attempted::Restoring => Attempted::Restoring,
        Attempted::NotPrimary(primary) => Attempted::NotPrimary(primary),
    }
}
