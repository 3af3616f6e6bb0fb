//! Idempotency keys with and without quotes: `k1` and `"k1"` are the same key (see
//! [`ringfort_types::idempotency`]).
//!
//! ```text
//!   sent            remembered, or pending              written to the log as
//!   "k1"            nothing, or "k1"                    "k1"
//!   "k1"            k1                                  k1
//! ```
//!
//! Applying compares keys byte by byte. This must not change, because stored entries and remembered
//! answers have both spellings. The leader therefore chooses the spelling. It writes the key as it
//! was sent. But if the key is already known in the other spelling, the leader uses that one, and
//! the request gets the remembered answer.
//!
//! Known keys are the remembered ones and those of this leader's pending commands. There are no
//! others, because a new leader first applies everything that earlier ones committed.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use ringfort_engine::StorageEngine;
use ringfort_request::Operation;

use super::Replica;
use crate::command::CommandIdentity;
use crate::layout;
use crate::machine::MachineError;

/// The scopes of pending commands with an idempotency key, and how many commands have each.
#[derive(Debug, Default)]
pub(super) struct PendingIdempotencyKeys(BTreeMap<Bytes, u32>);

impl PendingIdempotencyKeys {
    fn begin(&mut self, scope: Bytes) {
        *self.0.entry(scope).or_default() += 1;
    }

    /// Removes the scopes of commands that were applied, refused or abandoned.
    pub(super) fn end(&mut self, scopes: impl IntoIterator<Item = Bytes>) {
        for scope in scopes {
            if let Some(count) = self.0.get_mut(&scope) {
                *count -= 1;
                if *count == 0 {
                    self.0.remove(&scope);
                }
            }
        }
    }
}

/// The keys under which a command would be remembered, one for each operation.
fn scopes<'a>(
    identity: &'a CommandIdentity,
    operations: &'a [Operation],
) -> impl Iterator<Item = Bytes> + 'a {
    (0..).zip(operations).filter_map(move |(offset, operation): (u16, _)| match identity {
        CommandIdentity::Key { principal, key, position } => {
            let data_key = layout::data_key_of(operation);
            let position = position.wrapping_add(offset);
            Some(layout::idempotency_key(principal, key, position, &data_key))
        }
        CommandIdentity::None | CommandIdentity::Session(_) => None,
    })
}

impl Replica {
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
        scope
            .is_some_and(|scope| engine.head(self.group, &scope).is_ok_and(|found| found.is_some()))
    }

    fn knows(&self, engine: &dyn StorageEngine, scope: &Bytes) -> Result<bool, MachineError> {
        Ok(self.keyed.0.contains_key(scope) || engine.head(self.group, scope)?.is_some())
    }

    /// Registers a queued command.
    pub(super) fn register_keyed(&mut self, identity: &CommandIdentity, operations: &[Operation]) {
        for scope in scopes(identity, operations) {
            self.keyed.begin(scope.clone());
            self.queued.keyed.push(scope);
        }
    }
}
