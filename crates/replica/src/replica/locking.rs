//! What a leader does about locks: commands wait for them outside the log, in order for each key.
//!
//! A lock counts from the moment its prepare is queued until its end is applied. So no entry meets a lock when it is applied.
//!
//! The leader also knows which attempts it runs as their home. An attempt runs until its decision is queued or it is given up. An inquiry
//! is queued only after that, so its entry is behind any decision.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use ringfort_engine::StorageEngine;
use ringfort_request::redis::keys;
use ringfort_request::{Decision, Operation, TxnId, TxnStep};
use ringfort_types::{Key, Monotonic, NamespaceId, ShardId, Term};

use super::command_memory::CommandMemory;
use super::rounds::{RoundWait, concern_redis};
use super::state::AppliedState;
use super::submitted::{Submitted, Waiting};
use crate::interface::Ticket;
use crate::locks::Locks;
use crate::machine::{MachineError, Reply};
use crate::{layout, read};

/// Further prepares are refused when a shard has this many locks, or this many bytes in them.
const LOCKS_MAX: usize = 4096;
const LOCK_BYTES_MAX: usize = 32 << 20;
/// Further commands cannot wait for locks when this many commands, or this many bytes, are already waiting.
const WAITING_MAX: usize = 1024;
const WAITING_BYTES_MAX: usize = 16 << 20;

/// A command that waits for a lock.
#[derive(Debug)]
pub(super) struct Blocked {
    pub(super) command: Waiting,
    /// The position, within the command, of the operation that waits.
    pub(super) position: usize,
    pub(super) memory: CommandMemory,
}

#[derive(Debug, Default)]
pub(super) struct Locking {
    /// The keys of prepares that are not applied: the number of their operations, and whether one writes.
    pending: BTreeMap<Key, (usize, bool)>,
    /// The keys of the prepares that are still in the replica's queue.
    queued: Vec<Key>,
    /// The commands that wait for a lock, in order of arrival.
    waiting: Vec<Blocked>,
    waiting_keys: BTreeSet<Key>,
    /// The size of the waiting commands, including the values that they will read.
    pub(super) waiting_bytes: usize,
    /// Bytes of the answers that will be remembered for the waiting commands.
    pub(super) remembered: u64,
    /// The number of ended locks when the waiting commands were last tried. `None`: they have to be tried.
    tried_at: Option<u64>,
    running: BTreeSet<TxnId>,
    attempts: u64,
    /// The databases that long programs are about to lock.
    pub(super) claimed: BTreeSet<u32>,
    /// Answers to commands that were not queued.
    pub(super) answers: Vec<(Ticket, Reply)>,
}

impl Locking {
    pub(super) fn is_idle(&self) -> bool {
        self.pending.is_empty() && self.waiting.is_empty()
    }

    pub(super) fn handle_queued(&mut self, step: &TxnStep, operations: &[Operation]) {
        for operation in operations.iter().filter(|_| matches!(step, TxnStep::Prepare { .. })) {
            let (count, is_write) = self.pending.entry(operation.key().clone()).or_default();
            (*count, *is_write) = (*count + 1, *is_write || operation.is_write());
            self.queued.push(operation.key().clone());
        }
    }

    /// Has the waiting commands tried again, although no lock has ended.
    pub(super) fn try_again(&mut self) {
        self.tried_at = None;
    }

    /// The keys of the prepares in the queue, which becomes an entry.
    pub(super) fn take_queued(&mut self) -> Vec<Key> {
        std::mem::take(&mut self.queued)
    }

    /// The entry with these keys was applied, refused or lost.
    pub(super) fn end_pending(&mut self, keys: Vec<Key>) {
        for key in keys {
            self.tried_at = self.tried_at.filter(|_| !self.waiting_keys.contains(&key));
            if let Entry::Occupied(mut entry) = self.pending.entry(key) {
                entry.get_mut().0 -= 1;
                if entry.get().0 == 0 {
                    entry.remove();
                }
            }
        }
    }

    /// The replica leads no more. Returns the commands that waited.
    pub(super) fn give_up(&mut self) -> impl Iterator<Item = Ticket> + use<> {
        self.running.clear();
        self.take_waiting().into_iter().map(|blocked| blocked.command.submitted().ticket)
    }

    fn take_waiting(&mut self) -> Vec<Blocked> {
        (self.waiting_keys, self.waiting_bytes, self.remembered) = (BTreeSet::new(), 0, 0);
        std::mem::take(&mut self.waiting)
    }

    pub(super) fn wait(&mut self, blocked: Blocked) {
        let submitted = blocked.command.submitted();
        self.waiting_keys.extend(submitted.operations.iter().flat_map(Operation::keys).cloned());
        self.waiting_bytes += submitted.bytes() + blocked.memory.read;
        self.remembered += blocked.memory.remembered;
        self.waiting.push(blocked);
    }

    fn refuse(&mut self, command: Submitted<'_>, position: usize) {
        let operation = command.step.map(|_| position);
        self.answers.push((command.ticket, Reply::Locked { operation }));
    }

    /// Refuses the commands whose time is over.
    pub(super) fn expire(&mut self, now: Monotonic) {
        if self.waiting.iter().all(|blocked| blocked.command.submitted().until > now) {
            return;
        }
        self.tried_at = None;
        for blocked in self.take_waiting() {
            match blocked.command.submitted().until > now {
                true => self.wait(blocked),
                false => self.refuse(blocked.command.submitted(), blocked.position),
            }
        }
    }

