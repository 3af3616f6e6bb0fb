//! Commands that wait until the store shows which of their keys have expired.
//!
//! With a command, the leader writes the removal of expired keys that it touches, each with its
//! version. It finds them in the store, so it would miss a put that is only in the log. Readers may
//! see that key as expired before the command is applied, and the command would then find it:
//!
//! ```text
//!   log    put, due at 50 ─── any entry with time stamp 60 ──────────── put if the key exists
//!                                                           ▲ applied up to here: a read finds no key
//! ```
//!
//! Commands therefore wait in these cases:
//! - A new leader has not applied everything that earlier leaders committed.
//! - The deadline of a pending put has passed. That takes a time to live below the time of a commit.
//!   A put without a condition does not wait for this, because it does not depend on the old value.
//!
//! A command on a Redis key also waits while a [round](super::rounds) has its turn.
//!
//! Commands keep their order: all wait while one does. `proposals/submission.rs` applies these rules.

use super::command_memory::CommandMemory;
use super::submitted::{Submitted, Waiting};
use crate::interface::Ticket;

/// Deferred commands in order of arrival.
#[derive(Debug, Default)]
pub(super) struct DeferredCommands {
    pub(super) commands: Vec<Waiting>,
    /// Approximate memory of the commands, and of the values that they will read.
    pub(super) bytes: usize,
    /// Bytes of the answers that will be remembered.
    pub(super) remembered: u64,
}

impl DeferredCommands {
    pub(super) fn push(&mut self, command: Submitted<'_>, memory: CommandMemory) {
        self.bytes += command.bytes() + memory.read;
        self.remembered += memory.remembered;
        self.commands.push(command.to_waiting());
    }

    /// Removes all commands and returns their tickets.
    pub(super) fn take_tickets(&mut self) -> impl Iterator<Item = Ticket> + use<> {
        std::mem::take(self).commands.into_iter().map(|command| command.submitted().ticket)
    }
}
