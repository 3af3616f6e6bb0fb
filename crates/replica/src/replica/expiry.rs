//! Expiry of keys. A key is invisible to readers when a time stamp at or after its deadline is
//! applied. Later, an entry of the leader removes it.
//!
//! ```text
//!   deadline ─────────────── time stamp at or after it applied ──────────── Expire command applied
//!    │ a read first has a time         │ no read returns it; a command        │ removed from the store
//!    │ stamp replicated                │ removes it first                     │
//! ```
//!
//! # Why a time stamp suffices
//!
//! An applied time stamp is committed, so every later leader has it in its log, and its clock is
//! not behind it. To this leader the key has expired too: reads omit it, and a command that touches
//! it gets an Expire command in front, in the same entry. The key is therefore never seen again,
//! although its record may remain for a while. One entry makes any number of keys invisible, and no
//! request waits for their removal.
//!
//! Applying entries does not depend on this. It reads no clock, and every record exists for a
//! command. That is why an Expire command contains the key's version, and why a command waits while
//! the log may have an expired key that the store lacks (see [`deferred`](super::deferred)).
//!
//! # How keys are removed
//!
//! A *round* removes all keys that have expired when it begins, in the order of their deadlines,
//! with at most [`ExpiryState::PENDING_MAX`] entries at a time. The next round begins when all of
//! them are applied, so it finds what the previous one missed. An
//! [eviction](super::eviction) is a round that goes further.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use ringfort_engine::StorageEngine;
use ringfort_raft::Group;
use ringfort_request::redis::keys;
use ringfort_types::{Index, Monotonic, ShardTime, Version};

use super::eviction::EvictionPlace;
use super::leadership::Leadership;
use super::proposals::Proposals;
use super::rounds::RoundWait;
use super::state::AppliedState;
use crate::layout::DATA_PREFIX_BYTES;
use crate::machine::{ExpiredKeys, MachineError};

/// How often a leader writes a time stamp while keys or queues have deadlines. A start without a
/// [`ClockMark`](super::ClockMark), for example after a power loss, may lose this much of the
/// shard's time.
pub(super) const STAMP_INTERVAL: Duration = Duration::from_millis(500);

/// Finished fetches after which the next deadlines are read even if they do not count as cached. Other
/// reads may push them out again and again, and keys have to expire nevertheless.
const FETCHES_MAX: u32 = 4;
/// A locked database may have millions of overdue keys. A round passes this many batches of them for each tick.
const SKIPPED_MAX: u32 = 8;

/// The Expire commands of this replica as leader.
#[derive(Debug, Default)]
pub(super) struct ExpiryState {
    /// Whether the queue of this turn already contains an Expire command.
    queued: bool,
    /// Indexes of those that are proposed but not applied.
    pending: VecDeque<Index>,
    /// The time stamp of the last proposal.
    last_stamp: ShardTime,
    /// The rest of the current round.
    round: Option<ExpiryRound>,
    /// The last key that the next round evicts.
    evict: Option<EvictionPlace>,
    /// The engine reads the next deadlines from the disk.
    waits: bool,
    /// Number of fetches that have ended since the next deadlines were last in memory.
    fetches: u32,
    /// Raft refused a command. The next tick tries again, so that turns do not repeat it at once.
    refused: bool,
    /// How many batches since the last tick have had only locked keys.
    skipped: u32,
    /// The most keys of one Expire command.
    keys_max: usize,
    /// How many Expire commands have had that many keys, in all terms.
    pub(super) full_commands: u64,
}

#[derive(Clone, Debug)]
struct ExpiryRound {
    /// Keys with this deadline or an earlier one are removed.
    at: ShardTime,
    /// Keys up to this place are evicted as well, although their deadlines are later than `at`.
    evict: Option<EvictionPlace>,
    /// The record to continue after.
    after: Option<Bytes>,
}

impl ExpiryState {
    /// Largest number of pending Expire commands. High enough that a million keys do not wait for a
    /// slow disk or a distant follower, and low enough to leave space for the commands of clients.
    const PENDING_MAX: usize = 4;

