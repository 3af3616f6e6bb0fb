//! Serves the steps of transactions on this worker's shards, and passes whole transactions to the coordinator.

use std::collections::{BTreeSet, VecDeque};

use ringfort_replica::command::CommandIdentity;
use ringfort_replica::{Answer, Replica, Ticket};
use ringfort_request::{
    Context, Decision, Operation, Refusal, RequestResult, Stages, TxnId, TxnRequest, TxnStep,
};
use ringfort_types::{GroupId, Monotonic, ShardId};

use super::batch::check_answer_size;
use super::command::Command;
use super::table::Wanted;
use super::waiter::Waiter;
use crate::pending::{Kind, result_of};
use crate::worker::Worker;
use crate::worker::admission::Queued;

/// A transaction whose home this worker leads. It waits like any request.
#[derive(Debug)]
pub(crate) struct Arrived {
    pub(crate) ticket: Ticket,
    pub(crate) context: Context,
    pub(crate) txn: TxnRequest,
    /// Whether the home shard answers by itself, because it remembers an answer for this identity or does not belong to a primary cluster.
    pub(crate) is_remembered: bool,
}

/// What the coordinator has not taken yet.
#[derive(Default)]
pub(in crate::worker) struct Inbox {
    arrived: VecDeque<Arrived>,
    /// The shards that this worker leads and that had locks or commits at the last tick.
    pub(in crate::worker) unresolved: BTreeSet<ShardId>,
}

impl Inbox {
    pub(in crate::worker) fn has_work(&self) -> bool {
        !self.arrived.is_empty() || !self.unresolved.is_empty()
    }
}

/// A worker's part in transactions.
pub(crate) struct TxnAccess<'a>(pub(crate) &'a mut Worker);

impl TxnAccess<'_> {
    /// Serves a transaction request for a shard that this node leads.
    pub(in crate::worker) fn serve(
        &mut self,
        now: Monotonic,
        context: &Context,
        txn: TxnRequest,
        waiter: impl FnOnce() -> Waiter,
    ) -> Option<RequestResult> {
        let group = GroupId::of_shard(txn.shard);
        let identity = &CommandIdentity::of(&txn.identity, context.principal.as_str(), 0);
        if txn.step == TxnStep::Run {
            return self.accept(now, context, identity, txn, waiter).err().map(Err);
        }
        let of_others = |share: u32| self.0.config.answer_bytes_max.saturating_sub(share as usize);
        let read_elsewhere = txn.share_bytes.map_or(txn.step.read_elsewhere(), of_others);
        // Without an execution, the present values do not matter.
        if !matches!(txn.step, TxnStep::Decide(Decision { locks: None, .. }))
            && let Err(refusal) = check_answer_size(self.0, &txn.operations, read_elsewhere)
        {
            return Some(Err(refusal));
        }
        if txn.step != TxnStep::Read {
            let write = Command::write(context, group, identity, &txn.operations);
            let command = Command { atomic: true, step: Some(&txn.step), ..write };
            return self.0.enqueue(now, &command, waiter).err().map(Err);
        }
        match self.0.can_read_now(now, txn.shard) {
            true => Some(self.read(now, group, &txn.operations)),
            false => {
                self.0.get_later(now, txn.shard, context, Wanted::Together(txn.operations), waiter)
            }
        }
    }

    fn accept(
        &mut self,
        now: Monotonic,
        context: &Context,
        identity: &CommandIdentity,
        txn: TxnRequest,
        waiter: impl FnOnce() -> Waiter,
    ) -> Result<(), Refusal> {
        let worker = &mut *self.0;
        let queued = Queued { requests: worker.requests.pending.len(), bytes: 0 };
        worker.gate(now, GroupId::of_shard(txn.shard)).admit_arrival(Kind::Write, queued)?;
        let first =
            txn.operations.iter().find(|each| worker.config.shard_of(each.key()) == txn.shard);
        let is_remembered =
            worker.replicas.of_shard(txn.shard).ok().zip(first).is_some_and(|(open, first)| {
                open.replica.not_primary().is_some()
                    || open.replica.remembers(
                        worker.replicas.engine.as_ref(),
                        identity,
                        std::slice::from_ref(first),
                    )
            });
        if !is_remembered && !worker.quotas.ledger.is_empty() {
            worker.quotas.ledger.check_transaction(&txn.operations)?;
        }
        let kind =
            if txn.operations.iter().any(Operation::is_write) { Kind::Write } else { Kind::Read };
        let ticket = worker.requests.pending.insert(now, context.deadline, kind, waiter());
        let arrived = Arrived { ticket, context: context.clone(), txn, is_remembered };
        worker.requests.transactions.arrived.push_back(arrived);
        Ok(())
    }

    /// Executes gets and checks. The replica's state is current.
    pub(in crate::worker) fn read(
        &mut self,
        now: Monotonic,
        group: GroupId,
        operations: &[Operation],
    ) -> RequestResult {
        let replica = &self.0.replicas.get(group)?.replica;
        match replica.read_together(self.0.replicas.engine.as_ref(), now, operations) {
            Ok(reply) => result_of(Answer { reply, replayed: false }),
            Err(error) => Err(self.0.stores().close(group, &error)),
        }
    }

    pub(crate) fn poll_arrived(&mut self) -> Option<Arrived> {
        self.0.requests.transactions.arrived.pop_front()
    }

    pub(crate) fn take_unresolved(&mut self) -> BTreeSet<ShardId> {
        std::mem::take(&mut self.0.requests.transactions.unresolved)
    }

    pub(crate) fn replica(&self, shard: ShardId) -> Option<&Replica> {
        self.0.replicas.replica(GroupId::of_shard(shard))
    }

    /// See [`Replica::begin_attempt`].
    pub(crate) fn begin_attempt(&mut self, home: ShardId) -> Option<TxnId> {
        self.0.replicas.get_mut(GroupId::of_shard(home)).ok()?.replica.begin_attempt()
    }

    /// See [`Replica::end_attempt`].
    pub(crate) fn end_attempt(&mut self, id: TxnId) {
        if let Ok(open) = self.0.replicas.get_mut(GroupId::of_shard(id.home)) {
            open.replica.end_attempt(id);
        }
    }

    /// Answers a transaction, unless the transaction was already answered at its deadline.
    pub(crate) fn answer(&mut self, ticket: Ticket, stages: Stages, result: RequestResult) {
        if let Some(waiting) = self.0.requests.pending.take(ticket) {
            self.0.answers().answer_after(waiting.with_disk_read(stages), waiting.waiter, result);
        }
    }
}
