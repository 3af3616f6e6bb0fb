//! Owns the whole transactions that wait for the coordinator, and serves the reads of transactions on this worker's shards.

use std::collections::{BTreeSet, VecDeque};

use ringfort_replica::command::CommandIdentity;
use ringfort_replica::{Answer, Replica, Ticket};
use ringfort_request::{Context, Operation, Refusal, RequestResult, Stages, TxnId, TxnRequest};
use ringfort_retry::Routes;
use ringfort_types::{GroupId, Monotonic, ShardId};

use super::answers::Answers;
use super::routing::Place;
use super::waiter::Waiter;
use crate::pending::{Kind, Pending, result_of};
use crate::worker::admission::{Gate, Queued};
use crate::worker::{Replicas, Stores};

/// A transaction whose home this worker leads. It waits like any request.
#[derive(Debug)]
pub(crate) struct Arrived {
    pub(crate) ticket: Ticket,
    pub(crate) context: Context,
    pub(crate) txn: TxnRequest,
    /// Whether the home shard answers by itself, because it remembers an answer for this identity or does not belong to a primary cluster.
    pub(crate) is_remembered: bool,
}

/// What the coordinator has not taken yet, or has given back.
#[derive(Default)]
pub(in crate::worker) struct Inbox {
    arrived: VecDeque<Arrived>,
    /// Transactions that the coordinator has given back unapplied, because their home has moved. Each is still a pending request.
    pub(in crate::worker) moved: VecDeque<(Ticket, Context, TxnRequest)>,
    /// The shards that this worker leads and that had locks or commits at the last tick.
    pub(in crate::worker) unresolved: BTreeSet<ShardId>,
}

impl Inbox {
    pub(in crate::worker) fn has_work(&self) -> bool {
        !self.arrived.is_empty() || !self.moved.is_empty() || !self.unresolved.is_empty()
    }

    /// Takes a whole transaction for the coordinator.
    ///
    /// # Errors
    /// The transaction was refused, and will not be executed.
    pub(super) fn accept(
        &mut self,
        gate: &mut Gate<'_>,
        pending: &mut Pending<Waiter>,
        context: &Context,
        identity: &CommandIdentity,
        txn: TxnRequest,
        waiter: impl FnOnce() -> Waiter,
    ) -> Result<(), Refusal> {
        let queued = Queued { requests: pending.len(), bytes: 0 };
        gate.admit_arrival(Kind::Write, queued)?;
        let first =
            txn.operations.iter().find(|each| gate.config.shard_of(each.key()) == txn.shard);
        let is_remembered =
            gate.replicas.of_shard(txn.shard).ok().zip(first).is_some_and(|(open, first)| {
                open.replica.state().not_primary().is_some()
                    || open.replica.estimates().remembers(
                        gate.replicas.engine.as_ref(),
                        identity,
                        std::slice::from_ref(first),
                    )
            });
        if !is_remembered && !gate.quotas.ledger.is_empty() {
            gate.quotas.ledger.check_transaction(&txn.operations)?;
        }
        let kind =
            if txn.operations.iter().any(Operation::is_write) { Kind::Write } else { Kind::Read };
        let ticket = pending.insert(gate.now, context.deadline, kind, waiter());
        let arrived = Arrived { ticket, context: context.clone(), txn, is_remembered };
        self.arrived.push_back(arrived);
        Ok(())
    }
}

/// What the coordinator needs of a worker to run transactions.
pub(crate) struct TxnAccess<'a> {
    pub(in crate::worker) inbox: &'a mut Inbox,
    pub(in crate::worker) replicas: &'a mut Replicas,
    pub(in crate::worker) routes: &'a Routes,
    pub(in crate::worker) answers: Answers<'a>,
}

impl TxnAccess<'_> {
    pub(crate) fn poll_arrived(&mut self) -> Option<Arrived> {
        self.inbox.arrived.pop_front()
    }

    pub(crate) fn take_unresolved(&mut self) -> BTreeSet<ShardId> {
        std::mem::take(&mut self.inbox.unresolved)
    }

    pub(crate) fn replica(&self, shard: ShardId) -> Option<&Replica> {
        self.replicas.replica(GroupId::of_shard(shard))
    }

    /// See [`Replica::begin_attempt`].
    pub(crate) fn begin_attempt(&mut self, home: ShardId) -> Option<TxnId> {
        self.replicas.get_mut(GroupId::of_shard(home)).ok()?.replica.begin_attempt()
    }

    /// See [`Replica::end_attempt`].
    pub(crate) fn end_attempt(&mut self, id: TxnId) {
        if let Ok(open) = self.replicas.get_mut(GroupId::of_shard(id.home)) {
            open.replica.end_attempt(id);
        }
    }

    /// Whether another node has to serve a shard.
    pub(crate) fn is_elsewhere(&self, shard: ShardId) -> bool {
        Place::of(self.replicas, self.routes, shard) == Place::Elsewhere
    }

    /// Leaves a transaction that was not applied to the next leader of its home.
    pub(crate) fn give_back(&mut self, ticket: Ticket, context: Context, txn: TxnRequest) {
        self.inbox.moved.push_back((ticket, context, txn));
    }

    /// Answers a transaction, unless the transaction was already answered at its deadline.
    pub(crate) fn answer(&mut self, ticket: Ticket, stages: Stages, result: RequestResult) {
        if let Some(waiting) = self.answers.requests.pending.take(ticket) {
            self.answers.answer_after(waiting.with_disk_read(stages), waiting.waiter, result);
        }
    }
}

impl Stores<'_> {
    /// Executes gets and checks. The replica's state is current.
    pub(in crate::worker) fn read_together(
        &mut self,
        now: Monotonic,
        group: GroupId,
        operations: &[Operation],
    ) -> RequestResult {
        let replica = &self.replicas.get(group)?.replica;
        match replica.read_together(self.replicas.engine.as_ref(), now, operations) {
            Ok(reply) => result_of(Answer { reply, replayed: false }),
            Err(error) => Err(self.close(group, &error)),
        }
    }
}