    pub(super) fn new(keys_max: usize) -> Self {
        Self { keys_max, ..Self::default() }
    }

    pub(super) fn step_down(&mut self) {
        *self = Self { full_commands: self.full_commands, ..Self::new(self.keys_max) };
    }

    /// Whether the next Expire command of the round may be queued. An eviction takes turns with [Redis programs](super::rounds).
    #[inline]
    pub(super) fn can_continue(&self, wait: RoundWait) -> bool {
        let may =
            !self.queued && !self.refused && !self.waits && self.pending.len() < Self::PENDING_MAX;
        let has_turn = |round: &ExpiryRound| round.evict.is_none() || !wait.for_writes;
        may && self.skipped < SKIPPED_MAX && self.round.as_ref().is_some_and(has_turn)
    }

    /// Extends the next round to a key.
    pub(super) fn evict(&mut self, last: EvictionPlace) {
        self.evict = self.evict.take().max(Some(last));
    }

    /// The queue was proposed.
    pub(super) fn handle_proposed(&mut self, index: Index, stamp: ShardTime) {
        self.last_stamp = stamp;

        if std::mem::take(&mut self.queued) {
            self.pending.push_back(index);
        }
    }

    /// The queue was refused.
    pub(super) fn handle_refused(&mut self) {
        if std::mem::take(&mut self.queued) {
            (self.refused, self.round) = (true, None);
        }
    }

    /// The engine has read something. It may have been the next deadlines.
    pub(super) fn handle_fetched(&mut self) {
        self.fetches += u32::from(std::mem::take(&mut self.waits));
    }

    pub(super) fn handle_applied(&mut self, index: Index) {
        while self.pending.pop_front_if(|proposed| *proposed <= index).is_some() {}
    }
}

/// The parts of a replica that expiry needs. Expiry queues commands, and changes only the machine's hints about the next deadlines.
pub(super) struct ExpiryTurn<'a> {
    pub(super) raft: &'a Group,
    pub(super) state: &'a mut AppliedState,
    pub(super) proposals: &'a mut Proposals,
    pub(super) expiry: &'a mut ExpiryState,
}

