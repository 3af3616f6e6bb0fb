//! The memory that commands need besides their own bytes: values that they read, and remembered
//! answers.
//!
//! The exact amounts are known only when the entry is applied. Admission estimates them in advance,
//! because many small concurrent commands could otherwise exceed the limits together. The estimate
//! for a get is the largest value that it may find: the current one, or one that its own command or
//! another pending one writes.

use std::collections::BTreeMap;

use ringfort_engine::StorageEngine;
use ringfort_request::{ConsumeStep, Operation, TxnStep};
use ringfort_types::Key;
use ringfort_types::limits::{IDEMPOTENCY_BYTES_DEFAULT, REQUEST_BYTES_MAX};

use super::Replica;
use super::leadership::Leadership;
use super::state::AppliedState;
use super::submitted::Submitted;
use crate::command::CommandIdentity;
use crate::messages::ANSWER_BYTES;

/// Approximate bytes of a remembered answer, without its scope and the values read.
const RECORD_BYTES: usize = 256;

/// Additional memory of sessions for answers without values. The largest answer leaves some of it.
const SESSION_RESERVE_BYTES: u64 = 32 << 20;
const _: () = assert!(SESSION_RESERVE_BYTES > REQUEST_BYTES_MAX as u64);

/// Smaller pending values are ignored: a batch of gets can read only as many of them as fit into
/// requests.
const LARGE_VALUE_BYTES: usize = 64 << 10;

/// Memory that a command needs, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CommandMemory {
    /// The size of the values that the command reads.
    pub read: usize,
    /// The size of the answers that will be remembered for the command.
    pub remembered: u64,
}

/// The largest value that preceding operations write to each key. A later get may find it.
#[derive(Debug, Default)]
pub struct LargestPuts<'a>(BTreeMap<&'a Key, usize>);

impl<'a> LargestPuts<'a> {
    /// Adds the next operation and returns the bytes that it may read. `stored` returns the current
    /// size of a key's value.
    pub fn read_bytes(
        &mut self,
        operation: &'a Operation,
        stored: impl FnOnce(&Key) -> usize,
    ) -> usize {
        let key = operation.key();
        if let Some(value) = operation.value() {
            let largest = self.0.entry(key).or_default();
            *largest = value.len().max(*largest);
        }
        // A conditional put may have no effect.
        match reads_whole_value(operation) {
            true => stored(key).max(self.0.get(key).copied().unwrap_or(0)),
            false => 0,
        }
    }
}

/// A change of the time to live reads the value too, because the engine stores both together.
fn reads_whole_value(operation: &Operation) -> bool {
    matches!(operation, Operation::Get { .. } | Operation::Expire { .. })
}

fn has_small_answer(operation: &Operation) -> bool {
    !matches!(operation, Operation::Get { .. })
}

/// The large values that operations write, with their keys.
pub(super) fn large_puts(operations: &[Operation]) -> impl Iterator<Item = (Key, usize)> {
    operations.iter().filter_map(|operation| {
        let bytes = operation.value()?.len();
        (bytes >= LARGE_VALUE_BYTES).then(|| (operation.key().clone(), bytes))
    })
}

impl Replica {
    /// The largest value that pending commands write to a key; 0 if it is not large.
    pub(super) fn pending_put_bytes(&self, key: &Key) -> usize {
        let proposed = self.proposed.iter().flat_map(|proposed| &proposed.large_puts);
        let puts = self.queued.large_puts.iter().chain(proposed);
        puts.filter(|(put, _)| put == key).map(|(_, bytes)| *bytes).max().unwrap_or(0)
    }

