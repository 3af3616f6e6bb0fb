//! Estimates the [memory of commands](crate::replica::command_memory), from the applied state and the pending commands.

use std::borrow::Cow;

use bytes::Bytes;
use ringfort_engine::StorageEngine;
use ringfort_request::{ConsumeStep, Operation, TxnStep};
use ringfort_types::limits::{IDEMPOTENCY_BYTES_DEFAULT, REQUEST_BYTES_MAX};
use ringfort_types::{Key, NamespaceId};

use super::Proposals;
use crate::command::CommandIdentity;
use crate::layout;
use crate::machine::MachineError;
use crate::messages::ANSWER_BYTES;
use crate::replica::command_memory::{CommandMemory, LargestPuts, reads_whole_value};
use crate::replica::idempotency::scopes;
use crate::replica::state::AppliedState;
use crate::replica::submitted::Submitted;

/// Approximate bytes of a remembered answer, without its scope and the values read.
const RECORD_BYTES: usize = 256;

/// Additional memory of sessions for answers without values. The largest answer leaves some of it.
const SESSION_RESERVE_BYTES: u64 = 32 << 20;

const _: () = assert!(SESSION_RESERVE_BYTES > REQUEST_BYTES_MAX as u64);

/// The parts of a replica that know which values and remembered answers a new command will find.
#[derive(Clone, Copy)]
pub struct Estimates<'a> {
    pub(in crate::replica) state: &'a AppliedState,
    pub(in crate::replica) proposals: &'a Proposals,
}

impl Estimates<'_> {
    /// Size of a key's value in the applied state or in a large pending write; 0 if the key does
    /// not exist or cannot be read.
    #[must_use]
    pub fn value_bytes(&self, engine: &dyn StorageEngine, key: &Key) -> usize {
        let data_key = layout::data_key(NamespaceId::default(), key.as_bytes());
        self.state
            .stored(engine, &data_key)
            .map_or(0, |(_, len)| len)
            .max(self.pending_put_bytes(key))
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

    /// Whether the answer to a write is remembered. A retry then needs no further memory.
    #[must_use]
    pub fn remembers(
        &self,
        engine: &dyn StorageEngine,
        identity: &CommandIdentity,
        operations: &[Operation],
    ) -> bool {
        let scope = match identity {
            CommandIdentity::None => return false,
            CommandIdentity::Key { .. } => {
                let known = self.canonical_identity(engine, identity, operations);
                known.ok().and_then(|identity| scopes(&identity, operations).next())
            }
            CommandIdentity::Session(write) => {
                return self.state.machine.has_answer(engine, write) == Some(true);
            }
        };
        scope.is_some_and(|scope| {
            engine.head(self.state.group, &scope).is_ok_and(|found| found.is_some())
        })
    }

    /// The identity with the spelling that is written to the log.
    pub(super) fn canonical_identity<'a>(
        &self,
        engine: &dyn StorageEngine,
        identity: &'a CommandIdentity,
        operations: &[Operation],
    ) -> Result<Cow<'a, CommandIdentity>, MachineError> {
        let Some(other) = identity.written_otherwise() else { return Ok(Cow::Borrowed(identity)) };
        Ok(match self.is_known_as(engine, &other, identity, operations)? {
            true => Cow::Owned(other),
            false => Cow::Borrowed(identity),
        })
    }

    /// Whether a scope of the command is known in the other spelling, and no earlier one as it was
    /// sent.
    fn is_known_as(
        &self,
        engine: &dyn StorageEngine,
        other: &CommandIdentity,
        as_sent: &CommandIdentity,
        operations: &[Operation],
    ) -> Result<bool, MachineError> {
        for (as_sent, otherwise) in scopes(as_sent, operations).zip(scopes(other, operations)) {
            if self.knows(engine, &as_sent)? {
                return Ok(false);
            }
            if self.knows(engine, &otherwise)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn knows(&self, engine: &dyn StorageEngine, scope: &Bytes) -> Result<bool, MachineError> {
        Ok(self.proposals.keyed.contains(scope) || engine.head(self.state.group, scope)?.is_some())
    }

    /// The largest value that pending commands write to a key; 0 if it is not large.
    fn pending_put_bytes(&self, key: &Key) -> usize {
        let proposed = self.proposals.proposed.iter().flat_map(|proposed| &proposed.large_puts);
        let puts = self.proposals.queued.large_puts.iter().chain(proposed);
        puts.filter(|(put, _)| put == key).map(|(_, bytes)| *bytes).max().unwrap_or(0)
    }

    fn pending_retry_bytes(&self) -> u64 {
        let proposed = self.proposals.proposed.iter().map(|proposed| proposed.remembered);
        let waiting = self.proposals.deferred.remembered + self.proposals.locking.remembered;
        self.proposals.queued.memory.remembered + waiting + proposed.sum::<u64>()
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

fn has_small_answer(operation: &Operation) -> bool {
    !matches!(operation, Operation::Get { .. })
}