    /// Whether no lock exists, is pending or is claimed, so that a command needs no further check.
    #[inline]
    pub(super) fn is_unused(&self, locks: &Locks) -> bool {
        self.is_idle() && locks.is_empty() && self.claimed.is_empty()
    }

    /// Whether a command or a long program waits for a lock.
    pub(super) fn is_awaited(&self) -> bool {
        !self.waiting.is_empty() || !self.claimed.is_empty()
    }

    /// Whether a command may wait for the lock of the operation at `position`. Otherwise the command is answered.
    pub(super) fn may_wait(
        &mut self,
        state: &AppliedState,
        command: Submitted<'_>,
        position: usize,
    ) -> bool {
        // The commands of a locked database leave half of the space to other commands.
        let share =
            1 + usize::from(command.operations.iter().any(|it| self.awaits_program(state, it)));
        if matches!(command.step, Some(TxnStep::Prepare { waits: false, .. })) {
            self.refuse(command, position);
        } else if self.waiting.len() >= WAITING_MAX / share
            || self.waiting_bytes >= WAITING_BYTES_MAX / share
        {
            self.answers.push((command.ticket, Reply::TooManyLocks));
        } else {
            return true;
        }
        false
    }

    /// Whether a command that meets no lock may be queued. Otherwise the command is answered.
    pub(super) fn may_queue(&mut self, locks: &Locks, command: Submitted<'_>) -> bool {
        let reply = match command.step {
            Some(TxnStep::Decide(decision)) if !self.running.remove(&decision.id) => {
                Reply::Undecided
            }
            Some(TxnStep::Inquire(id)) if self.running.contains(id) => Reply::Undecided,
            Some(TxnStep::Prepare { .. })
                if locks.all().len() >= LOCKS_MAX || locks.bytes() >= LOCK_BYTES_MAX =>
            {
                Reply::TooManyLocks
            }
            _ => return true,
        };
        self.answers.push((command.ticket, reply));
        false
    }

    /// The position of the first operation that has to wait for a lock, or for a command that waits.
    pub(super) fn first_locked(
        &self,
        engine: &dyn StorageEngine,
        state: &AppliedState,
        wait: RoundWait,
        now: Monotonic,
        command: Submitted<'_>,
    ) -> Result<Option<usize>, MachineError> {
        if matches!(command.step, Some(TxnStep::Decide(Decision { locks: None, .. }))) {
            return Ok(None);
        }
        let is_prepare = matches!(command.step, Some(TxnStep::Prepare { .. }));
        if is_prepare && wait.for_locks && concern_redis(command.operations) {
            return Ok(Some(0));
        }
        for (position, operation) in command.operations.iter().enumerate() {
            if self.awaits_program(state, operation) {
                return Ok(Some(position));
            }
            let namespace = operation.namespace();
            for key in operation.keys() {
                let pending = self.pending.get(key).map(|(_, is_write)| *is_write);
                let applied =
                    state.machine.locks.of_key(&layout::data_key(namespace, key.as_bytes()));
                let is_locked = match pending.max(applied.map(|lock| lock.is_write)) {
                    _ if self.waiting_keys.contains(key) => true,
                    None => false,
                    // A key that is locked cannot be removed when its time is over.
                    Some(false) if !operation.is_write() => {
                        read::due(engine, state.group, namespace, key, state.clock.now(now))?
                            .is_some()
                    }
                    Some(_) => true,
                };
                if is_locked {
                    return Ok(Some(position));
                }
            }
        }
        Ok(None)
    }

    /// Whether an operation has to wait for a long program.
    fn awaits_program(&self, state: &AppliedState, operation: &Operation) -> bool {
        let is_held = |key: &Key| {
            keys::split(key.as_bytes()).is_some_and(|(database, _)| {
                self.claimed.contains(&database) || state.locked_databases().contains_key(&database)
            })
        };
        operation.namespace() == NamespaceId::default() && operation.keys().iter().any(is_held)
    }

    /// Whether commands wait, and a lock may have ended since they were tried.
    pub(super) fn has_unlocked(&self, locks: &Locks) -> bool {
        !self.waiting.is_empty() && self.tried_at != Some(locks.ended())
    }

    /// Takes the waiting commands, if they are worth another try.
    pub(super) fn take_to_retry(&mut self, locks: &Locks) -> Vec<Blocked> {
        if !self.has_unlocked(locks) {
            return Vec::new();
        }
        self.tried_at = Some(locks.ended());
        self.take_waiting()
    }

    /// Claims exactly these databases. Returns whether the claims have changed.
    pub(super) fn claim(&mut self, databases: BTreeSet<u32>) -> bool {
        let has_changed = self.claimed != databases;
        if has_changed {
            self.claimed = databases;
            self.try_again();
        }
        has_changed
    }

    pub(super) fn begin_attempt(&mut self, home: ShardId, term: Term, seed: u64) -> TxnId {
        self.attempts += 1;
        // After a recovery from a lost majority, a term can occur again.
        let number = xxhash_rust::xxh3::xxh3_64(&seed.to_le_bytes()).wrapping_add(self.attempts);
        let id = TxnId { home, term, number };
        self.running.insert(id);
        id
    }

    pub(super) fn end_attempt(&mut self, id: TxnId) {
        self.running.remove(&id);
    }
}
