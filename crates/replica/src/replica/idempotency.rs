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

use std::collections::BTreeMap;

use bytes::Bytes;
use ringfort_request::Operation;

use crate::command::CommandIdentity;
use crate::layout;

/// The scopes of pending commands with an idempotency key, and how many commands have each.
#[derive(Debug, Default)]
pub(super) struct PendingIdempotencyKeys(BTreeMap<Bytes, u32>);

impl PendingIdempotencyKeys {
    pub(super) fn contains(&self, scope: &Bytes) -> bool {
        self.0.contains_key(scope)
    }

    pub(super) fn begin(&mut self, scope: Bytes) {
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
pub(super) fn scopes<'a>(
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