impl ExpiryTurn<'_> {
    /// See [`Replica::ensure_expired`](crate::Replica::ensure_expired).
    pub(super) fn ensure_expired(&mut self, now: Monotonic, since: Monotonic) -> bool {
        let asked = self.state.shard_time_at(now, since);
        let is_over = self.state.machine.time() >= asked
            || self.state.machine.next_due().is_none_or(|due| due > asked);
        if !self.raft.leads() || is_over {
            return false;
        }
        // Anything in the queue is proposed with a time stamp.
        if self.proposals.is_queue_empty() && self.expiry.last_stamp < asked && !self.expiry.refused
        {
            self.queue_removal(&[]);
        }
        true
    }

    pub(super) fn handle_tick(
        &mut self,
        engine: &mut dyn StorageEngine,
        now: Monotonic,
    ) -> Result<(), MachineError> {
        (self.expiry.refused, self.expiry.waits) = (false, false);
        if !self.raft.has_applied_to_current_term() || self.expiry.queued {
            return Ok(());
        }
        let is_idle = self.expiry.pending.is_empty();
        let stamp_due = is_idle && now.since(self.proposals.stamped) >= STAMP_INTERVAL;
        if stamp_due && self.state.machine.next_due().is_some() {
            // The next tick finds it if the engine has to read it from the disk first.
            if !self.fetch_due(engine, None, self.state.machine.next_due_rows) {
                return Ok(());
            }
            self.state.machine.find_next_due(engine)?;
        }
        // A round that began again would never get past the keys of a locked database.
        let begins =
            is_idle && (self.expiry.round.is_none() || self.state.locked_databases().is_empty());
        self.run(engine, now, begins)?;
        let stamp = stamp_due && self.state.machine.awaits_time();
        let forget =
            self.state.machine.next_forget().is_some_and(|due| due <= self.state.clock.now(now));
        if is_idle && !self.expiry.queued && (stamp || forget) {
            self.queue_removal(&[]);
        }
        Ok(())
    }

    pub(super) fn run_before_lock(
        &mut self,
        engine: &mut dyn StorageEngine,
        now: Monotonic,
    ) -> Result<(), MachineError> {
        self.run(engine, now, self.expiry.round.is_none())
    }

    /// Continues the round of expiry, or `begins` a round if a key is due.
    fn run(
        &mut self,
        engine: &mut dyn StorageEngine,
        now: Monotonic,
        begins: bool,
    ) -> Result<(), MachineError> {
        let at = self.state.machine.expiry_time(self.state.clock.now(now));
        self.expiry.skipped = 0;
        let evict = self.expiry.evict.take_if(|_| begins);
        if begins && (evict.is_some() || self.state.machine.next_due().is_some_and(|due| due <= at))
        {
            // A round that waits for the disk begins again.
            let evict = evict.max(self.expiry.round.take().and_then(|round| round.evict));
            // After the end of a lock, the node chooses again, among the keys of that database too.
            let evict = evict.filter(|last| {
                last.due > at
                    && last.spared.iter().all(|it| self.state.locked_databases().contains_key(it))
            });
            self.expiry.round = Some(ExpiryRound { at, evict, after: None });
        }
        self.continue_round(engine)
    }

    /// Queues the next Expire command of a round, if that is possible now.
    pub(super) fn continue_round(
        &mut self,
        engine: &mut dyn StorageEngine,
    ) -> Result<(), MachineError> {
        if !self.expiry.can_continue(self.proposals.rounds.wait) {
            return Ok(());
        }
        let Some(round) = self.expiry.round.take() else { return Ok(()) };
        let bytes_max = self.proposals.payload_bytes_target / 2;
        let keys_max = self.expiry.keys_max;
        if !self.fetch_due(engine, round.after.as_deref(), keys_max) {
            self.expiry.round = Some(round);
            return Ok(());
        }
        let ExpiryRound { at, evict, after } = round;
        let after = after.as_deref();
        let ExpiredKeys { mut keys, behind } = match &evict {
            None => self.state.machine.expired_keys(engine, after, at, keys_max, bytes_max)?,
            Some(last) => {
                let end = [&*last.record, &[0]].concat();
                self.state.machine.keys_before(engine, after, &end, keys_max, bytes_max)?
            }
        };
        self.expiry.full_commands += u64::from(keys.len() == keys_max);
        keys.retain(|(data_key, _)| evict.as_ref().is_none_or(|last| !last.spares(data_key)));
        let spares = evict.as_ref().is_some_and(|last| !last.spared.is_empty());
        let is_redis = |(key, _): &(Bytes, Version)| keys::is_name(&key[DATA_PREFIX_BYTES..]);
        let evicts_redis = evict.is_some() && keys.iter().any(is_redis);
        self.expiry.round = behind.map(|behind| ExpiryRound { at, evict, after: Some(behind) });
        keys.retain(|(data_key, _)| !self.state.machine.locks.holds(data_key));
        self.expiry.skipped +=
            u32::from(keys.is_empty() && (spares || !self.state.locked_databases().is_empty()));
        if !keys.is_empty() {
            self.proposals.rounds.is_queued |= evicts_redis;
            self.queue_removal(&keys);
        }
        Ok(())
    }

    /// Whether the next deadlines can be read now. Otherwise the engine reads them from the disk first.
    fn fetch_due(
        &mut self,
        engine: &mut dyn StorageEngine,
        after: Option<&[u8]>,
        count_max: usize,
    ) -> bool {
        if self.state.machine.fetch_deadlines(engine, after, count_max) {
            self.expiry.fetches = 0;
            return true;
        }
        self.expiry.waits = self.expiry.fetches < FETCHES_MAX;
        !self.expiry.waits
    }

    /// Queues the removal of keys that still have the given versions. Without keys, the command only writes a time stamp.
    fn queue_removal(&mut self, due: &[(Bytes, Version)]) {
        self.proposals.own_command().expire(due);
        self.expiry.queued = true;
    }
}
