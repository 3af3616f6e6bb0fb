//! A command on its way into the queue.

use std::mem::size_of;

use ringfort_request::{Operation, TxnStep};
use ringfort_types::Monotonic;

use crate::command::CommandIdentity;
use crate::interface::Ticket;

/// A command for [`Replica::submit`](super::Replica::submit).
#[derive(Clone, Copy, Debug)]
pub struct Submitted<'a> {
    /// The ticket with which the command is answered.
    pub ticket: Ticket,
    /// The identity by which a retry of the command is recognised.
    pub identity: &'a CommandIdentity,
    /// The operations take effect together or not at all.
    pub atomic: bool,
    pub operations: &'a [Operation],
    /// The step of a transaction that the command executes, if any.
    pub step: Option<&'a TxnStep>,
    /// The command waits for locks until this time.
    pub until: Monotonic,
}

/// A command that waits.
#[derive(Debug)]
pub(super) struct Waiting {
    ticket: Ticket,
    identity: CommandIdentity,
    atomic: bool,
    operations: Vec<Operation>,
    step: Option<TxnStep>,
    until: Monotonic,
}

impl Submitted<'_> {
    pub(super) fn to_waiting(self) -> Waiting {
        let Self { ticket, identity, atomic, operations, step, until } = self;
        let (identity, operations, step) = (identity.clone(), operations.to_vec(), step.cloned());
        Waiting { ticket, identity, atomic, operations, step, until }
    }

    /// The approximate memory that the command occupies, in bytes.
    pub(super) fn bytes(self) -> usize {
        let of = |operation: &Operation| {
            size_of::<Operation>() + operation.key().as_bytes().len() + operation.value_bytes()
        };
        self.operations.iter().map(of).sum()
    }
}

impl Waiting {
    pub(super) fn submitted(&self) -> Submitted<'_> {
        let Self { ticket, identity, atomic, operations, step, until } = self;
        Submitted {
            ticket: *ticket,
            identity,
            atomic: *atomic,
            operations,
            step: step.as_ref(),
            until: *until,
        }
    }
}