    /// Estimates the memory that a command needs.
    #[must_use]
    pub fn command_memory(
        &self,
        engine: &dyn StorageEngine,
        identity: &CommandIdentity,
        operations: &[Operation],
    ) -> CommandMemory {
        let is_remembered = *identity != CommandIdentity::None;
        let mut memory = CommandMemory::default();
        if let [Operation::Consume { consume, .. }] = operations
            && matches!(consume.step, Some(ConsumeStep::Claim(_) | ConsumeStep::ClaimExisting(_)))
        {
            memory.read = ANSWER_BYTES;
        }
        let reads = operations.iter().any(reads_whole_value);
        if !is_remembered && !reads {
            return memory;
        }
        let mut puts = LargestPuts::default();
        for operation in operations {
            let read = match reads {
                true => puts.read_bytes(operation, |key| self.value_bytes(engine, key)),
                false => 0,
            };
            memory.read += read;
            if is_remembered {
                let scope = 2 * operation.key().as_bytes().len();
                let answer = if operation.is_write() { 0 } else { read };
                memory.remembered += (RECORD_BYTES + scope + answer) as u64;
            }
        }
        memory
    }

    /// The memory that a command needs, including the values that other shards have read for its remembered answer.
    pub(super) fn memory_of(
        &self,
        engine: &dyn StorageEngine,
        command: Submitted<'_>,
    ) -> CommandMemory {
        let mut memory = self.command_memory(engine, command.identity, command.operations);
        if *command.identity != CommandIdentity::None {
            memory.remembered += command.step.map_or(0, TxnStep::read_elsewhere) as u64;
        }
        memory
    }

    /// Whether there is memory for the answer to a command, with the values that were `read_elsewhere`. `bytes_max` is the limit for
    /// idempotency keys.
    ///
    /// Clients send all writes in sessions. Sessions therefore have memory of their own, which takes an answer of any size while it is
    /// not full, and a reserve that answers with values cannot use up.
    #[must_use]
    pub fn can_remember(
        &self,
        engine: &dyn StorageEngine,
        identity: &CommandIdentity,
        operations: &[Operation],
        read_elsewhere: usize,
        bytes_max: u64,
    ) -> bool {
        match identity {
            CommandIdentity::None => true,
            CommandIdentity::Key { .. } => {
                let used = self.idempotency_bytes();
                let own = self.command_memory(engine, identity, operations).remembered;
                used + own + read_elsewhere as u64 <= bytes_max
            }
            CommandIdentity::Session(write) => {
                let mut limit = bytes_max.max(IDEMPOTENCY_BYTES_DEFAULT as u64);
                if read_elsewhere == 0 && operations.iter().all(has_small_answer) {
                    limit = limit.saturating_add(SESSION_RESERVE_BYTES);
                }
                let used = self.state.machine.session_bytes() + self.pending_retry_bytes();
                used <= limit || self.state.machine.freed_bytes(engine, write) >= Some(used - limit)
            }
        }
    }

    /// Whether this replica leads, and answers for Redis connections may keep other clients from getting large answers.
    #[inline]
    #[must_use]
    pub fn lacks_memory_for_answers(&self, bytes_max: u64) -> bool {
        !self.state.machine.large_answers.is_empty()
            && self.state.machine.session_bytes() > bytes_max.max(IDEMPOTENCY_BYTES_DEFAULT as u64)
            && self.raft.leads()
    }

    /// The bytes that count towards the limit for idempotency keys.
    #[must_use]
    pub fn idempotency_bytes(&self) -> u64 {
        self.retry_bytes_reserved() - self.state.machine.session_bytes()
    }

    /// Bytes of remembered answers and sessions, including those of pending commands.
    #[must_use]
    pub fn retry_bytes_reserved(&self) -> u64 {
        self.state.retry_bytes() + self.pending_retry_bytes()
    }

    fn pending_retry_bytes(&self) -> u64 {
        let proposed = self.proposed.iter().map(|proposed| proposed.remembered);
        let waiting = self.deferred.remembered() + self.locking.remembered();
        self.queued.memory.remembered + waiting + proposed.sum::<u64>()
    }
}

impl AppliedState {
    /// Whether there is memory for the answers of another round of Redis programs. They leave half of the reserve to other sessions.
    #[must_use]
    pub fn can_remember_round(&self, bytes_max: u64) -> bool {
        let limit = bytes_max.max(IDEMPOTENCY_BYTES_DEFAULT as u64);
        self.machine.session_bytes() <= limit.saturating_add(SESSION_RESERVE_BYTES / 2)
    }
}
