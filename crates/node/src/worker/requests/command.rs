//! A command of keys, a batch or a transaction, as admission and the replicas' queues take it.

use std::time::Duration;

use ringfort_replica::command::CommandIdentity;
use ringfort_request::{Context, Operation, TxnStep};
use ringfort_types::{GroupId, Monotonic};

use crate::pending::Kind;

/// A write that still waits this long before its deadline is refused. The node that forwarded it then has time to report that it was not
/// executed.
pub(super) const ANSWER_TIME: Duration = Duration::from_millis(100);

/// A command on its way into a replica's queue.
#[derive(Debug)]
pub(in crate::worker) struct Command<'a> {
    pub(in crate::worker) context: &'a Context,
    pub(in crate::worker) group: GroupId,
    pub(in crate::worker) identity: &'a CommandIdentity,
    pub(in crate::worker) atomic: bool,
    pub(in crate::worker) operations: &'a [Operation],
    pub(in crate::worker) step: Option<&'a TxnStep>,
    pub(in crate::worker) kind: Kind,
}

impl<'a> Command<'a> {
    /// A write that is no atomic batch, and no step of a transaction.
    pub(in crate::worker) fn write(
        context: &'a Context,
        group: GroupId,
        identity: &'a CommandIdentity,
        operations: &'a [Operation],
    ) -> Self {
        Self { context, group, identity, atomic: false, operations, step: None, kind: Kind::Write }
    }

    /// Whether the command may be refused under overload. Commands for the catalog and steps that release locks never are.
    pub(in crate::worker) fn is_limited(&self) -> bool {
        self.group != GroupId::CATALOG && !self.step.is_some_and(TxnStep::is_release)
    }

    /// The time until which the command may wait for a lock. Some time before the deadline is left for the answer.
    pub(in crate::worker) fn until(&self, now: Monotonic) -> Monotonic {
        let left = self.context.deadline.since(now);
        now + left.saturating_sub(ANSWER_TIME.min(left / 4))
    }
}
